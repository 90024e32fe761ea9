//! Durable accounts sharded across three processes. Each account runs on one node at a time and
//! moves when nodes join or fail. The program measures how long the accounts of a failed node take
//! to become available on another node.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example accounts
//! ```
//!
//! Every node serves the HTTP API of `http_service`, and deposits into every account in a closed
//! loop. The program kills, pauses and isolates a random node, and checks that no acknowledged
//! deposit is lost. Whenever shards move, it prints a row with the number of each shard's owner:
//!
//! ```text
//!   1.4 s  2111111222222321112221221111122112122222211221121222111122221121
//! node-3 joins
//!   2.0 s  3111111322222321332221321113122113122332211221121232311323321121
//!   7.0 s  3222323322222322332222323223222333322332233223322232332322332322
//! node-1 was killed: all accounts are available again after 6.7 s
//! ...
//! 10117 deposits acknowledged, none lost
//! all transfers delivered: the total balance is 10274 cents
//! ```

mod account;
mod http;
mod node;

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::iter;
use std::time::Duration;

use clap::Parser;
use greenroom_support::http::Client;
use greenroom_support::processes::{Net, NodeSpec, ProcessCluster};
use greenroom_support::script::{ScenarioArgs, ScenarioRunner};
use node::NodeStatus;
use tokio::time::Instant;

#[derive(Parser)]
struct Args {
    #[command(flatten)]
    scenario: ScenarioArgs,
    /// Number of times to kill a node.
    #[arg(long, default_value_t = 1)]
    kills: u32,
    /// Number of times to pause a node for longer than its shard lease.
    #[arg(long, default_value_t = 1)]
    pauses: u32,
    /// Number of times to isolate a node with a network partition.
    #[arg(long, default_value_t = 1)]
    partitions: u32,
}

const NODES: usize = 3;
pub const ACCOUNTS: usize = 30;

/// The time limit for the accounts of a failed node to become available again. It covers lease
/// expiry, an election if the node was the Raft leader, and a margin for a loaded machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for each step, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(node_args) = NodeSpec::from_env() {
        return node::run(&node_args).await;
    }
    let args = Args::parse();
    let mut script = ScenarioRunner::new(args.scenario);
    while script.next_round() {
        check(&args).await?;
    }
    Ok(())
}

/// Starts a cluster, injects the faults that `args` lists, and checks the balances.
async fn check(args: &Args) -> Result<(), Box<dyn Error>> {
    let mut cluster = ProcessCluster::new(NODES, Net::with_relays(NODES).await?, None)?;
    cluster.start_node(0).await?;
    cluster.start_node(1).await?;
    let mut timeline = ShardTimeline::default();
    let mut acknowledged = 0;
    let two_nodes_balanced =
        |nodes: &ProcessCluster<NodeStatus>| is_balanced_across(nodes, &['1', '2']);
    timeline
        .wait_until(&mut cluster, WAIT_TIMEOUT, two_nodes_balanced)
        .await?;
    println!("node-3 joins");
    cluster.start_node(2).await?;
    timeline
        .wait_until(&mut cluster, WAIT_TIMEOUT, is_balanced)
        .await?;
    let faults = [
        ('k', "killed", args.kills),
        ('p', "paused", args.pauses),
        ('c', "isolated", args.partitions),
    ];
    let faults = faults
        .iter()
        .flat_map(|entry| iter::repeat_n(entry, entry.2 as usize));
    for (key, fault, _) in faults {
        #[expect(
            clippy::disallowed_methods,
            reason = "real processes cannot be replayed"
        )]
        let node = RandomState::new().hash_one(0) as usize % NODES;
        let before = max_deposited(&cluster);
        // A kill resets the node's counter, so add its last reported value to the total now.
        let killed_status = cluster.status(node).filter(|_| *key == 'k');
        acknowledged += killed_status.map_or(0, |status| status.acknowledged);
        cluster.toggle_fault(node, *key).await?;
        let start = Instant::now();
        let all_progressed = |nodes: &ProcessCluster<NodeStatus>| {
            max_deposited(nodes)
                .iter()
                .zip(&before)
                .all(|(current, previous)| current > previous)
        };
        timeline
            .wait_until(&mut cluster, RECOVERY_TIMEOUT, all_progressed)
            .await?;
        let elapsed = start.elapsed().as_secs_f64();
        println!(
            "node-{} was {fault}: all accounts are available again after {elapsed:.1} s",
            node + 1
        );
        cluster.toggle_fault(node, *key).await?;
        timeline
            .wait_until(&mut cluster, WAIT_TIMEOUT, is_balanced)
            .await?;
    }
    let statuses = (0..NODES).filter_map(|node| cluster.status(node));
    acknowledged += statuses.map(|status| status.acknowledged).sum::<u64>();
    check_no_deposit_lost(&mut cluster, &mut timeline, acknowledged).await?;
    check_total_balance(&mut cluster).await
}

