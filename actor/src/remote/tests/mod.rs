//! End-to-end tests of remoting, and their shared fixtures.

mod addresses;
mod duplicates;
mod grants;
mod limits;
mod location_transparency;
mod malicious_peer;
mod multi_hop;
mod nodes;
mod permissions;
mod reconnect;
mod references;
mod returned_refs;
mod routing;
mod sharing;
mod tls;
mod transports;
#[cfg(feature = "testkit")]
mod versions;

use std::time::Duration;

use greenroom_resilience::deadline::Deadline;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Node, Peer, PeerState, RemoteMessage};
use crate::prelude::*;
use crate::remote::session::SessionConfig;
use crate::remote::transport::memory::MemoryNetwork;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The messages of the test actor, [`Counter`].
#[derive(Serialize, Deserialize)]
enum Msg {
    Add(u64),
    Get(Reply<u64>),
    /// Sleeps for this many milliseconds, then replies.
    Slow(u64, Reply<u64>),
    Fail(Reply<u64>),
    /// Drops the reply.
    Ignore(Reply<u64>),
    /// Passes the reply to another actor.
    Delegate(ActorRef<Self>, Reply<u64>),
    GetSelf(Reply<ActorRef<Self>>),
    /// Replies with a new `Reply`, and adds the number that is sent to it.
    Callback(Reply<Reply<u64>>),
    PanicOnSerde(PanicOnSerde),
    WithRefs(ActorRef<Self>, ActorRef<Self>, PanicOnSerde),
    Text(String),
    TextLen(String, Reply<u64>),
    Record(u32),
    GetRecords(Reply<Vec<u32>>),
    /// Watches another actor and records 0 when it terminates.
    Watch(ActorRef<Self>),
    /// Tells another actor to add this number.
    Forward(ActorRef<Self>, u64),
    /// Sends this many texts and records to another actor, with some large texts, then stops.
    SendAndStop(ActorRef<Self>, u32),
    /// Replies with the milliseconds left until the ask's deadline.
    TimeLeft(Reply<u64>),
    /// Sleeps for this many milliseconds, then asks another actor for `TimeLeft`.
    TimeLeftOf(ActorRef<Self>, u64, Reply<u64>),
    /// Replies with a string of this length.
    GetText(u32, Reply<String>),
}

impl RemoteMessage for Msg {
    const NAME: &'static str = "test/sum@1";
}

/// A value that panics when serialized if its flag is set, and always when deserialized.
struct PanicOnSerde(bool);

impl Serialize for PanicOnSerde {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        assert!(!self.0, "intentional panic during serialization");
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PanicOnSerde {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("intentional panic during deserialization");
    }
}

#[derive(Default)]
struct Counter(u64, Vec<u32>);

impl Actor for Counter {
    type Msg = Msg;

    async fn handle(&mut self, msg: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            Msg::Add(number) => self.0 += number,
            Msg::Get(reply) => reply.send(self.0),
            Msg::Slow(millis, reply) => {
                tokio::time::sleep(ms(millis)).await;
                reply.send(self.0);
            }
            Msg::Fail(_reply) => return Err(Failure::message("no such sum")),
            Msg::Delegate(other, reply) => other.tell(Msg::Get(reply)).await?,
            Msg::Ignore(_reply) => {}
            Msg::GetSelf(reply) => reply.send(ctx.myself()),
            Msg::Callback(reply) => {
                let myself = ctx.myself();
                tokio::spawn(async move {
                    let response = myself.ask(|callback| {
                        reply.send(callback);
                        Msg::Add(0)
                    });
                    let number = response.await.expect("the ask succeeds");
                    myself
                        .tell(Msg::Add(number))
                        .await
                        .expect("the send succeeds");
                });
            }
            Msg::PanicOnSerde(_) | Msg::WithRefs(..) => {}
            Msg::Text(text) => self.0 += text.len() as u64,
            Msg::TextLen(text, reply) => reply.send(text.len() as u64),
            Msg::Record(number) => self.1.push(number),
            Msg::GetRecords(reply) => reply.send(self.1.clone()),
            Msg::Watch(other) => ctx.watch_with(&other, Msg::Record(0)),
            Msg::Forward(to, number) => to.tell(Msg::Add(number)).await?,
            Msg::SendAndStop(to, count) => {
                for number in 1..=count {
                    let text = "x".repeat(if number % 5 == 0 { 200_000 } else { 10 });
                    to.tell(Msg::Text(text)).await?;
                    to.tell(Msg::Record(number)).await?;
                }
                ctx.stop();
            }
            Msg::TimeLeft(reply) => {
                let remaining = Deadline::current().map(Deadline::remaining);
                reply.send(remaining.map_or(0, |remaining| remaining.as_millis() as u64));
            }
            Msg::TimeLeftOf(other, delay_ms, reply) => {
                tokio::time::sleep(ms(delay_ms)).await;
                reply.send(other.ask(Msg::TimeLeft).await?);
            }
            Msg::GetText(length, reply) => reply.send("x".repeat(length as usize)),
        }

