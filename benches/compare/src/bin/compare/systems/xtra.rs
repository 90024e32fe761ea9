//! Adapter for xtra: one type per message and bounded mailboxes, without names or supervision.

use std::ops::Range;

use ::xtra::{Actor, Address, Context, Handler, Mailbox};
use tokio::time::timeout;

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
    name: "xtra",
    kind: SystemKind::Actors,
    capacity: || {
        let (address, _mailbox) = Mailbox::<Adder>::bounded(CAPACITY);
        address
            .capacity()
            .map_or(Capacity::Unbounded, Capacity::Messages)
    },
    setup: "`send(m).detach().await`; ask is `send(m).await`, which has no timeout, wrapped in a \
            5 s tokio `timeout`; unnamed, unsupervised",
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
        (Scenario::Spawn, |load| {
            Box::pin(harness::spawn(load, populate))
        }),
        (Scenario::Memory, |load| {
            Box::pin(harness::memory(load, populate))
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (tally, reports) = Tally::new(load.count());
    harness::tell(load, senders, start(Sink(tally)), reports, send_all).await
}

async fn send_all(sink: Address<Sink>, values: Range<u64>) -> Result<(), BoxError> {
    for value in values {
        // Once the message is queued, `detach` yields a future for the reply, which is not needed.
        drop(sink.send(value).detach().await?);
    }
    Ok(())
}

async fn ask<Fut: Future<Output = Result<u64, BoxError>>>(
    load: Load,
    query: fn(Address<Adder>, Range<u64>) -> Fut,
) -> RoundResult {
    harness::ask(load, start(Adder::default()), query).await
}

async fn ask_all(adder: Address<Adder>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = timeout(CALL_TIMEOUT, adder.send(value)).await??;
    }
    Ok(sum)
}

async fn ask_all_untimed(adder: Address<Adder>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = adder.send(value).await?;
    }
    Ok(sum)
}

async fn ping_pong(load: Load) -> RoundResult {
    let (tally, reports) = Tally::new(load.count() / 2);
    let player = Player {
        tally,
        total_messages: load.count(),
        peer: None,
    };
    let ping = start(player.clone());
    let pong = start(player);
    ping.send(SetPeer(pong.clone())).await?;

    pong.send(SetPeer(ping.clone())).await?;
    let started = clock::now();
    drop(ping.send(Ball(0)).detach().await?);
    reports.finish(started, load, 2).await
}

async fn populate(
    mut slots: Slots<Address<Adder>>,
) -> Result<(Slots<Address<Adder>>, u64), BoxError> {
    let mut sum = 0;
    for (number, slot) in (0_u64..).zip(&mut slots) {
        let adder = start(Adder::default());
        sum += timeout(CALL_TIMEOUT, adder.send(number)).await??;
        *slot = Some(adder);
    }

    Ok((slots, sum))
}

fn start<A: Actor<Stop = ()>>(actor: A) -> Address<A> {
    ::xtra::spawn_tokio(actor, Mailbox::bounded(CAPACITY))
}

struct Sink(Tally);

impl Actor for Sink {
    type Stop = ();

    async fn stopped(self) {}
}

impl Handler<u64> for Sink {
    type Return = ();

    async fn handle(&mut self, value: u64, _: &mut Context<Self>) {
        self.0.record(value);
    }
}

#[derive(Default)]
struct Adder(Counter);

impl Actor for Adder {
    type Stop = ();

    async fn stopped(self) {}
}

impl Handler<u64> for Adder {
    type Return = u64;

    async fn handle(&mut self, value: u64, _: &mut Context<Self>) -> u64 {
        self.0.add(value)
    }
}

#[derive(Clone)]
struct Player {
    tally: Tally,
    total_messages: u64,
    peer: Option<Address<Self>>,
}

struct SetPeer(Address<Player>);

struct Ball(u64);

impl Actor for Player {
    type Stop = ();

    async fn stopped(self) {}
}

impl Handler<SetPeer> for Player {
    type Return = ();

    async fn handle(&mut self, SetPeer(peer): SetPeer, _: &mut Context<Self>) {
        self.peer = Some(peer);
    }
}

impl Handler<Ball> for Player {
    type Return = ();

    async fn handle(&mut self, Ball(value): Ball, _: &mut Context<Self>) {
        self.tally.record(value);
        if let Some(peer) = &self.peer
            && value + 1 < self.total_messages
        {
            let sent = peer.send(Ball(value + 1)).detach().await;
            drop(sent.expect("the other player never stops"));
        }
    }
}
