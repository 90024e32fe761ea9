//! Actors of one system, written to from another one over a connection of bytes.

mod addresses;
mod alike;
mod cuts;
mod duplicates;
mod grants;
mod home;
mod hops;
mod limits;
mod nodes;
mod references;
mod rude;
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
use crate::remote::session::Settings;
use crate::remote::transport::memory::Network;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// What the actor of these tests can be sent.
#[derive(Serialize, Deserialize)]
enum Msg {
    Add(u64),
    Get(Reply<u64>),
    /// Waits so many milliseconds first.
    Slow(u64, Reply<u64>),
    Fail(Reply<u64>),
    /// Drops the reply.
    Ignore(Reply<u64>),
    /// Has another one answer.
    PassOn(ActorRef<Self>, Reply<u64>),
    Who(Reply<ActorRef<Self>>),
    /// Answers with a reply, and waits for what comes there.
    Call(Reply<Reply<u64>>),
    Mischief(Mischief),
    Hold(ActorRef<Self>, ActorRef<Self>, Mischief),
    Text(String),
    TextAnd(String, Reply<u64>),
    Note(u32),
    Notes(Reply<Vec<u32>>),
    /// Has the end of another one noted as 0.
    Watch(ActorRef<Self>),
    /// Has another one add this.
    Forward(ActorRef<Self>, u64),
    /// Tells another one so much, some of it at length, and ends.
    Talk(ActorRef<Self>, u32),
    /// For how many milliseconds somebody still waits for the answer.
    Left(Reply<u64>),
    /// Asks another one the same, after so many milliseconds.
    LeftOf(ActorRef<Self>, u64, Reply<u64>),
    /// Answers with a text of that length.
    Write(u32, Reply<String>),
}

impl RemoteMessage for Msg {
    const NAME: &'static str = "test/sum@1";
}

/// Panics when it is written, or read.
struct Mischief(bool);

impl Serialize for Mischief {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        assert!(!self.0, "while it is written");
        self.0.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Mischief {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("while it is read");
    }
}

#[derive(Default)]
struct Sum(u64, Vec<u32>);

impl Actor for Sum {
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
            Msg::PassOn(other, reply) => other.tell(Msg::Get(reply)).await?,
            Msg::Ignore(_reply) => {}
            Msg::Who(reply) => reply.send(ctx.myself()),
            Msg::Call(reply) => {
                let myself = ctx.myself();
                tokio::spawn(async move {
                    let called = myself.ask(|back| {
                        reply.send(back);
                        Msg::Add(0)
                    });
                    let number = called.await.expect("an answer");
                    myself.tell(Msg::Add(number)).await.expect("it is there");
                });
            }
            Msg::Mischief(_) | Msg::Hold(..) => {}
            Msg::Text(text) => self.0 += text.len() as u64,
            Msg::TextAnd(text, reply) => reply.send(text.len() as u64),
            Msg::Note(number) => self.1.push(number),
            Msg::Notes(reply) => reply.send(self.1.clone()),
            Msg::Watch(other) => ctx.watch_with(&other, Msg::Note(0)),
            Msg::Forward(to, number) => to.tell(Msg::Add(number)).await?,
            Msg::Talk(to, times) => {
                for number in 1..=times {
                    let text = "x".repeat(if number % 5 == 0 { 200_000 } else { 10 });
                    to.tell(Msg::Text(text)).await?;
                    to.tell(Msg::Note(number)).await?;
                }
                ctx.stop();
            }
            Msg::Left(reply) => {
                let left = Deadline::current().map(Deadline::remaining);
                reply.send(left.map_or(0, |left| left.as_millis() as u64));
            }
            Msg::LeftOf(other, after, reply) => {
                tokio::time::sleep(ms(after)).await;
                reply.send(other.ask(Msg::Left).await?);
            }
            Msg::Write(length, reply) => reply.send("x".repeat(length as usize)),
        }
        Ok(())
    }
}

async fn sum(system: &System, name: &str, capacity: usize) -> ActorRef<Msg> {
    let spawn = system.spawn(name, Sum::default);
    let spawn = spawn.mailbox(move |m| m.capacity(capacity));
    spawn.await.expect("it starts")
}

/// One of two nodes.
struct Side {
    system: System,
    node: Node,
}

/// Two nodes that know each other.
struct Pair {
    network: Network,
    here: Side,
    there: Side,
    /// The other node, as the one `here` knows it.
    peer: Peer,
}

async fn side(network: &Network, name: &str, cluster: &str) -> Side {
    side_with(network, name, cluster, Settings::default()).await
}

async fn side_with(network: &Network, name: &str, cluster: &str, settings: Settings) -> Side {
    let system = System::new(name);
    let mut node = Node::bind(name, name).cluster(cluster).over(network);
    node.settings = settings;
    let node = node.trust(|name| name == "here").start(&system);
    let node = node.await.expect("it starts");
    Side { system, node }
}

/// Starts a node that publishes a `Sum` as "sum".
async fn side_at(network: &Network, name: &str, address: &str) -> Side {
    let system = System::new(name);
    let node = Node::bind(name, address).cluster("shop").over(network);
    let node = node.start(&system).await.expect("the node starts");
    node.publish("sum", &sum(&system, "sum", 4).await);
    Side { system, node }
}

impl Pair {
    async fn new() -> Self {
        let network = Network::default();
        let there = side(&network, "there", "shop").await;
        let here = side(&network, "here", "shop").await;
        let peer = here.node.connect("there").await.expect("it is there");
        Self {
            network,
            here,
            there,
            peer,
        }
    }

