//! Restart latency: the time from a failure to the first reply of the new instance.

use std::time::Duration;

use criterion::{Criterion, Throughput};
use greenroom::prelude::*;
use greenroom::supervision::{Backoff, Jitter, Strategy};
use greenroom_benches::{BenchRuntime, BoxError, check_eq, clock};

/// Number of children in the one-for-all benchmark.
const SIBLINGS: u64 = 10;

pub(crate) fn bench(criterion: &mut Criterion) {
    let runtime = BenchRuntime::new();
    let mut group = criterion.benchmark_group("restart");
    group.throughput(Throughput::Elements(1));

    group.bench_function("one_for_one", |bencher| {
        bencher.iter_custom(|failures| {
            runtime.run(measure_restarts(Strategy::one_for_one(), 1, failures))
        });
    });
    group.throughput(Throughput::Elements(SIBLINGS));

    group.bench_function("one_for_all_of_10", |bencher| {
        bencher.iter_custom(|failures| {
            runtime.run(measure_restarts(
                Strategy::one_for_all(),
                SIBLINGS,
                failures,
            ))
        });
    });

    group.finish();
}

/// Fails the first child `failures` times and checks each time that all children restarted.
async fn measure_restarts(
    strategy: Strategy,
    children: u64,
    failures: u64,
) -> Result<Duration, BoxError> {
    // No backoff and no restart limit, so that only the restart itself is measured.
    let strategy = strategy
        .intensity(u32::MAX, Duration::from_secs(1))
        .backoff(Backoff::constant(Duration::ZERO).jitter(Jitter::None));
    let system = System::builder("restart").supervision(strategy).build();
    let mut actors = Vec::new();

    for number in 0..children {
        let mut instance = 0;
        let factory = move || {
            instance += 1;
            Failing { instance }
        };
        actors.push(system.spawn(format!("fragile-{number}"), factory).await?);
    }

    let first = actors.first().ok_or("expected at least one child")?;
    let started = clock::now();

    for failure in 1..=failures {
        first.tell(FailingMsg::Fail).await?;
        for actor in &actors {
            let instance = actor.ask(FailingMsg::Instance).await?;
            check_eq("instance number", instance, failure + 1)?;
        }
    }

    let elapsed = clock::now().duration_since(started);
    system.shutdown().await?;
    Ok(elapsed)
}

struct Failing {
    instance: u64,
}

enum FailingMsg {
    Fail,
    Instance(Reply<u64>),
}

impl Actor for Failing {
    type Msg = FailingMsg;

    async fn handle(&mut self, message: FailingMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            FailingMsg::Fail => Err(Failure::message("injected failure")),
            FailingMsg::Instance(reply) => {
                reply.send(self.instance);
                Ok(())
            }
        }
    }
}
