//! Gossip membership and failure detection across five processes.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example gossip_cluster
//! ```
//!
//! The program kills, isolates and pauses nodes, checks that the views of the others converge in
//! time, and prints:
//!
//! ```text
//!   0.29 s  all 5 members have joined
//!   0.40 s  the metadata update of node-2 reached all members
//!   1.95 s  node-3 was killed and declared down
//!   3.30 s  node-4 was isolated and declared down
//!   4.28 s  the partition healed, and node-4 rejoined with a new generation
//!   6.02 s  node-4 was paused and declared down
//!   7.11 s  node-4 resumed and rejoined with a new generation
//! ```

mod node;
mod views;

use std::error::Error;
use std::time::Duration;

use clap::Parser;
use greenroom_launcher::{NodeSpec, ProcessCluster};
use node::Members;
use tokio::time::Instant;
use views::{all_received, generation, views_agree};

#[derive(Parser)]
struct Args {
    /// Number of nodes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(5..=9))]
    nodes: u8,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return node::run(&spec).await;
    }

    let args = Args::parse();
    let mut cluster = ProcessCluster::start(args.nodes.into()).await?;
    check(&mut cluster).await
}

/// The time limit for each step, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

async fn check(cluster: &mut ProcessCluster<Members>) -> Result<(), Box<dyn Error>> {
    let start = Instant::now();
    let log = |message: &str| println!("{:6.2} s  {message}", start.elapsed().as_secs_f64());

    let all: Vec<_> = (0..cluster.nodes().len()).collect();
    let all_except = |excluded: &[usize]| -> Vec<_> {
        all.iter()
            .copied()
            .filter(|node| !excluded.contains(node))
            .collect()
    };
    let survivors = all_except(&[2]);
    let connected = all_except(&[2, 3]);

    wait_until(cluster, |nodes| views_agree(nodes, &all)).await?;
    log(&format!("all {} members have joined", all.len()));

    cluster.send_line(1, "hello").await?;
    wait_until(cluster, |nodes| all_received(nodes, &all, 1, "hello")).await?;
    log("the metadata update of node-2 reached all members");

    cluster.kill(2).await?;
    wait_until(cluster, |nodes| views_agree(nodes, &survivors)).await?;
    log("node-3 was killed and declared down");

    let old_generation = generation(cluster, 0, 3);
    cluster.set_isolated(3, true);
    wait_until(cluster, |nodes| views_agree(nodes, &connected)).await?;
    log("node-4 was isolated and declared down");

    cluster.set_isolated(3, false);
    wait_until(cluster, |nodes| {
        views_agree(nodes, &survivors) && generation(nodes, 0, 3) > old_generation
    })
    .await?;
    log("the partition healed, and node-4 rejoined with a new generation");

    let old_generation = generation(cluster, 0, 3);
    cluster.set_paused(3, true)?;
    wait_until(cluster, |nodes| views_agree(nodes, &connected)).await?;
    log("node-4 was paused and declared down");

    cluster.set_paused(3, false)?;
    wait_until(cluster, |nodes| {
        views_agree(nodes, &survivors) && generation(nodes, 0, 3) > old_generation
    })
    .await?;
    log("node-4 resumed and rejoined with a new generation");

    Ok(())
}

/// Receives the reports of the nodes until `condition` holds.
async fn wait_until(
    cluster: &mut ProcessCluster<Members>,
    condition: impl Fn(&ProcessCluster<Members>) -> bool,
) -> Result<(), Box<dyn Error>> {
    cluster
        .wait_until(WAIT_TIMEOUT, |nodes| condition(nodes).then_some(()))
        .await
}
