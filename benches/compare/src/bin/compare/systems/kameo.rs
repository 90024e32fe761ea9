//! Adapter for kameo: one type per message, bounded mailboxes and supervision with restart.

use std::ops::Range;

use ::kameo::actor::{ActorRef, Spawn};
use ::kameo::error::Infallible;
use ::kameo::message::{Context, Message};
use ::kameo::{Actor, mailbox};

use super::{
    CALL_TIMEOUT, CAPACITY, Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, always_available,
    block_on_tokio,
};
use crate::clock;
use crate::harness::{self, Slots};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::{Counter, Tally};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "kameo",
    kind: SystemKind::Actors,
    capacity: || {
        let (sender, _receiver) = mailbox::bounded::<Adder>(CAPACITY);
        sender
            .max_capacity()
            .map_or(Capacity::Unbounded, Capacity::Messages)
    },
    setup: "`tell(m).send().await`, `ask(m).reply_timeout(5 s).send().await`; registered by name, \
            supervised by a parent, startup awaited",
    memory_actors: MEMORY_ACTORS,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::Tell1To1, |load| Box::pin(tell(load, 1))),
        (Scenario::Tell4To1, |load| Box::pin(tell(load, 4))),
        (Scenario::Ask, |load| Box::pin(ask(load, ask_all))),
        (Scenario::AskUntimed, |load| {
            Box::pin(ask(load, ask_all_untimed))
        }),
        (Scenario::PingPong, |load| Box::pin(ping_pong(load))),
        (Scenario::Spawn, |load| Box::pin(spawn(load))),
        (Scenario::Memory, |load| Box::pin(memory(load))),
    ],
    single_task_only: &[],
    policies: &[],
};

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (tally, reports) = Tally::new(load.count());
    let parent = Parent::spawn(Parent);
    let sink = start(&parent, "sink".to_owned(), move || Sink(tally.clone())).await?;
    harness::tell(load, senders, sink, reports, send_all).await
}

async fn send_all(sink: ActorRef<Sink>, values: Range<u64>) -> Result<(), BoxError> {
    for value in values {
        sink.tell(value).send().await?;
    }
    Ok(())
}

async fn ask<Fut: Future<Output = Result<u64, BoxError>>>(
    load: Load,
    query: fn(ActorRef<Adder>, Range<u64>) -> Fut,
) -> RoundResult {
    let parent = Parent::spawn(Parent);
    let adder = start(&parent, "adder".to_owned(), Adder::default).await?;
    harness::ask(load, adder, query).await
}

async fn ask_all(adder: ActorRef<Adder>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = adder.ask(value).reply_timeout(CALL_TIMEOUT).send().await?;
    }
    Ok(sum)
}

async fn ask_all_untimed(adder: ActorRef<Adder>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = adder.ask(value).send().await?;
    }
    Ok(sum)
}

async fn ping_pong(load: Load) -> RoundResult {
    let (tally, reports) = Tally::new(load.count() / 2);
    let parent = Parent::spawn(Parent);

    let player = Player {
        tally,
        total_messages: load.count(),
        peer: None,
    };
    let second_player = player.clone();
    let ping = start(&parent, "ping".to_owned(), move || player.clone()).await?;
    let pong = start(&parent, "pong".to_owned(), move || second_player.clone()).await?;
    ping.tell(SetPeer(pong.clone())).send().await?;

    pong.tell(SetPeer(ping.clone())).send().await?;
    let started = clock::now();
    ping.tell(Ball(0)).send().await?;
    reports.finish(started, load, 2).await
}

async fn spawn(load: Load) -> RoundResult {
    let parent = Parent::spawn(Parent);
    harness::spawn(load, |slots| populate(parent.clone(), slots)).await
}

async fn memory(load: Load) -> RoundResult {
    let parent = Parent::spawn(Parent);
    harness::memory(load, |slots| populate(parent.clone(), slots)).await
}

async fn populate(
    parent: ActorRef<Parent>,
    mut slots: Slots<ActorRef<Adder>>,
) -> Result<(Slots<ActorRef<Adder>>, u64), BoxError> {
    let mut sum = 0;
    for (number, slot) in (0_u64..).zip(&mut slots) {
        let adder = start(&parent, format!("adder-{number}"), Adder::default).await?;
        sum += adder.ask(number).reply_timeout(CALL_TIMEOUT).send().await?;
        *slot = Some(adder);
    }

    Ok((slots, sum))
}

/// Spawns an actor with the equivalent of greenroom's defaults: a supervising parent, a name and
/// awaited startup.
async fn start<A>(
    parent: &ActorRef<Parent>,
    name: String,
    factory: impl Fn() -> A + Send + Sync + 'static,
) -> Result<ActorRef<A>, BoxError>
where
    A: Actor<Args = A> + Sync,
{
    let actor = A::supervise_with(parent, factory)
        .spawn_with_mailbox(mailbox::bounded(CAPACITY))
        .await;
    actor.register(name)?;
    actor.wait_for_startup().await;

    Ok(actor)
}

#[derive(Clone)]
struct Parent;

impl Actor for Parent {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(parent: Self, _: ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(parent)
    }
}

struct Sink(Tally);

impl Actor for Sink {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(sink: Self, _: ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(sink)
    }
}

impl Message<u64> for Sink {
    type Reply = ();

    async fn handle(&mut self, value: u64, _: &mut Context<Self, ()>) {
        self.0.record(value);
    }
}

#[derive(Default)]
struct Adder(Counter);

impl Actor for Adder {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(adder: Self, _: ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(adder)
    }
}

impl Message<u64> for Adder {
    type Reply = u64;

    async fn handle(&mut self, value: u64, _: &mut Context<Self, u64>) -> u64 {
        self.0.add(value)
    }
}

#[derive(Clone)]
struct Player {
    tally: Tally,
    total_messages: u64,
    peer: Option<ActorRef<Self>>,
}

struct SetPeer(ActorRef<Player>);

struct Ball(u64);

impl Actor for Player {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(player: Self, _: ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(player)
    }
}

impl Message<SetPeer> for Player {
    type Reply = ();

    async fn handle(&mut self, SetPeer(peer): SetPeer, _: &mut Context<Self, ()>) {
        self.peer = Some(peer);
    }
}

impl Message<Ball> for Player {
    type Reply = ();

    async fn handle(&mut self, Ball(value): Ball, _: &mut Context<Self, ()>) {
        self.tally.record(value);
        if let Some(peer) = &self.peer
            && value + 1 < self.total_messages
        {
            peer.tell(Ball(value + 1))
                .send()
                .await
                .expect("the other player never stops");
        }
    }
}
