//! Raft leader election across five processes that replicate one log. The program kills, pauses
//! and isolates the leader, and measures how long failover takes.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example leader_failover
//! ```
//!
//! Every node increments a replicated counter, waiting 5 ms between increments. The program checks
//! that no acknowledged increment is lost, and prints:
//!
//! ```text
//! node-2 is the leader
//! node-2 was killed: node-5 elected after 0.77 s
//! node-5 was paused: node-1 elected after 0.91 s
//! node-1 was isolated: node-3 elected after 0.68 s
//! node-3 paused while holding a fencing token: node-4 elected after 0.83 s
//! node-3 resumed, and its request was rejected:
//!   stale fencing token: epoch 9 was superseded by epoch 10
//! the counter is 412; no acknowledged increment was lost
//! ```

mod node;

use std::error::Error;
use std::time::Duration;

use greenroom::FenceGuard;
use greenroom_launcher::{NodeSpec, ProcessCluster};
use node::NodeStatus;
use tokio::time::{Instant, timeout};

const NODES: usize = 5;

/// The time limit for each step, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A way in which the leader fails.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Kill,
    Pause,
    Isolate,
}

impl Fault {
    async fn inject(
        self,
        cluster: &mut ProcessCluster<NodeStatus>,
        node: usize,
    ) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Kill => cluster.kill(node).await?,
            Self::Pause => cluster.set_paused(node, true)?,
            Self::Isolate => cluster.set_isolated(node, true),
        }
        Ok(())
    }

    async fn clear(
        self,
        cluster: &mut ProcessCluster<NodeStatus>,
        node: usize,
    ) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Kill => cluster.start_node(node).await?,
            Self::Pause => cluster.set_paused(node, false)?,
            Self::Isolate => cluster.set_isolated(node, false),
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return node::run(&spec).await;
    }

    let mut cluster = ProcessCluster::start(NODES).await?;
    check(&mut cluster).await
}

/// Returns the epoch and index of the current leader. A paused node may still claim leadership, so
/// the claim with the highest epoch wins.
fn leader(cluster: &ProcessCluster<NodeStatus>) -> Option<(u64, usize)> {
    let claims = (0..NODES).filter_map(|node| {
        let token = cluster.status(node)?.fencing_token.as_ref()?;
        Some((token.epoch().number(), node))
    });
    claims.max()
}

fn max_count(cluster: &ProcessCluster<NodeStatus>) -> u64 {
    (0..NODES)
        .filter_map(|node| cluster.status(node))
        .map(|status| status.count)
        .max()
        .unwrap_or_default()
}

async fn check(cluster: &mut ProcessCluster<NodeStatus>) -> Result<(), Box<dyn Error>> {
    let (_, first_leader) = cluster.wait_until(WAIT_TIMEOUT, leader).await?;
    println!("node-{} is the leader", first_leader + 1);

    let acknowledged = inject_faults(cluster).await?;
    check_fencing(cluster).await?;
    check_counter(cluster, acknowledged).await
}

/// Kills, pauses and isolates the leader in turn. Returns the number of acknowledged increments
/// that the killed process had reported.
async fn inject_faults(cluster: &mut ProcessCluster<NodeStatus>) -> Result<u64, Box<dyn Error>> {
    let mut acknowledged = 0;
    for (fault, verb) in [
        (Fault::Kill, "killed"),
        (Fault::Pause, "paused"),
        (Fault::Isolate, "isolated"),
    ] {
        let (epoch, old_leader) = wait_for_progress(cluster).await?;

        // A kill resets the node's counter, so add its last reported value to the total now.
        if fault == Fault::Kill
            && let Some(status) = cluster.status(old_leader)
        {
            acknowledged += status.acknowledged;
        }

        fault.inject(cluster, old_leader).await?;
        let (new_leader, elapsed) = wait_for_new_leader(cluster, epoch).await?;
        println!(
            "node-{} was {verb}: node-{} elected after {elapsed:.2} s",
            old_leader + 1,
            new_leader + 1
        );

        fault.clear(cluster, old_leader).await?;
    }

    Ok(acknowledged)
}

