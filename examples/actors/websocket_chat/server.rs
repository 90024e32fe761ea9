//! The server, which has a session for each connection, and the room that broadcasts to them.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::prelude::*;
use greenroom::{ActorId, StreamEvent};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_tungstenite::accept_async_with_config;
use tokio_tungstenite::tungstenite::Utf8Bytes;

use super::socket::{HANDSHAKE_TIMEOUT, Socket, WebSocket, limits};

/// How far a session may fall behind the room. It bounds each wait for a mailbox, and the time to
/// empty one, so it is shorter than the default timeout and the stop grace period.
const MAX_LAG: Duration = Duration::from_secs(2);
const MAILBOX_CAPACITY: usize = 256;
const MAX_HANDSHAKES: usize = 1_024;

/// Serves a chat room on `listener` until `system` shuts down.
pub async fn start(
    system: &System,
    listener: TcpListener,
) -> Result<ActorRef<RoomMsg>, SpawnError> {
    let room = system
        .spawn("room", Room::default)
        .mailbox(|mailbox| mailbox.capacity(MAILBOX_CAPACITY))
        .await?;

    let server = Server {
        listener: Some(listener),
        room: room.clone(),
    };
    system
        .spawn_value(server)
        .name("server")
        .essential()
        .await?;

    Ok(room)
}

struct Server {
    listener: Option<TcpListener>,
    room: ActorRef<RoomMsg>,
}

#[actor]
impl Server {
    #[started]
    fn listen(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let listener = self.listener.take().expect("a value starts only once");
        let websockets = stream::unfold(listener, |listener| async {
            Some((accept(&listener).await, listener))
        })
        .map(|stream| async {
            let handshake = accept_async_with_config(stream, Some(limits()));
            Ok(timeout(HANDSHAKE_TIMEOUT, handshake).await??)
        })
        .buffer_unordered(MAX_HANDSHAKES);

        ctx.attach_stream(websockets, ServerMsg::Connected)?;
        Ok(())
    }

    #[message]
    fn connected(
        &mut self,
        event: StreamEvent<Result<WebSocket, Failure>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match event {
            StreamEvent::Item(Ok(websocket)) => {
                let session = Session {
                    socket: Socket::new(websocket),
                    room: self.room.clone(),
                };
                ctx.spawn_value(session)
                    .mailbox(|mailbox| mailbox.capacity(MAILBOX_CAPACITY))
                    .start()?;
            }
            StreamEvent::Item(Err(error)) => tracing::info!(%error, "WebSocket handshake failed"),
            _ => return Err(Failure::message("the listener has ended")),
        }

        Ok(())
    }

    /// Lets the room deliver what it has accepted, before the sessions stop.
    #[stopping]
    async fn close_room(&mut self) {
        self.room.stop();
        self.room.terminated().await;
    }
}

/// Returns the next connection. An error, such as a lack of file descriptors, is temporary.
async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _peer)) => return stream,
            Err(error) => tracing::warn!(%error, "failed to accept a connection"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[derive(Default)]
pub struct Room {
    sessions: HashMap<ActorId, ActorRef<SessionMsg>>,
}

#[actor(pub)]
impl Room {
    #[message]
    fn join(&mut self, session: ActorRef<SessionMsg>, ctx: &mut Context<Self>) {
        ctx.watch(&session);
        self.sessions.insert(session.id(), session);
    }

    #[message]
    async fn publish(&mut self, text: Utf8Bytes) {
        let deadline = Instant::now() + MAX_LAG;
        for session in self.sessions.values() {
            // Waiting for capacity slows a burst down, instead of disconnecting healthy readers.
            if session.deliver(text.clone(), deadline).await.is_err() {
                session.stop();
            }
        }
    }

    #[signal]
    fn on_signal(&mut self, signal: Signal) {
        if let Signal::Terminated(session) = signal {
            self.sessions.remove(&session.id);
        }
    }
}

/// One connection. Its mailbox is the queue of outgoing messages.
pub struct Session {
    socket: Socket,
    room: ActorRef<RoomMsg>,
}

#[actor(pub)]
impl Session {
    #[started]
    async fn open(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.room.join(ctx.myself()).await?;

        let inbox = self.room.adapt(RoomMsg::Publish);
        self.socket.start_reading(inbox, ctx).await
    }

    /// Writes `text`. The deadline includes its time in the mailbox, because a timeout for each
    /// write would let a peer that reads a trickle set the pace of the room.
    #[message]
    async fn deliver(
        &mut self,
        text: Utf8Bytes,
        deadline: Instant,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let Ok(written) = timeout_at(deadline, self.socket.write(text)).await else {
            return Err(Failure::message("the peer reads too slowly"));
        };

        if let Err(error) = written {
            tracing::info!(%error, "failed to write to a peer");
            ctx.stop();
        }
        Ok(())
    }

    #[signal]
    fn on_signal(&mut self, signal: Signal, ctx: &mut Context<Self>) {
        if self.socket.is_lost(&signal) {
            ctx.stop();
        }
    }

    #[stopping]
    async fn close(&mut self, reason: StopReason) {
        // A peer that does not answer is no reason for the server's shutdown to fail.
        if matches!(reason, StopReason::Stopped) && self.socket.close().await.is_err() {
            tracing::warn!("a peer did not answer the Close frame");
        }
    }
}