    /// A reference in `here` to an actor that is `there`.
    async fn reference(&self, actor: &ActorRef<Msg>) -> ActorRef<Msg> {
        self.there.node.publish("it", actor);
        self.peer.lookup("it").await.expect("it was published")
    }

    /// The node `here`, as the other one knows it.
    fn back(&self) -> Peer {
        self.there.node.peers().remove(0)
    }

    /// What was lost in a node.
    fn lost(side: &Side) -> u64 {
        side.system.dead_letter_counts().lost
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_code_tells_and_asks_an_actor_of_another_node() {
    let pair = Pair::new().await;
    let local = sum(&pair.here.system, "local", 4).await;
    let distant = pair
        .reference(&sum(&pair.there.system, "distant", 4).await)
        .await;
    for sum in [&local, &distant] {
        for number in 1..=1_000 {
            sum.tell(Msg::Add(number)).await.expect("it is there");
        }
        assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 500_500);
        let failed = sum.ask(Msg::Fail).await.expect_err("it fails");
        assert_eq!(failed.to_string(), "its handler failed: no such sum");
    }
    assert_eq!(distant.path().as_str(), "/user/distant");
}

#[tokio::test(start_paused = true)]
async fn a_slow_actor_holds_back_its_senders_and_nobody_else() {
    let pair = Pair::new().await;
    let slow = pair
        .reference(&sum(&pair.there.system, "slow", 1).await)
        .await;
    let quick = pair
        .reference(&sum(&pair.there.system, "quick", 1).await)
        .await;
    let busy = slow.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(1_000, reply)).await });
    tokio::time::sleep(ms(10)).await;
    let mut sent = 0;
    while sent <= 100 && slow.tell(Msg::Add(1)).timeout(ms(50)).await.is_ok() {
        sent += 1;
    }
    assert!((2..=100).contains(&sent), "{sent} are under way");
    assert!(matches!(
        slow.try_tell(Msg::Add(1)),
        Err(TrySendError::Full(_))
    ));
    for _ in 0..1_000 {
        quick.tell(Msg::Add(1)).await.expect("there is room");
    }
    assert_eq!(quick.ask(Msg::Get).await.expect("an answer"), 1_000);
    assert!(
        !busy.is_finished(),
        "the quick one did not wait for the slow one"
    );
    assert_eq!(busy.await.expect("no panic").expect("an answer"), 0);
    assert_eq!(slow.ask(Msg::Get).await.expect("an answer"), sent);
}

#[tokio::test(start_paused = true)]
async fn what_was_not_begun_in_time_is_not_handled() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 8).await)
        .await;
    let busy = sum.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(500, reply)).await });
    tokio::time::sleep(ms(10)).await;
    let late = sum.ask(|reply| Msg::PassOn(sum.clone(), reply));
    let late = late.timeout(ms(100)).await;
    assert!(matches!(late, Err(AskError::Timeout)), "{late:?}");
    busy.await.expect("no panic").expect("an answer");
    sum.ask(Msg::Get).await.expect("an answer");
    let expired = pair.there.system.dead_letter_counts().expired;
    assert_eq!(expired, 1);
}

#[tokio::test(start_paused = true)]
async fn a_tell_that_is_too_late_is_not_handled() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 8).await)
        .await;
    let busy = sum.clone();
    let busy = tokio::spawn(async move { busy.ask(|reply| Msg::Slow(500, reply)).await });
    tokio::time::sleep(ms(10)).await;
    for (number, within) in [(1, 100), (2, 5_000)] {
        let told = sum.tell(Msg::Add(number)).deadline(ms(within)).await;
        told.expect("there is room");
    }
    busy.await.expect("no panic").expect("an answer");
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_is_too_long_comes_back() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 1).await)
        .await;
    for _ in 0..10 {
        let long = "x".repeat(5 << 20);
        let told = sum.tell(Msg::Text(long)).await;
        assert!(matches!(told, Err(SendError::Policy(Msg::Text(_)))));
    }
    // A reply that came back with it is as good as before.
    let here = crate::remote::tests::sum(&pair.here.system, "here", 1).await;
    let answered = here.ask(|reply| {
        let told = sum.try_tell(Msg::TextAnd("x".repeat(5 << 20), reply));
        let Err(TrySendError::Policy(Msg::TextAnd(_, reply))) = told else {
            panic!("it is too long");
        };
        reply.send(5);
        Msg::Add(0)
    });
    assert_eq!(answered.await.expect("an answer"), 5);
    for _ in 0..10 {
        let told = sum.tell(Msg::Text("x".repeat(4_000_000))).await;
        told.expect("it fits");
    }
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 40_000_000);
}

#[tokio::test(start_paused = true)]
async fn a_long_message_holds_up_nobody_else() {
    let pair = Pair::new().await;
    let local = sum(&pair.there.system, "long", 4).await;
    let long = pair.reference(&local).await;
    let short = pair
        .reference(&sum(&pair.there.system, "short", 4).await)
        .await;
    for round in 0..2 {
        let told = long.tell(Msg::Text("x".repeat(4_000_000))).await;
        told.expect("it fits");
        assert_eq!(short.ask(Msg::Get).await.expect("an answer"), 0);
        let arrived = local.ask(Msg::Get).await.expect("an answer");
        assert_eq!(arrived, round * 4_000_000, "the long one is under way");
        let behind = long.ask(Msg::Get);
        let other = short.ask(Msg::Get);
        let first = futures::future::select(behind, other).await;
        let futures::future::Either::Right((Ok(0), behind)) = first else {
            panic!("it waits for the long one");
        };
        let sum = behind.await.expect("an answer");
        assert!(sum > 0 && sum % 4_000_000 == 0, "{sum}: in order");
    }
}