/// Checks that the fencing token of a paused leader is rejected once there is a new leader.
async fn check_fencing(cluster: &mut ProcessCluster<NodeStatus>) -> Result<(), Box<dyn Error>> {
    let (epoch, stale_leader) = wait_for_progress(cluster).await?;
    cluster.send_line(stale_leader, "pause").await?;
    let (new_leader, elapsed) = wait_for_new_leader(cluster, epoch).await?;
    println!(
        "node-{} paused while holding a fencing token: node-{} elected after {elapsed:.2} s",
        stale_leader + 1,
        new_leader + 1
    );

    // This process acts as the fenced resource: it tracks the highest epoch that it has seen.
    let token_of =
        |cluster: &ProcessCluster<NodeStatus>, node| cluster.status(node)?.fencing_token.clone();
    let new_token = token_of(cluster, new_leader).ok_or("the new leader has stepped down")?;
    let mut guard = FenceGuard::new(*new_token.epoch().scope(), 0);
    guard.admit(new_token)?;

    cluster.set_paused(stale_leader, false)?;
    let report = async { while cluster.recv_status(WAIT_TIMEOUT).await != Some(stale_leader) {} };
    timeout(WAIT_TIMEOUT, report)
        .await
        .map_err(|_| format!("node-{} did not report after resuming", stale_leader + 1))?;

    let not_rejected = "expected the stale leader's fencing token to be rejected";
    let stale_token = token_of(cluster, stale_leader).ok_or(not_rejected)?;
    let Err(error) = guard.admit(stale_token) else {
        return Err(not_rejected.into());
    };
    println!(
        "node-{} resumed, and its request was rejected:\n  {error}",
        stale_leader + 1
    );

    Ok(())
}

/// Checks that the counter includes the increments that the running processes report as
/// acknowledged, and the `acknowledged` ones of earlier processes.
async fn check_counter(
    cluster: &mut ProcessCluster<NodeStatus>,
    mut acknowledged: u64,
) -> Result<(), Box<dyn Error>> {
    // Stop the load first, because further increments would mask lost ones.
    for node in 0..NODES {
        cluster.send_line(node, "stop counting").await?;
    }

    let all_done = |nodes: &ProcessCluster<NodeStatus>| {
        let is_done = |node| nodes.status(node).is_some_and(|status| status.is_done);
        (0..NODES).all(is_done).then_some(())
    };
    cluster.wait_until(WAIT_TIMEOUT, all_done).await?;

    let statuses = (0..NODES).filter_map(|node| cluster.status(node));
    acknowledged += statuses.map(|status| status.acknowledged).sum::<u64>();

    let total = max_count(cluster);
    if total < acknowledged {
        return Err(format!("lost {} of {acknowledged} increments", acknowledged - total).into());
    }

    println!("the counter is {total}; no acknowledged increment was lost");
    Ok(())
}

/// Waits for 100 more increments, and returns the epoch and index of the leader.
async fn wait_for_progress(
    cluster: &mut ProcessCluster<NodeStatus>,
) -> Result<(u64, usize), Box<dyn Error>> {
    let goal = max_count(cluster) + 100;
    let has_progressed =
        |nodes: &ProcessCluster<NodeStatus>| leader(nodes).filter(|_| max_count(nodes) > goal);
    cluster.wait_until(WAIT_TIMEOUT, has_progressed).await
}

/// Waits for a leader after `epoch`, and returns its index and the elapsed time in seconds.
async fn wait_for_new_leader(
    cluster: &mut ProcessCluster<NodeStatus>,
    epoch: u64,
) -> Result<(usize, f64), Box<dyn Error>> {
    let start = Instant::now();
    let newer_leader = |nodes: &ProcessCluster<NodeStatus>| {
        leader(nodes).filter(|(new_epoch, _)| *new_epoch > epoch)
    };
    let (_, index) = cluster.wait_until(WAIT_TIMEOUT, newer_leader).await?;
    Ok((index, start.elapsed().as_secs_f64()))
}
