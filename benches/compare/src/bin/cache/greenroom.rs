//! Hits of a `DistributedCache` on keys that another process owns.

use std::env;
use std::io::stdin;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::greenroom::System;
use ::greenroom::cache::{CacheConfig, DistributedCache};
use ::greenroom::inspect::Statistics;
use ::greenroom::membership::Membership;
use ::greenroom::remote::Node;
use greenroom_benches::cases::{Summary, measure};
use greenroom_benches::{BoxError, check_eq};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::{KEY_COUNT, Rows, Server};

/// The environment variable that makes this program the server, and holds the client's address.
pub(crate) const SEED_VAR: &str = "GREENROOM_BENCH_CACHE_SEED";

type Cache = DistributedCache<String, String>;

async fn start(name: &str, seed: Option<String>) -> Result<(System, Node, Cache), BoxError> {
    let system = System::new(name);
    let node = Node::builder(name, "127.0.0.1:0").start(&system).await?;
    let membership = Membership::builder(&node)
        .seeds(seed)
        .start(&system)
        .await?;
    // With a replica on the client, its hits would be local.
    let config = CacheConfig {
        replication_factor: 1,
        ttl: Duration::from_secs(3_600),
        ..CacheConfig::default()
    };
    // Each load returns a different value, so a miss fails the check of the results.
    let loads = AtomicU64::new(0);
    let loader = move |key: String| {
        let load = loads.fetch_add(1, Ordering::Relaxed);
        async move { Ok(Rows::value(&format!("{key} {load}"))) }
    };
    let cache = Cache::start(&membership, "products", config, loader).await?;
    Ok((system, node, cache))
}

/// Runs the server until the parent process closes stdin.
pub(crate) async fn serve(seed: String) -> Result<(), BoxError> {
    let _running = start("server", Some(seed)).await?;
    spawn_blocking(|| stdin().read_line(&mut String::new())).await??;
    Ok(())
}

pub(crate) async fn hits(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let (system, node, cache) = start("client", None).await?;
    let mut command = Command::new(env::current_exe()?);
    command.env(SEED_VAR, node.address().to_string());
    let _server = Server(command.stdin(Stdio::piped()).spawn()?);
    let joined = timeout(Duration::from_secs(60), async {
        while cache.hosts().len() < 2 {
            sleep(Duration::from_millis(10)).await;
        }
    });
    joined.await.map_err(|_| "the server did not join")?;

    let mut rows = Vec::new();
    let remote_keys = Rows::keys().filter(|key| cache.owners(key) == ["server"]);
    for key in remote_keys.take(KEY_COUNT) {
        let value = cache.get(&key).await?;
        rows.push((key, value));
    }
    let state = Arc::new((Rows(rows), cache.clone()));
    let summary = measure(
        tasks,
        duration,
        1,
        state,
        |state, task, iteration| async move {
            let (rows, cache) = &*state;
            let get = |key| async move { Ok(cache.get(key).await?) };
            rows.read(task, iteration, get).await
        },
    );
    let summary = summary.await?;

    let samples = cache.samples().await.ok_or("the cache has stopped")?;
    for name in ["greenroom_cache_hits_total", "greenroom_cache_loads_total"] {
        let on_client = samples.iter().find(|sample| sample.name == name);
        check_eq(name, on_client.ok_or("a metric is missing")?.value, 0)?;
    }
    system.shutdown().await?;
    Ok(summary)
}
