//! The scenarios that measure a mailbox while other senders keep the cores busy, and afterwards.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use ::greenroom::prelude::*;
use greenroom_benches::{check_eq, clock};
use tokio::task::spawn_blocking;

use super::CAPACITY;
use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::scenario::Load;

/// The threads that send beside the probe, which are many more than the cores.
pub(super) const SENDERS: usize = 16;

/// How many unhandled messages each of them has at most, if the mailbox must not fill.
const WINDOW: u64 = (CAPACITY / SENDERS / 2) as u64;

/// The actors that are saturated beside the quiet one, each by a task of its own.
const SATURATED_ACTORS: usize = 8;

const PROBE_INTERVAL: Duration = Duration::from_micros(200);

/// A bounded queue, whose consumer passes each message to a function.
pub(super) trait Mailbox: Clone + Send + Sync + 'static {
    /// Starts the consumer, in `system` if it is an actor.
    fn spawn(
        system: &System,
        handle: impl Handler,
    ) -> impl Future<Output = Result<Self, BoxError>> + Send;

    /// Returns whether the message was accepted.
    fn try_send(&self, value: u64) -> bool;

    fn send(&self, value: u64) -> impl Future<Output = bool> + Send;
}

pub(super) trait Handler: FnMut(u64) + Send + 'static {}

impl<F: FnMut(u64) + Send + 'static> Handler for F {}

/// Measures how long a send that must not wait takes. The other senders flood the mailbox if
/// `is_full`, and otherwise keep it at most half full.
pub(super) async fn try_tell<M: Mailbox>(load: Load, is_full: bool) -> RoundResult {
    let system = System::new("bench");
    // One count for each sender, and the last for the probe.
    let handled: Arc<[AtomicU64; SENDERS + 1]> = Arc::default();
    let counts = Arc::clone(&handled);
    let mailbox = M::spawn(&system, move |sender| {
        _ = counts[sender as usize].fetch_add(1, Relaxed)
    })
    .await?;

    let counts = Arc::clone(&handled);
    let target = mailbox.clone();
    let (latencies, accepted) = spawn_blocking(move || {
        let is_done = AtomicBool::new(false);
        let flood = |sender: usize| {
            let mut accepted = 0;
            while !is_done.load(Relaxed) {
                if is_full || accepted - counts[sender].load(Relaxed) < WINDOW {
                    accepted += u64::from(target.try_send(sender as u64));
                } else {
                    thread::yield_now();
                }
            }

            accepted
        };

        thread::scope(|scope| {
            let senders =
                Vec::from_iter((0..SENDERS).map(|sender| scope.spawn(move || flood(sender))));
            let mut accepted = 0;
            let latencies = probe(load, |started| {
                accepted += u64::from(target.try_send(SENDERS as u64));
                started.elapsed()
            });
            is_done.store(true, Relaxed);

            let others = senders
                .into_iter()
                .map(|sender| sender.join().unwrap_or_default());
            (latencies, accepted + others.sum::<u64>())
        })
    })
    .await?;

    // The watchdog of the round reports a message that is lost.
    let total = || handled.iter().map(|count| count.load(Relaxed)).sum::<u64>();
    while total() < accepted {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    check_eq("handled messages", total(), accepted)?;
    if !is_full {
        check_eq(
            "accepted probes",
            handled[SENDERS].load(Relaxed),
            load.count(),
        )?;
    }

    Ok(Measurement::tail_latency(latencies))
}

/// Measures the time from a send to its handler, for an actor that shares the workers with actors
/// that are never idle. The sender is a thread outside the runtime, like a device or a callback.
pub(super) async fn quiet_actor<M: Mailbox>(load: Load) -> RoundResult {
    let system = System::new("bench");
    let mut senders = tokio::task::JoinSet::new();
    for _ in 0..SATURATED_ACTORS {
        let mailbox = M::spawn(&system, |value| _ = std::hint::black_box(value)).await?;
        senders.spawn(async move { while mailbox.send(0).await {} });
    }

    let (times, handled_at) = mpsc::channel();
    let quiet = M::spawn(&system, move |_| _ = times.send(clock::now())).await?;
    let latencies = spawn_blocking(move || {
        let send = |started| Some(quiet.try_send(0).then(|| handled_at.recv())?.ok()? - started);
        probe(load, send).into_iter().collect::<Option<_>>()
    });

    let latencies = latencies.await?.ok_or("the quiet actor has stopped")?;
    match senders.try_join_next() {
        Some(_) => Err("a saturated actor has stopped".into()),
        None => Ok(Measurement::tail_latency(latencies)),
    }
}

/// Times the tells of one task, with occasional asks, after `threads` threads have sent a burst.
pub(super) async fn tell_with_asks(load: Load, threads: usize) -> RoundResult {
    let sum = System::new("bench").spawn_value(Sum(0)).await?;
    let target = sum.clone();
    let burst = move || (0..load.count() / 4).for_each(|_| _ = target.try_tell(SumMsg::Add(0)));
    spawn_blocking(move || {
        thread::scope(|scope| (0..threads).for_each(|_| _ = scope.spawn(&burst)))
    })
    .await?;

    let started = clock::now();
    for value in load.values() {
        sum.add(value).await?;
        if value % 10_000 == 0 {
            sum.get().await?;
        }
    }

    check_eq("sum", sum.get().await?, load.sum())?;
    Ok(Measurement::time(started.elapsed(), load.count()))
}

struct Sum(u64);

#[actor]
impl Sum {
    #[message]
    fn add(&mut self, value: u64) {
        self.0 += value;
    }

    #[message]
    fn get(&mut self) -> u64 {
        self.0
    }
}

/// Calls `measure` with the current time once for each message of `load`, with pauses in between.
fn probe<T>(load: Load, mut measure: impl FnMut(Instant) -> T) -> Vec<T> {
    let probe = |_| {
        #[expect(
            clippy::disallowed_methods,
            reason = "this thread is outside the runtime"
        )]
        thread::sleep(PROBE_INTERVAL);
        measure(clock::now())
    };
    load.values().map(probe).collect()
}

/// An actor with the default mailbox.
pub(super) type ActorMailbox = ActorRef<u64>;

struct Sink<F>(F);

impl<F: Handler> Actor for Sink<F> {
    type Msg = u64;

    async fn handle(&mut self, value: u64, _: &mut Context<Self>) -> ActorResult {
        self.0(value);
        Ok(())
    }
}

impl Mailbox for ActorMailbox {
    async fn spawn(system: &System, handle: impl Handler) -> Result<Self, BoxError> {
        Ok(system.spawn_value(Sink(handle)).await?)
    }

    fn try_send(&self, value: u64) -> bool {
        self.try_tell(value).is_ok()
    }

    async fn send(&self, value: u64) -> bool {
        self.tell(value).await.is_ok()
    }
}

pub(super) type Channel = tokio::sync::mpsc::Sender<u64>;

impl Mailbox for Channel {
    async fn spawn(_: &System, mut handle: impl Handler) -> Result<Self, BoxError> {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(CAPACITY);
        tokio::spawn(async move {
            while let Some(value) = receiver.recv().await {
                handle(value);
            }
        });

        Ok(sender)
    }

    fn try_send(&self, value: u64) -> bool {
        Self::try_send(self, value).is_ok()
    }

    async fn send(&self, value: u64) -> bool {
        Self::send(self, value).await.is_ok()
    }
}
