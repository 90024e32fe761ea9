//! Adapter for actix, whose actors are pinned to an arbiter's thread. The actor and its senders run
//! in two separate arbiters.

use std::ops::Range;

use ::actix::{
    Actor, Addr, Arbiter, Context, Handler, Message, Supervised, Supervisor, System as Actix,
};
use futures::future::BoxFuture;
use tokio::sync::oneshot;

use super::{
    CALL_TIMEOUT, CAPACITY, Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, always_available,
};
use crate::clock;
use crate::harness::{self, Slots};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::{Counter, Tally};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "actix",
    kind: SystemKind::Actors,
    capacity: || Capacity::Unbounded,
    setup: "`do_send`, the only tell that neither fails nor awaits the handler (it ignores the \
            mailbox capacity); `send(m).timeout(5 s).await`; supervised, unnamed; sender and \
            actor in separate arbiters, except in `spawn` and `memory`",
    memory_actors: MEMORY_ACTORS,
    available: always_available,
    block_on: block_on_actix,
    benchmarks: &[
        (Scenario::Tell1To1, |load| Box::pin(tell(load, 1))),
        (Scenario::Tell4To1, |load| Box::pin(tell(load, 4))),
        (Scenario::Ask, |load| {
            Box::pin(ask(load.capped_at(MAX_CROSS_THREAD_MESSAGES), ask_all))
        }),
        (Scenario::AskUntimed, |load| {
            Box::pin(ask(
                load.capped_at(MAX_CROSS_THREAD_MESSAGES),
                ask_all_untimed,
            ))
        }),
        (Scenario::PingPong, |load| {
            Box::pin(ping_pong(load.capped_at(MAX_CROSS_THREAD_MESSAGES)))
        }),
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

/// Load limit for scenarios in which each message wakes another thread, taking up to 50 µs.
const MAX_CROSS_THREAD_MESSAGES: u64 = 100_000;

/// Runs `benchmark` in an actix system. The arbiters' threads do the work while this one waits.
fn block_on_actix(benchmark: BoxFuture<'static, RoundResult>) -> RoundResult {
    Actix::new().block_on(benchmark)
}

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (tally, reports) = Tally::new(load.count());
    let (first_arbiter, second_arbiter) = (Arbiter::new(), Arbiter::new());
    let sink = Supervisor::start_in_arbiter(&first_arbiter.handle(), |_| Sink(tally));
    let started = clock::now();
    for range in load.split(senders) {
        second_arbiter.spawn(send_all(sink.clone(), range));
    }
    reports.finish(started, load, 1).await
}

async fn send_all(sink: Addr<Sink>, values: Range<u64>) {
    for value in values {
        sink.do_send(Tell(value));
    }
}

async fn ask<Fut: Future<Output = Result<u64, BoxError>> + Send + 'static>(
    load: Load,
    query: fn(Addr<Adder>, Range<u64>) -> Fut,
) -> RoundResult {
    let (first_arbiter, second_arbiter) = (Arbiter::new(), Arbiter::new());
    let adder = Supervisor::start_in_arbiter(&first_arbiter.handle(), |_| Adder::default());
    harness::ask(load, adder, |adder, values| {
        run_on(&second_arbiter, query(adder, values))
    })
    .await
}

async fn ask_all(adder: Addr<Adder>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = adder.send(Ask(value)).timeout(CALL_TIMEOUT).await?;
    }
    Ok(sum)
}

async fn ask_all_untimed(adder: Addr<Adder>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum = adder.send(Ask(value)).await?;
    }
    Ok(sum)
}

async fn ping_pong(load: Load) -> RoundResult {
    let (tally, reports) = Tally::new(load.count() / 2);
    let (first_arbiter, second_arbiter) = (Arbiter::new(), Arbiter::new());
    let player = Player {
        tally,
        total_messages: load.count(),
        peer: None,
    };
    let second_player = player.clone();
    let ping = Supervisor::start_in_arbiter(&first_arbiter.handle(), |_| player);
    let pong = Supervisor::start_in_arbiter(&second_arbiter.handle(), |_| second_player);
    ping.send(SetPeer(pong.clone())).await?;
    pong.send(SetPeer(ping.clone())).await?;
    let started = clock::now();
    ping.do_send(Tell(0));
    reports.finish(started, load, 2).await
}

async fn populate(slots: Slots<Addr<Adder>>) -> Result<(Slots<Addr<Adder>>, u64), BoxError> {
    run_on(&Arbiter::new(), spawn_adders(slots)).await
}

async fn spawn_adders(
    mut slots: Slots<Addr<Adder>>,
) -> Result<(Slots<Addr<Adder>>, u64), BoxError> {
    let mut sum = 0;
    for (number, slot) in (0_u64..).zip(&mut slots) {
        let adder = Supervisor::start(|_| Adder::default());
        sum += adder.send(Ask(number)).timeout(CALL_TIMEOUT).await?;
        *slot = Some(adder);
    }
    Ok((slots, sum))
}

/// Spawns `work` on the arbiter's thread and returns a future of its result.
fn run_on<T: Send + 'static>(
    arbiter: &Arbiter,
    work: impl Future<Output = Result<T, BoxError>> + Send + 'static,
) -> impl Future<Output = Result<T, BoxError>> {
    let (sender, receiver) = oneshot::channel();
    arbiter.spawn(async move {
        let _ignored = sender.send(work.await);
    });
    async move { receiver.await? }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Tell(u64);

struct Sink(Tally);

impl Actor for Sink {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(CAPACITY);
    }
}

impl Supervised for Sink {}

impl Handler<Tell> for Sink {
    type Result = ();

    fn handle(&mut self, Tell(value): Tell, _: &mut Context<Self>) {
        self.0.record(value);
    }
}

#[derive(Message)]
#[rtype(result = "u64")]
struct Ask(u64);

#[derive(Default)]
struct Adder(Counter);

impl Actor for Adder {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(CAPACITY);
    }
}

impl Supervised for Adder {}

impl Handler<Ask> for Adder {
    type Result = u64;

    fn handle(&mut self, Ask(value): Ask, _: &mut Context<Self>) -> u64 {
        self.0.add(value)
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct SetPeer(Addr<Player>);

#[derive(Clone)]
struct Player {
    tally: Tally,
    total_messages: u64,
    peer: Option<Addr<Self>>,
}

impl Actor for Player {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(CAPACITY);
    }
}

impl Supervised for Player {}

impl Handler<SetPeer> for Player {
    type Result = ();

    fn handle(&mut self, SetPeer(peer): SetPeer, _: &mut Context<Self>) {
        self.peer = Some(peer);
    }
}

impl Handler<Tell> for Player {
    type Result = ();

    fn handle(&mut self, Tell(value): Tell, _: &mut Context<Self>) {
        self.tally.record(value);
        if let Some(peer) = &self.peer
            && value + 1 < self.total_messages
        {
            peer.do_send(Tell(value + 1));
        }
    }
}
