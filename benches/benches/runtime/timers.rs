//! Timer cost: setting and canceling timers, and 1,000 timers that fire at the same time.

use std::ops::Range;
use std::time::Duration;

use criterion::{Criterion, Throughput};
use futures::future::try_join_all;
use greenroom::prelude::*;
use greenroom_benches::{BenchRuntime, BoxError, Count, clock};

use crate::split_range;

/// Timers per round.
const TIMERS: u64 = 1_000;

/// Delay of the timers that are canceled before they fire.
const LONG_DELAY: Duration = Duration::from_secs(3_600);

/// The shortest delay that is not rounded up.
const SHORT_DELAY: Duration = Duration::from_millis(1);

pub(crate) fn bench(criterion: &mut Criterion) {
    let runtime = BenchRuntime::new();
    let mut group = criterion.benchmark_group("timers");
    group.throughput(Throughput::Elements(TIMERS));
    group.bench_function("set_and_cancel", |bencher| {
        bencher.iter_custom(|rounds| runtime.run(measure_set_and_cancel(rounds)));
    });

    for actors in [1, 1_000] {
        group.bench_function(format!("fire_in_{actors}"), |bencher| {
            bencher.iter_custom(|rounds| runtime.run(measure_firing(rounds, actors)));
        });
    }

    group.finish();
}

async fn measure_set_and_cancel(rounds: u64) -> Result<Duration, BoxError> {
    let system = System::new("timer-cancel");
    let actor = system.spawn("timers", TimerActor::default).await?;
    let expected = Count::from_range(0..TIMERS);
    let mut elapsed = Duration::ZERO;
    for _ in 0..rounds {
        let started = clock::now();
        let count = actor
            .ask(|reply| TimerActorMsg::SetAndCancel(0..TIMERS, reply))
            .await?;
        elapsed += clock::now().duration_since(started);
        count.verify(expected)?;
    }

    system.shutdown().await?;
    Ok(elapsed)
}

/// Measures the time until all timers have fired. The result includes `SHORT_DELAY`.
async fn measure_firing(rounds: u64, actors: u64) -> Result<Duration, BoxError> {
    let system = System::new("timer-fire");
    let spawned = (0..actors).map(|n| system.spawn(format!("timers-{n}"), TimerActor::default));

    let timer_actors = try_join_all(spawned.map(IntoFuture::into_future)).await?;
    let expected = Count::from_range(0..TIMERS);
    let mut elapsed = Duration::ZERO;
    for _ in 0..rounds {
        let started = clock::now();
        let asks = timer_actors
            .iter()
            .zip(split_range(TIMERS, actors))
            .map(|(actor, keys)| actor.ask(|reply| TimerActorMsg::SetAndWait(keys, reply)));
        let counts = try_join_all(asks.map(IntoFuture::into_future)).await?;
        elapsed += clock::now().duration_since(started);

        let count = counts.into_iter().fold(Count::default(), Count::merge);
        count.verify(expected)?;
    }

    system.shutdown().await?;
    Ok(elapsed)
}

enum TimerActorMsg {
    /// Sets a timer for each key, cancels them all, and replies with the keys that were canceled.
    SetAndCancel(Range<u64>, Reply<Count>),
    /// Sets a timer for each key and replies with the keys that fired, once all have fired.
    SetAndWait(Range<u64>, Reply<Count>),
    Tick(u64),
}

#[derive(Default)]
struct TimerActor {
    fired: Count,
    waiting: Option<(u64, Reply<Count>)>,
}

impl Actor for TimerActor {
    type Msg = TimerActorMsg;

    async fn handle(&mut self, message: TimerActorMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            TimerActorMsg::SetAndCancel(keys, reply) => {
                for key in keys.clone() {
                    ctx.set_timer(key, LONG_DELAY, TimerActorMsg::Tick(key))?;
                }

                let mut canceled = self.fired;
                for key in keys.filter(|key| ctx.cancel_timer(*key)) {
                    canceled.add(key);
                }

                reply.send(canceled);
            }
            TimerActorMsg::SetAndWait(keys, reply) => {
                self.waiting = Some((keys.end - keys.start, reply));
                for key in keys {
                    ctx.set_timer(key, SHORT_DELAY, TimerActorMsg::Tick(key))?;
                }
            }
            TimerActorMsg::Tick(key) => {
                self.fired.add(key);
                let fired_count = self.fired.messages();
                if let Some((_, reply)) = self.waiting.take_if(|(keys, _)| *keys == fired_count) {
                    reply.send(std::mem::take(&mut self.fired));
                }
            }
        }

        Ok(())
    }
}
