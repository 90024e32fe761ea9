//! Runs the server and the client of `websocket_chat` over loopback sockets.

#[path = "../../actors/websocket_chat/client.rs"]
mod client;
#[path = "../../actors/websocket_chat/server.rs"]
mod server;
#[path = "../../actors/websocket_chat/socket.rs"]
mod socket;

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use futures::{SinkExt, Stream, StreamExt};
use greenroom::prelude::*;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

use client::{Client, ClientCalls, ClientMsg};
use server::{RoomCalls, RoomMsg};
use socket::WebSocket;

/// The time limit for one test, generous enough for a loaded machine.
const TIME_LIMIT: Duration = Duration::from_mins(1);

/// A number of large messages that exceeds the mailboxes and the kernel's buffers together.
const BURST: usize = 3_000;

async fn within_time_limit(test: impl Future<Output = ()>) {
    let result = timeout(TIME_LIMIT, test).await;
    result.expect("the test ends within its time limit");
}

/// Returns a message of 16 KiB.
fn numbered(sender: &str, number: usize) -> Utf8Bytes {
    format!("{sender} {number} {}", "x".repeat(16 * 1024)).into()
}

/// Returns the number of `text`, if it is a numbered message of `sender`.
fn number_from(sender: &str, text: &str) -> Option<usize> {
    let (number, _padding) = text.strip_prefix(sender)?.trim_start().split_once(' ')?;
    number.parse().ok()
}

struct Service {
    system: System,
    room: ActorRef<RoomMsg>,
    address: SocketAddr,
}

impl Service {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        Self::on(listener.expect("bind a port")).await
    }

    async fn on(listener: TcpListener) -> Self {
        let system = System::new("server");
        Self {
            address: listener.local_addr().expect("a bound listener"),
            room: server::start(&system, listener)
                .await
                .expect("start the server"),
            system,
        }
    }

    /// Returns a plain WebSocket that has joined the room.
    async fn peer(&self) -> WebSocket {
        let stream = TcpStream::connect(self.address).await.expect("connect");
        let (mut peer, _) = client_async("ws://chat", stream).await.expect("handshake");

        peer.send(Message::text("hello"))
            .await
            .expect("send a greeting");
        peer.next()
            .await
            .expect("an open connection")
            .expect("the echo");
        peer
    }

    fn session_count(&self) -> usize {
        let actors = self.system.inspect().actors;
        let names = actors
            .iter()
            .filter_map(|actor| actor.path.as_str().strip_prefix("/user/server/"));
        names.filter(|name| !name.contains('/')).count()
    }
}

struct Inbox(mpsc::UnboundedSender<Utf8Bytes>);

impl Actor for Inbox {
    type Msg = Utf8Bytes;

    async fn handle(&mut self, text: Utf8Bytes, _ctx: &mut Context<Self>) -> ActorResult {
        Ok(self.0.send(text)?)
    }
}

/// The example's client, in a system of its own.
struct User {
    system: System,
    client: ActorRef<ClientMsg>,
    received: mpsc::UnboundedReceiver<Utf8Bytes>,
}

impl User {
    async fn join(address: SocketAddr) -> Self {
        let system = System::new("client");
        let (sender, mut received) = mpsc::unbounded_channel();
        let inbox = system
            .spawn_value(Inbox(sender))
            .await
            .expect("spawn the inbox");
        let connect = move || Client::connect(address, inbox.clone());
        let client = system
            .spawn_async("client", connect)
            .await
            .expect("connect");

        client.say("hello".into()).await.expect("send a greeting");
        received.recv().await.expect("the echo");
        Self {
            system,
            client,
            received,
        }
    }

    /// Sends `count` messages as `name`, and expects as many from each of `senders`, in order.
    async fn exchange(&mut self, name: &str, count: usize, senders: &[&str]) {
        let client = self.client.clone();
        tokio::join!(say(&client, name, count), self.expect(count, senders));
    }

    async fn expect(&mut self, count: usize, senders: &[&str]) {
        let mut counts = vec![0; senders.len()];
        while counts.iter().any(|received| *received < count) {
            let text = self.received.recv().await.expect("a running inbox");
            for (sender, expected) in senders.iter().zip(&mut counts) {
                if let Some(number) = number_from(sender, &text) {
                    assert_eq!(number, *expected, "the next message of {sender}");
                    *expected += 1;
                }
            }
        }
    }
}

