//! One rate limit for five processes, as a policy of a pipeline.
//!
//! The nodes are offered twice the limit, and one of them receives 80 % of the calls. Then the
//! coordinator is isolated.
//!
//! Run it with `cargo run -p greenroom-examples --example global_rate_limit`.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use greenroom::rate_limit::GlobalRateLimitConfig;
use greenroom::resilience::Pipeline;
use greenroom_launcher::{NodeSpec, ProcessCluster, serve_requests, start_node};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const NODES: usize = 5;

/// The calls per second that all nodes together may make.
const LIMIT: u32 = 500;
const BURST: u32 = LIMIT / 2;

/// The calls per second that each node contributes to the limit.
const SHARE: f64 = LIMIT as f64 / NODES as f64;

/// The time for the nodes to use up the burst and adapt to a new load.
const SETTLING_TIME: Duration = Duration::from_millis(800);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    if let Some(spec) = NodeSpec::from_env() {
        return run_node(&spec).await;
    }

    let mut cluster = ProcessCluster::start(NODES).await?;
    println!("the limit is {LIMIT} calls per second, or {SHARE} per node");

    let load = [50, 0, 50, 100, 800];
    measure(&mut cluster, "skewed load", load, Duration::from_secs(3)).await?;

    // The isolated node keeps its share, and the other four choose a new coordinator.
    cluster.set_isolated(0, true);
    sleep(SETTLING_TIME).await; // With the next wait, this outlasts the failover.

    let title = "the coordinator node-1 is isolated";
    let load = [200, 0, 0, 0, 800];
    measure(&mut cluster, title, load, Duration::from_millis(1_500)).await?;
    println!("the busy node used the shares of the others, and the limit held");

    for node in 0..NODES {
        cluster.kill(node).await?;
    }

    Ok(())
}

/// A node's admitted calls since it started its limiter.
#[derive(Serialize, Deserialize)]
struct Report {
    admitted: u32,
    uptime: Duration,
}

/// Runs a node. Each request of the parent process sets the calls per second that it attempts.
async fn run_node(spec: &NodeSpec) -> Result<()> {
    let cluster = start_node(spec).await?;

    // With `min_nodes`, no partition or restart can raise the rate above the limit.
    let config = GlobalRateLimitConfig::per_second(LIMIT)
        .burst(BURST)
        .min_nodes(NODES as u32);
    let started_at = Instant::now();
    let limiter = cluster.rate_limiter("payments", config).await?;

    let pipeline = Pipeline::builder("payments")
        .leased_rate_limit(limiter.local())
        .build()?;

    let load = Arc::new(AtomicU32::new(0));
    let admitted = Arc::new(AtomicU32::new(0));
    tokio::spawn(make_calls(
        pipeline,
        Arc::clone(&load),
        Arc::clone(&admitted),
    ));

    serve_requests(async |calls_per_second: u32| {
        load.store(calls_per_second, Relaxed);
        Ok(Report {
            admitted: admitted.load(Relaxed),
            uptime: started_at.elapsed(),
        })
    })
    .await
}

/// Attempts `load` calls per second, and counts those that the pipeline admits.
async fn make_calls(pipeline: Pipeline, load: Arc<AtomicU32>, admitted: Arc<AtomicU32>) {
    const TICKS_PER_SECOND: u32 = 50;

    let mut ticks = tokio::time::interval(Duration::from_secs(1) / TICKS_PER_SECOND);
    loop {
        ticks.tick().await;

        let calls = load.load(Relaxed) / TICKS_PER_SECOND;
        for _ in 0..calls {
            let result = pipeline.call(|| async { Ok::<_, io::Error>(()) }).await;
            if result.is_ok() {
                admitted.fetch_add(1, Relaxed);
            }
        }
    }
}

/// Sets the calls per second that each node attempts, and returns the reports of the nodes.
async fn set_load(cluster: &mut ProcessCluster<Report>, load: [u32; NODES]) -> Result<Vec<Report>> {
    for (node, calls_per_second) in load.iter().enumerate() {
        cluster.send_request(node, calls_per_second).await?;
    }

    let mut reports = Vec::new();
    for node in 0..NODES {
        reports.push(cluster.response(node).await?);
    }

    Ok(reports)
}

/// Offers each node its `load` in calls per second, and prints what they admit in `duration`.
///
/// The rate of a short interval depends on how many batches it includes, and on the CPU time that
/// the processes get, so it is printed but not checked. The checks are that the limit holds since
/// the start, and that the busiest node eventually gets twice its share.
async fn measure(
    cluster: &mut ProcessCluster<Report>,
    title: &str,
    load: [u32; NODES],
    duration: Duration,
) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(60);
    set_load(cluster, load).await?;
    sleep(SETTLING_TIME).await;

    while Instant::now() < deadline {
        let before = set_load(cluster, load).await?;
        sleep(duration).await;
        let after = set_load(cluster, load).await?;

        let mut rates = Vec::new();
        for (before, after) in before.iter().zip(&after) {
            let calls = after.admitted - before.admitted;
            let elapsed = after.uptime - before.uptime;
            rates.push(f64::from(calls) / elapsed.as_secs_f64());
        }

        let total: f64 = rates.iter().sum();
        let percent = 100.0 * total / f64::from(LIMIT);
        println!("{title}: offered {load:?}, admitted {rates:.0?}: {percent:.1} % of the limit");

        // A node can use permits that the others replenished after they reported, so the bound
        // needs a later report.
        let later = set_load(cluster, load).await?;
        let uptime: Duration = later.iter().map(|report| report.uptime).sum();
        let initial_batches = BURST / 2 + NODES as u32;
        let bound = uptime.as_secs_f64() * SHARE + f64::from(initial_batches);

        let admitted: u32 = after.iter().map(|report| report.admitted).sum();
        if f64::from(admitted) > bound {
            return Err(format!("{admitted} calls were admitted, more than {bound:.0}").into());
        }

        if rates.iter().any(|rate| *rate > 2.0 * SHARE) {
            return Ok(());
        }
    }

    Err(format!("{title}: the busy node did not get the shares of the others").into())
}
