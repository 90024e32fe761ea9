//! Five processes that keep one log, and elect who leads it. Kill the leader, pause it, cut it off,
//! and see how long it takes until another one leads.
//!
//! ```sh
//! cargo run --release --example leader_failover
//! ```
//!
//! All nodes count in the log, 5 ms after each other count. `--headless` plays through what can
//! happen to a leader, checks that no count is lost, and prints:
//!
//! ```text
//! node-2 leads
//! node-2 was killed: node-5 leads after 0.77 s
//! node-5 was paused: node-1 leads after 0.91 s
//! node-1 was cut off: node-3 leads after 0.68 s
//! node-3 stood still just before it did something: node-4 leads after 0.83 s
//! node-3 wakes up, and does it: refused, since epoch 9 is over: 10 has begun
//! 412 were counted, and no count is lost
//! ```

mod node;

use std::cell::Cell;
use std::error::Error;
use std::time::Duration;

use clap::Parser;
use greenroom_protocols::FenceGuard;
use greenroom_support::processes::{NodeHandle, NodeSpec, ProcessCluster, View};
use node::NodeStatus;
use ratatui::widgets::Cell as Text;
use tokio::time::{Instant, timeout};

#[derive(Parser)]
struct Args {
    /// Checks what it claims, without a screen.
    #[arg(long)]
    headless: bool,
}

const NODES: usize = 5;

/// Longer than any of this takes, also on a machine that does something else.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(node_args) = NodeSpec::from_env() {
        return node::run(&node_args).await;
    }
    let args = Args::parse();
    let mut cluster = ProcessCluster::start(NODES).await?;
    match args.headless {
        true => check(&mut cluster).await,
        false => run_tui(&mut cluster).await,
    }
}

/// Who leads, and since which epoch. Who stands still may believe so too, but not of the last one.
fn leader(cluster: &ProcessCluster<NodeStatus>) -> Option<(u64, usize)> {
    let claims = (0..NODES).filter_map(|node| {
        let token = cluster.status(node)?.fencing_token.as_ref()?;
        Some((token.epoch().number(), node))
    });
    claims.max()
}

fn max_count(cluster: &ProcessCluster<NodeStatus>) -> u64 {
    let statuses = (0..NODES).filter_map(|node| cluster.status(node));
    statuses
        .map(|status| status.count)
        .max()
        .unwrap_or_default()
}

async fn check(cluster: &mut ProcessCluster<NodeStatus>) -> Result<(), Box<dyn Error>> {
    let (mut epoch, mut leader_index) = cluster.wait_until(WAIT_TIMEOUT, leader).await?;
    println!("node-{} leads", leader_index + 1);
    let mut acknowledged = 0;
    for (key, fault) in [('k', "killed"), ('p', "paused"), ('c', "cut off")] {
        wait_for_progress(cluster).await?;
        // In a life that ends now.
        acknowledged += cluster
            .status(leader_index)
            .filter(|_| key == 'k')
            .map_or(0, |status| status.acknowledged);
        cluster.toggle_fault(leader_index, key).await?;
        let old_leader = leader_index;
        let elapsed = wait_for_new_leader(cluster, &mut epoch, &mut leader_index).await?;
        println!(
            "node-{} was {fault}: node-{} leads after {elapsed:.2} s",
            old_leader + 1,
            leader_index + 1
        );
        cluster.toggle_fault(old_leader, key).await?;
    }

    wait_for_progress(cluster).await?;

    // What a leader wants done is done here, by who knows the highest epoch.
    let stale_leader = leader_index;
    cluster.send_line(stale_leader, "stand still").await?;
    let elapsed = wait_for_new_leader(cluster, &mut epoch, &mut leader_index).await?;
    println!(
        "node-{} stood still just before it did something: node-{} leads after {elapsed:.2} s",
        stale_leader + 1,
        leader_index + 1
    );
    let token_of =
        |cluster: &ProcessCluster<NodeStatus>, node| cluster.status(node)?.fencing_token.clone();
    let new_token = token_of(cluster, leader_index).ok_or("it leads no more")?;
    let mut guard = FenceGuard::new(*new_token.epoch().scope(), 0);
    guard.admit(new_token)?;
    cluster.set_paused(stale_leader, false)?;
    let resume = async { while cluster.recv_status(WAIT_TIMEOUT).await != Some(stale_leader) {} };
    let resumed = timeout(WAIT_TIMEOUT, resume).await;
    resumed.map_err(|_| format!("node-{} says nothing any more", stale_leader + 1))?;
    let admission = token_of(cluster, stale_leader).map(|token| guard.admit(token));
    let error = admission
        .and_then(Result::err)
        .ok_or("it did something, and led no more")?;
    println!(
        "node-{} wakes up, and does it: refused, since {error}",
        stale_leader + 1
    );

    // Somebody else's counts would take the place of those that are lost.
    for node in 0..NODES {
        cluster.send_line(node, "stop counting").await?;
    }
    let all_done = |nodes: &ProcessCluster<NodeStatus>| {
        let mut statuses = (0..NODES).map(|node| nodes.status(node));
        statuses
            .all(|entry| entry.is_some_and(|node_status| node_status.is_done))
            .then_some(())
    };
    cluster.wait_until(WAIT_TIMEOUT, all_done).await?;
    let statuses = (0..NODES).filter_map(|node| cluster.status(node));
    acknowledged += statuses.map(|status| status.acknowledged).sum::<u64>();
    let total = max_count(cluster);
    if total < acknowledged {
        return Err(format!("of {acknowledged} counts {} are lost", acknowledged - total).into());
    }
    println!("{total} were counted, and no count is lost");
    Ok(())
}