        Ok(())
    }
}

async fn spawn_counter(system: &System, name: &str, capacity: usize) -> ActorRef<Msg> {
    let spawn = system.spawn(name, Counter::default);
    let spawn = spawn.mailbox(move |m| m.capacity(capacity));
    spawn.await.expect("the actor starts")
}

/// A node and its system.
struct TestNode {
    system: System,
    node: Node,
}

/// Two connected nodes, named "here" (local) and "there" (remote).
struct NodePair {
    network: MemoryNetwork,
    local: TestNode,
    remote: TestNode,
    /// The local node's handle to the remote node.
    peer: Peer,
}

async fn start_node(network: &MemoryNetwork, name: &str, cluster: &str) -> TestNode {
    start_node_with_config(network, name, cluster, SessionConfig::default()).await
}

async fn start_node_with_config(
    network: &MemoryNetwork,
    name: &str,
    cluster: &str,
    config: SessionConfig,
) -> TestNode {
    let system = System::new(name);
    let mut node = Node::builder(name, name)
        .cluster_name(cluster)
        .with_network(network);
    node.config = config;

    let node = node.trusted_peers(|name| name == "here").start(&system);
    let node = node.await.expect("the node starts");
    TestNode { system, node }
}

/// Starts a node that publishes a `Counter` as "sum".
async fn start_node_at(network: &MemoryNetwork, name: &str, address: &str) -> TestNode {
    let system = System::new(name);
    let node = Node::builder(name, address)
        .cluster_name("shop")
        .with_network(network);
    let node = node.start(&system).await.expect("the node starts");
    node.publish("sum", &spawn_counter(&system, "sum", 4).await);

    TestNode { system, node }
}

impl NodePair {
    async fn new() -> Self {
        let network = MemoryNetwork::default();
        let remote = start_node(&network, "there", "shop").await;

        let local = start_node(&network, "here", "shop").await;
        let peer = local
            .node
            .connect("there")
            .await
            .expect("the node connects");

        Self {
            network,
            local,
            remote,
            peer,
        }
    }

    /// Publishes `actor` on the remote node and looks it up from the local node.
    async fn remote_ref(&self, actor: &ActorRef<Msg>) -> ActorRef<Msg> {
        self.remote.node.publish("it", actor);
        self.peer
            .lookup("it")
            .await
            .expect("the actor is published")
    }

    /// Returns the remote node's handle to the local node.
    fn reverse_peer(&self) -> Peer {
        self.remote.node.peers().remove(0)
    }

    /// Returns the number of dead letters with the reason `Lost` on `node`.
    fn lost_count(node: &TestNode) -> u64 {
        node.system.dead_letter_counts().lost
    }
}

#[tokio::test(start_paused = true)]
async fn tell_and_ask_work_the_same_for_local_and_remote_actors() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "local", 4).await;
    let remote_ref = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "distant", 4).await)
        .await;

    for counter in [&local, &remote_ref] {
        for number in 1..=1_000 {
            counter
                .tell(Msg::Add(number))
                .await
                .expect("the send succeeds");
        }

        assert_eq!(
            counter.ask(Msg::Get).await.expect("the ask succeeds"),
            500_500
        );

        let failed = counter.ask(Msg::Fail).await.expect_err("the handler fails");
        assert_eq!(failed.to_string(), "the handler failed: no such sum");
    }

    assert_eq!(remote_ref.path().as_str(), "/user/distant");
}

#[tokio::test(start_paused = true)]
async fn callers_run_before_a_burst_of_replies_is_fully_read() {
    let pair = NodePair::new().await;
    let counter = spawn_counter(&pair.remote.system, "sum", 1_024).await;

    let counter = pair.remote_ref(&counter).await;
    let mut asks: Vec<_> = (0..48).map(|_| counter.ask(Msg::Get)).collect();
    let mut delivered_per_poll = Vec::new();
    std::future::poll_fn(|cx| {
        let before = asks.len();
        asks.retain_mut(|ask| {
            let reply = std::pin::Pin::new(ask).poll(cx);
            reply.map(|sum| assert_eq!(sum.ok(), Some(0))).is_pending()
        });
        delivered_per_poll.push(before - asks.len());

        if asks.is_empty() {
            std::task::Poll::Ready(())
        } else {
            std::task::Poll::Pending
        }
    })
    .await;
    assert_eq!(delivered_per_poll.iter().max(), Some(&16));
}