/// Checks that the accounts contain all `acknowledged` deposits.
async fn check_no_deposit_lost(
    cluster: &mut ProcessCluster<NodeStatus>,
    timeline: &mut ShardTimeline,
    acknowledged: u64,
) -> Result<(), Box<dyn Error>> {
    let all_deposits_present = |nodes: &ProcessCluster<NodeStatus>| {
        max_deposited(nodes).iter().sum::<u64>() >= acknowledged
    };
    let none_lost = timeline
        .wait_until(cluster, RECOVERY_TIMEOUT, all_deposits_present)
        .await;
    none_lost.map_err(|_| format!("some of {acknowledged} acknowledged deposits were lost"))?;
    let statuses = (0..NODES).filter_map(|node| cluster.status(node));
    if statuses
        .into_iter()
        .any(|node_status| node_status.has_lost_deposit)
    {
        return Err("an acknowledged deposit is missing from a later balance".into());
    }
    println!("{acknowledged} deposits acknowledged, none lost");
    Ok(())
}

/// Stops the load, then polls all accounts over HTTP until every transfer has been delivered.
async fn check_total_balance(
    cluster: &mut ProcessCluster<NodeStatus>,
) -> Result<(), Box<dyn Error>> {
    for node in 0..NODES {
        cluster.send_line(node, "stop").await?;
    }
    let status = cluster.status(0).ok_or("node-1 has reported no status")?;
    let client = Client::new(status.http_address.parse()?);
    let start = Instant::now();
    loop {
        let (mut cents, mut deposited) = (0, 0);
        for account in 0..ACCOUNTS {
            let response = client.request(&format!("/accounts/{account}"), None).await;
            let body = response.map_err(|error| error.to_string())?.body;
            cents += body["balance"].as_u64().unwrap_or_default();
            deposited += body["deposited"].as_u64().unwrap_or_default();
        }
        if cents == deposited {
            println!("all transfers delivered: the total balance is {cents} cents");
            return Ok(());
        }
        if start.elapsed() > RECOVERY_TIMEOUT {
            return Err(format!("deposited {deposited} cents, but the total is {cents}").into());
        }
    }
}

/// Returns, for each account, the highest deposit total that any node has observed.
fn max_deposited(cluster: &ProcessCluster<NodeStatus>) -> Vec<u64> {
    let max_for_account = |account: usize| {
        let statuses = (0..NODES).filter_map(|node| cluster.status(node));
        statuses
            .map(|status| status.deposited[account])
            .max()
            .unwrap_or_default()
    };
    (0..ACCOUNTS).map(max_for_account).collect()
}

fn is_balanced(cluster: &ProcessCluster<NodeStatus>) -> bool {
    is_balanced_across(cluster, &['1', '2', '3'])
}

/// Returns whether all running nodes report that each node in `names` is a voter and owns a fair
/// share of the shards.
fn is_balanced_across(cluster: &ProcessCluster<NodeStatus>, names: &[char]) -> bool {
    let statuses: Vec<_> = (0..NODES).filter_map(|node| cluster.status(node)).collect();
    let has_fair_share = |status: &NodeStatus, name: &char| {
        status.owners.matches(*name).count() > status.owners.len() / (names.len() + 1)
    };
    let is_ready = |node_status: &&NodeStatus| {
        node_status.voters == names.len()
            && names.iter().all(|name| has_fair_share(node_status, name))
    };
    statuses.len() == names.len() && statuses.iter().all(is_ready)
}

/// A printer of changes in shard ownership.
struct ShardTimeline {
    started_at: Instant,
    last_owners: String,
}

impl Default for ShardTimeline {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            last_owners: String::new(),
        }
    }
}

impl ShardTimeline {
    /// Receives status reports until `condition` holds, and prints each change in shard ownership.
    async fn wait_until(
        &mut self,
        cluster: &mut ProcessCluster<NodeStatus>,
        timeout: Duration,
        condition: impl Fn(&ProcessCluster<NodeStatus>) -> bool,
    ) -> Result<(), Box<dyn Error>> {
        let start = Instant::now();
        while !condition(cluster) {
            if start.elapsed() > timeout {
                return Err(format!("cluster condition not met within {timeout:?}").into());
            }
            cluster.recv_status(timeout).await;
            let owners = majority_owners(cluster);
            if owners != self.last_owners && !owners.contains('.') && !owners.is_empty() {
                println!(
                    "{:5.1} s  {owners}",
                    self.started_at.elapsed().as_secs_f64()
                );
                self.last_owners = owners;
            }
        }
        Ok(())
    }
}

/// Returns the shard owners according to a majority of the nodes, because an isolated node has a
/// stale view. Only every fourth shard is included, so that the result fits on one line.
fn majority_owners(cluster: &ProcessCluster<NodeStatus>) -> String {
    let owners = (0..NODES).filter_map(|node| Some(&cluster.status(node)?.owners));
    let owners: Vec<_> = owners.collect();
    let has_majority =
        |candidate: &&&String| owners.iter().filter(|other| other == candidate).count() > NODES / 2;
    let majority = owners.iter().find(has_majority);
    majority.map_or(String::new(), |view| view.chars().step_by(4).collect())
}