async fn wait_for_progress(cluster: &mut ProcessCluster<NodeStatus>) -> Result<(), Box<dyn Error>> {
    let before = max_count(cluster);
    let has_progressed =
        |nodes: &ProcessCluster<NodeStatus>| (max_count(nodes) > before + 100).then_some(());
    cluster.wait_until(WAIT_TIMEOUT, has_progressed).await
}

/// Waits until somebody else leads, and tells after how many seconds.
async fn wait_for_new_leader(
    cluster: &mut ProcessCluster<NodeStatus>,
    epoch: &mut u64,
    leader_index: &mut usize,
) -> Result<f64, Box<dyn Error>> {
    let start = Instant::now();
    let newer_leader = |nodes: &ProcessCluster<NodeStatus>| {
        leader(nodes).filter(|(new_epoch, _)| new_epoch > epoch)
    };
    (*epoch, *leader_index) = cluster.wait_until(WAIT_TIMEOUT, newer_leader).await?;
    Ok(start.elapsed().as_secs_f64())
}

async fn run_tui(cluster: &mut ProcessCluster<NodeStatus>) -> Result<(), Box<dyn Error>> {
    let (last_count, last_progress, downtime) =
        (Cell::new(0), Cell::new(Instant::now()), Cell::new(0.0));
    let title = |cluster: &ProcessCluster<NodeStatus>| {
        let count = max_count(cluster);
        if count > last_count.replace(count) {
            let waited = last_progress
                .replace(Instant::now())
                .elapsed()
                .as_secs_f64();
            if waited > 0.3 {
                downtime.set(waited);
            }
        }
        let downtime = downtime.get();
        format!(" {count} were counted; the last time without a leader took {downtime:.1} s ")
    };
    let columns = ["", "term", "last entry", "committed"];
    let view = View {
        title: &title,
        columns: columns.map(str::to_owned).to_vec(),
        cells: &|_, process| row(process),
        send_key_help: "let it stand still just before it does something; p, p lets it go on",
    };
    greenroom_support::processes::run_tui(cluster, view).await
}

fn row(process: &NodeHandle<NodeStatus>) -> Vec<Text<'static>> {
    let Some(status) = &process.status else {
        return Vec::new();
    };
    let role = match (&status.fencing_token, &status.leader) {
        (Some(_), _) => "★ leads".to_owned(),
        (None, Some(leader)) => format!("follows {leader}"),
        (None, None) => "? nobody leads".to_owned(),
    };
    let numbers =
        [status.term, status.last_index, status.commit_index].map(|number| number.to_string());
    [role].into_iter().chain(numbers).map(Text::new).collect()
}