#[tokio::test(start_paused = true)]
async fn slow_actor_backpressures_only_its_own_senders() {
    let pair = NodePair::new().await;
    let slow = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "slow", 1).await)
        .await;
    let fast = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "quick", 1).await)
        .await;
    let busy = slow.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(1_000, reply)).await });

    tokio::time::sleep(ms(10)).await;
    let mut sent = 0;
    while sent <= 100 && slow.tell(Msg::Add(1)).timeout(ms(50)).await.is_ok() {
        sent += 1;
    }

    assert!((2..=100).contains(&sent), "{sent} messages are in flight");
    assert!(matches!(
        slow.try_tell(Msg::Add(1)),
        Err(TrySendError::Full(_))
    ));

    for _ in 0..1_000 {
        fast.tell(Msg::Add(1)).await.expect("the send succeeds");
    }

    assert_eq!(fast.ask(Msg::Get).await.expect("the ask succeeds"), 1_000);
    assert!(
        !busy.is_finished(),
        "the fast actor must not wait for the slow one"
    );
    assert_eq!(
        busy.await
            .expect("the task does not panic")
            .expect("the ask succeeds"),
        0
    );
    assert_eq!(slow.ask(Msg::Get).await.expect("the ask succeeds"), sent);
}

#[tokio::test(start_paused = true)]
async fn ask_that_expires_in_the_mailbox_is_not_handled() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 8).await)
        .await;
    let busy = counter.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(500, reply)).await });
    tokio::time::sleep(ms(10)).await;

    let late = counter.ask(|reply| Msg::Delegate(counter.clone(), reply));
    let late = late.timeout(ms(100)).await;
    assert!(matches!(late, Err(AskError::Timeout)), "{late:?}");

    busy.await
        .expect("the task does not panic")
        .expect("the ask succeeds");
    counter.ask(Msg::Get).await.expect("the ask succeeds");

    let expired = pair.remote.system.dead_letter_counts().expired;
    assert_eq!(expired, 1);
}

#[tokio::test(start_paused = true)]
async fn tell_past_its_deadline_is_not_handled() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 8).await)
        .await;
    let busy = counter.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(500, reply)).await });
    tokio::time::sleep(ms(10)).await;

    for (number, deadline_ms) in [(1, 100), (2, 5_000)] {
        let tell_result = counter
            .tell(Msg::Add(number))
            .deadline(ms(deadline_ms))
            .await;
        tell_result.expect("the send succeeds");
    }

    busy.await
        .expect("the task does not panic")
        .expect("the ask succeeds");
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 2);
}

#[tokio::test(start_paused = true)]
async fn oversized_message_is_returned_to_the_sender() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 1).await)
        .await;
    for _ in 0..10 {
        let long = "x".repeat(5 << 20);
        let tell_result = counter.tell(Msg::Text(long)).await;
        assert!(matches!(
            tell_result,
            Err(SendError::Unprocessable(Msg::Text(_)))
        ));
    }

    // A reply inside a returned message is still usable.
    let local = spawn_counter(&pair.local.system, "here", 1).await;
    let response = local.ask(|reply| {
        let tell_result = counter.try_tell(Msg::TextLen("x".repeat(5 << 20), reply));
        let Err(TrySendError::Unprocessable(Msg::TextLen(_, reply))) = tell_result else {
            panic!("the oversized message must be returned");
        };

        reply.send(5);
        Msg::Add(0)
    });
    assert_eq!(response.await.expect("the ask succeeds"), 5);

    for _ in 0..10 {
        let tell_result = counter.tell(Msg::Text("x".repeat(4_000_000))).await;
        tell_result.expect("the message is within the size limit");
    }

    assert_eq!(
        counter.ask(Msg::Get).await.expect("the ask succeeds"),
        40_000_000
    );
}

#[tokio::test(start_paused = true)]
async fn large_message_does_not_block_other_actors() {
    let pair = NodePair::new().await;
    let target = spawn_counter(&pair.remote.system, "long", 4).await;
    let long = pair.remote_ref(&target).await;
    let short = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "short", 4).await)
        .await;
    for round in 0..2 {
        let tell_result = long.tell(Msg::Text("x".repeat(4_000_000))).await;
        tell_result.expect("the message is within the size limit");
        assert_eq!(short.ask(Msg::Get).await.expect("the ask succeeds"), 0);

        let arrived = target.ask(Msg::Get).await.expect("the ask succeeds");
        assert_eq!(
            arrived,
            round * 4_000_000,
            "the large message must still be in flight"
        );

        let queued_behind = long.ask(Msg::Get);
        let other = short.ask(Msg::Get);
        let first = futures::future::select(queued_behind, other).await;
        let futures::future::Either::Right((Ok(0), queued_behind)) = first else {
            panic!("the other actor must reply first");
        };

        let total = queued_behind.await.expect("the ask succeeds");
        assert!(
            total > 0 && total % 4_000_000 == 0,
            "{total}: the ask must follow the large message"
        );
    }
}
