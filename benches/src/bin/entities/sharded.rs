//! Benchmarks of actors that are sharded across two nodes.

use std::sync::Arc;
use std::time::Duration;

use greenroom::KeyedActors;
use greenroom_benches::{BoxError, check_eq, clock};

use crate::cluster::{Cluster, CounterCalls, CounterMsg};
use crate::single_node::measure_asks;
use greenroom_benches::cases::{Summary, measure};

/// Measures asks from the first node to actors on `owner_node`, through cached references.
pub async fn hot(owner_node: usize, tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let cluster = Cluster::start(256).await?;
    let keys = cluster.keys_on(owner_node).take(tasks);
    let refs: Result<Vec<_>, _> = keys.map(|key| cluster.counters[0].get(&key)).collect();
    measure_asks(Arc::new(refs?), tasks, duration).await
}

/// Measures asks to actors on the same node, each through a new reference.
pub async fn by_key(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let cluster = Cluster::start(256).await?;
    let keys: Arc<Vec<_>> = Arc::new(cluster.keys_on(0).take(tasks).collect());
    let add = async |(counters, keys): (KeyedActors<u64, CounterMsg>, Arc<Vec<u64>>),
                     task: usize,
                     iteration: u64| {
        let value = counters.get(&keys[task])?.add(1).await?;
        check_eq("counter value", value, iteration + 1)
    };
    measure(tasks, duration, 1, (cluster.counters[0].clone(), keys), add).await
}

/// Measures asks from the first node that each activate a new actor on `owner_node`.
pub async fn cold(
    owner_node: usize,
    tasks: usize,
    duration: Duration,
) -> Result<Summary, BoxError> {
    let cluster = Cluster::start(256).await?;
    // More keys than a round can use.
    let keys: Arc<Vec<_>> = Arc::new(cluster.keys_on(owner_node).take(1_000_000).collect());
    let state = (cluster.counters[0].clone(), keys, tasks);

    let add =
        async |(counters, keys, tasks): (KeyedActors<u64, CounterMsg>, Arc<Vec<u64>>, usize),
               task: usize,
               iteration: u64| {
            let key = keys[(iteration as usize * tasks + task) % keys.len()];
            check_eq("counter value", counters.get(&key)?.add(1).await?, 1)
        };
    measure(tasks, duration, 1, state, add).await
}

/// Measures the time for one node to leave and hand off all its shards to the other.
pub async fn handoff() -> Result<Summary, BoxError> {
    let cluster = Cluster::start(2_000).await?;
    let moved = cluster.owned_shards("two") as f64;
    let started = clock::now();
    cluster.sharding[1].leave().await;

    let elapsed_secs = started.elapsed().as_secs_f64();
    check_eq(
        "shards still owned by the departed node",
        cluster.owned_shards("two") as u64,
        0,
    )?;

    Ok(Summary {
        ops_per_sec: moved / elapsed_secs,
        p50_ms: elapsed_secs * 1e3,
        p99_ms: elapsed_secs * 1e3,
    })
}
