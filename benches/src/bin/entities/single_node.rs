//! Benchmarks of keyed actors on a single node.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{KeyedActors, System};
use greenroom_benches::cases::{Summary, measure};
use greenroom_benches::{BoxError, check_eq, rss};
use tokio::time::sleep;

use crate::cluster::{Counter, CounterCalls, CounterMsg};

async fn spawn_counters(
    passivate_after: Duration,
) -> Result<KeyedActors<u64, CounterMsg>, BoxError> {
    let system = System::new("bench");
    let counters = system.keyed_actors("counters", |_: &u64| Counter::default());
    Ok(counters
        .max_active(1_000_000)
        .passivate_after(passivate_after)
        .await?)
}

/// Measures asks through cached actor references.
pub async fn hot(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let counters = spawn_counters(Duration::from_secs(60)).await?;
    let refs: Result<Vec<_>, _> = (0..tasks as u64).map(|key| counters.get(&key)).collect();
    measure_asks(Arc::new(refs?), tasks, duration).await
}

/// Measures asks in which each task increments its own counter and verifies the reply.
pub async fn measure_asks(
    refs: Arc<Vec<ActorRef<CounterMsg>>>,
    tasks: usize,
    duration: Duration,
) -> Result<Summary, BoxError> {
    let add = async |refs: Arc<Vec<ActorRef<CounterMsg>>>, task: usize, iteration| {
        check_eq("counter value", refs[task].add(1).await?, iteration + 1)
    };
    measure(tasks, duration, 1, refs, add).await
}

/// Measures asks that each activate a new actor.
pub async fn cold(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let add = async |counters: KeyedActors<u64, CounterMsg>, task: usize, iteration: u64| {
        let key = iteration << 16 | task as u64;
        check_eq("counter value", counters.get(&key)?.add(1).await?, 1)
    };

    measure(
        tasks,
        duration,
        1,
        spawn_counters(Duration::from_secs(60)).await?,
        add,
    )
    .await
}

/// Returns the bytes per active actor and per passivated actor that is still referenced.
pub async fn memory() -> Result<(u64, u64), BoxError> {
    const COUNT: u64 = 200_000;

    let counters = spawn_counters(Duration::from_millis(400)).await?;
    let before = rss::bytes()?;

    let mut refs = Vec::with_capacity(COUNT as usize);
    for key in 0..COUNT {
        let counter = counters.get(&key)?;
        check_eq("counter value", counter.add(1).await?, 1)?;
        refs.push(counter);
    }

    let active = (rss::bytes()? - before) / COUNT;
    while counters.active_count() > 0 {
        sleep(Duration::from_millis(10)).await;
    }

    // Passivation returns only part of the memory to the OS, so measure new actors that were
    // never activated.
    let before = rss::bytes()?;
    for key in COUNT..2 * COUNT {
        refs.push(counters.get(&key)?);
    }

    Ok((active, (rss::bytes()? - before) / COUNT))
}