async fn say(client: &ActorRef<ClientMsg>, name: &str, count: usize) {
    for number in 0..count {
        let tell = client.say(numbered(name, number));
        tell.timeout(TIME_LIMIT).await.expect("queue a message");
    }
}

/// Reads up to the Close frame or the end, and returns the number of messages from `sender` and the
/// close code. The frame is answered only by the next use of the WebSocket.
async fn read_until_close(
    peer: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
    sender: &str,
) -> (usize, Option<CloseCode>) {
    let mut count = 0;
    while let Some(Ok(message)) = peer.next().await {
        if let Message::Close(frame) = message {
            return (count, frame.map(|frame| frame.code));
        }

        if let Some(number) = number_from(sender, message.to_text().expect("a text message")) {
            assert_eq!(number, count, "the next message of {sender}");
            count += 1;
        }
    }

    (count, None)
}

#[tokio::test]
async fn burst_in_both_directions_arrives_in_order() {
    within_time_limit(async {
        let service = Service::start().await;
        let mut ann = User::join(service.address).await;
        let mut bob = User::join(service.address).await;

        tokio::join!(
            ann.exchange("ann", BURST, &["ann", "bob"]),
            bob.exchange("bob", BURST, &["ann", "bob"]),
        );

        for system in [ann.system, bob.system, service.system] {
            system.shutdown().await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn slow_reader_is_disconnected_and_others_lose_nothing() {
    within_time_limit(async {
        let service = Service::start().await;
        let mut slow = service.peer().await;
        let mut ann = User::join(service.address).await;

        ann.exchange("ann", BURST, &["ann"]).await;
        assert_eq!(service.session_count(), 1);

        let (count, _code) = read_until_close(&mut slow, "ann").await;
        assert!(count < BURST, "the server queued all {count} messages");

        ann.system.shutdown().await.unwrap();
        service.system.shutdown().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn client_reconnects_after_an_outage_with_its_queued_messages() {
    within_time_limit(async {
        // A second handle keeps other processes from taking the port during the outage.
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        port.set_nonblocking(true).unwrap();
        let listen = || TcpListener::from_std(port.try_clone().unwrap()).unwrap();

        let service = Service::on(listen()).await;
        let mut ann = User::join(service.address).await;

        // With these messages queued, a failed write is what tells the client of the outage.
        service.system.shutdown().await.unwrap();
        say(&ann.client, "ann", 100).await;

        // More attempts fail than an explicit supervisor allows by default.
        let listener = listen();
        for _ in 0..6 {
            drop(listener.accept().await.unwrap());
        }

        let service = Service::on(listener).await;
        ann.expect(100, &["ann"]).await;

        // An idle client reconnects too.
        service.system.shutdown().await.unwrap();
        listen().accept().await.unwrap();
        ann.system.shutdown().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn shutdown_delivers_accepted_messages_and_closes_concurrently() {
    within_time_limit(async {
        let service = Service::start().await;
        let mut listeners = Vec::new();
        for _ in 0..3 {
            listeners.push(service.peer().await);
        }

        // This peer never pauses, so the server always has unread input.
        let (mut sink, mut talker) = service.peer().await.split();
        let talk = async {
            while sink
                .send(Message::Text(numbered("talker", 0)))
                .await
                .is_ok()
            {}
        };

        let publish = async {
            let mut accepted = 0;
            while service
                .room
                .publish(numbered("news", accepted))
                .await
                .is_ok()
            {
                accepted += 1;
                if accepted == 500 {
                    service.system.stop();
                }
            }
            accepted
        };

        let listen = async {
            let reads = listeners.iter_mut();
            let endings = join_all(reads.map(|peer| read_until_close(peer, "news"))).await;

            // All have a Close frame and none has answered, so no session has waited for another.
            assert!(service.session_count() >= listeners.len());
            join_all(listeners.iter_mut().map(StreamExt::next)).await;
            endings
        };

        let (accepted, mut endings, talker_ending, ()) =
            tokio::join!(publish, listen, read_until_close(&mut talker, "news"), talk);
        endings.push(talker_ending);

        assert_eq!(endings, [(accepted, Some(CloseCode::Away)); 4]);
        service.system.shutdown().await.unwrap();
    })
    .await;
}
