//! Spawn cost: the time to an actor's first reply, and the time from spawn to termination.

use std::time::Duration;

use criterion::{Criterion, Throughput};
use greenroom::prelude::*;
use greenroom_benches::{BenchRuntime, BoxError, Count, Counter, CounterMsg, check_eq, clock};

pub(crate) fn bench(criterion: &mut Criterion) {
    let runtime = BenchRuntime::new();
    let mut group = criterion.benchmark_group("spawn");
    group.throughput(Throughput::Elements(1));
    group.bench_function("spawn_and_ask", |bencher| {
        bencher.iter_custom(|actors| runtime.run(measure_spawn(actors)));
    });
    group.bench_function("spawn_and_stop", |bencher| {
        bencher.iter_custom(|actors| runtime.run(measure_spawn_and_stop(actors)));
    });

    group.finish();
}

/// Spawns named, supervised actors and asks each once. The actors keep running.
async fn measure_spawn(actors: u64) -> Result<Duration, BoxError> {
    let system = System::new("spawn");
    let mut count = Count::default();
    let started = clock::now();

    for number in 0..actors {
        count = count.merge(spawn_and_ask(&system, number).await?.1);
    }

    let elapsed = clock::now().duration_since(started);
    count.verify(Count::from_range(0..actors))?;
    system.shutdown().await?;
    Ok(elapsed)
}

/// Spawns, asks and stops actors one at a time, waiting for each to terminate.
async fn measure_spawn_and_stop(actors: u64) -> Result<Duration, BoxError> {
    let system = System::new("spawn-and-stop");
    let mut count = Count::default();
    let mut stopped = 0;
    let started = clock::now();

    for number in 0..actors {
        let (actor, first) = spawn_and_ask(&system, number).await?;
        count = count.merge(first);
        actor.stop();
        stopped += u64::from(matches!(actor.terminated().await, StopReason::Stopped));
    }

    let elapsed = clock::now().duration_since(started);
    count.verify(Count::from_range(0..actors))?;
    check_eq("stopped actors", stopped, actors)?;
    system.shutdown().await?;

    Ok(elapsed)
}

async fn spawn_and_ask(
    system: &System,
    number: u64,
) -> Result<(ActorRef<CounterMsg>, Count), BoxError> {
    let factory = move || Counter::with_count(Count::from_range(number..number + 1));
    let actor = system.spawn(format!("actor-{number}"), factory).await?;
    let count = actor.ask(CounterMsg::Take).await?;
    Ok((actor, count))
}
