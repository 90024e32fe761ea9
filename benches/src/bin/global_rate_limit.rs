//! Compares the cost of a pipeline call with a cluster-wide rate limit and with a local one.
//!
//! This crate's `README.md` has the method.

use std::convert::Infallible;
use std::hint::black_box;
use std::thread;
use std::time::Duration;

use clap::Parser;
use greenroom::System;
use greenroom::inspect::Statistics;
use greenroom::membership::Membership;
use greenroom::rate_limit::{GlobalRateLimitConfig, GlobalRateLimiter};
use greenroom::remote::Node;
use greenroom::resilience::{Pipeline, RateLimiterConfig};
use greenroom_benches::{BenchRuntime, BoxError, clock};
use tokio::time::{sleep, timeout};

const NODES: u64 = 5;

/// A limit that the benchmark cannot reach, in calls per second.
const LIMIT: u32 = 1_000_000_000;

#[derive(Parser)]
struct Args {
    /// The rounds per case. Each measures both limiters.
    #[arg(long, default_value_t = 11, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The calls per thread and round.
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    calls: u32,
}

/// Starts five nodes that are connected over TCP. Returns the limiter of one that is not the
/// coordinator, once it reaches all others.
async fn start_cluster() -> Result<(Vec<System>, GlobalRateLimiter), BoxError> {
    let (mut systems, mut seeds, mut limiters) = (Vec::new(), Vec::new(), Vec::new());
    for index in 1..=NODES {
        let name = format!("node-{index}");
        let system = System::new(name.clone());
        let node = Node::builder(name, "127.0.0.1:0").start(&system).await?;
        seeds.push(node.address().to_string());
        let membership = Membership::builder(&node).seeds(&seeds);
        let membership = membership.start(&system).await?;
        let config = GlobalRateLimitConfig::per_second(LIMIT);
        limiters.push(GlobalRateLimiter::start(&membership, "bench", config).await?);
        systems.push(system);
    }
    let limiter = limiters.pop().ok_or("no node was started")?;
    let is_connected = async || {
        let mut samples = limiter.samples().await.into_iter().flatten();
        samples.any(|sample| sample.name.ends_with("reachable_nodes") && sample.value == NODES)
    };
    let connected = async {
        while !is_connected().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(60), connected).await?;
    Ok((systems, limiter))
}

/// Returns the elapsed nanoseconds per call, if all calls are admitted.
fn measure(pipeline: &Pipeline, threads: u32, calls: u32) -> Result<f64, BoxError> {
    let caller = || -> Result<(), BoxError> {
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        runtime.block_on(async {
            for value in 0..calls {
                let call = pipeline.call(|| async move { Ok::<_, Infallible>(black_box(value)) });
                black_box(call.await?);
            }
            Ok(())
        })
    };
    let started_at = clock::now();
    thread::scope(|scope| {
        let callers: Vec<_> = (0..threads).map(|_| scope.spawn(caller)).collect();
        let mut callers = callers.into_iter();
        callers.try_for_each(|caller| caller.join().expect("a caller does not panic"))
    })?;
    Ok(started_at.elapsed().as_secs_f64() * 1e9 / f64::from(threads) / f64::from(calls))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() -> Result<(), BoxError> {
    let Args { rounds, calls } = Args::parse();
    let runtime = BenchRuntime::new();
    let (_systems, limiter) = runtime.run(start_cluster());
    let local = Pipeline::builder("local").rate_limit(RateLimiterConfig::per_second(LIMIT));
    let global = Pipeline::builder("global").leased_rate_limit(limiter.local());
    let pipelines = [local.build()?, global.build()?];
    println!("| threads | local | cluster-wide | ratio |\n| --: | --: | --: | --: |");
    for threads in [1, 2] {
        let mut times = [Vec::new(), Vec::new()];
        for round in 0..rounds as usize {
            for index in [round % 2, 1 - round % 2] {
                times[index].push(measure(&pipelines[index], threads, calls)?);
            }
        }
        let [local, global] = times.map(median);
        let ratio = global / local;
        println!("| {threads} | {local:.1} ns | {global:.1} ns | {ratio:.2} |");
    }
    Ok(())
}
