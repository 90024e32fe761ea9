//! A ledger that is replicated with PBFT on four processes, one of which is corrupt.
//!
//! ```sh
//! cargo run -p greenroom-examples --example byzantine
//! ```
//!
//! The corrupt replica diverts a tenth of each deposit, and signs false balances with its valid
//! key. Clients wait for two matching replies, so they never see one. The example then repairs that
//! replica, kills the primary, and restarts all processes, and checks every balance on the way.

mod node;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::time::Duration;

use greenroom_launcher::{NodeSpec, ProcessCluster};
use node::{Request, corruption_marker};
use tokio::time::{Instant, sleep};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The time limit for each step, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

const NODES: usize = 4;
const CORRUPT: usize = 3;

#[tokio::main]
async fn main() -> Result {
    if let Some(spec) = NodeSpec::from_env() {
        return node::run(&spec).await;
    }

    check().await
}

/// The processes, and the balances that they should have.
struct Bank {
    cluster: ProcessCluster<u64>,
    expected: BTreeMap<&'static str, u64>,
}

impl Bank {
    /// Makes `count` deposits through `node`, and checks the balance after each.
    async fn deposit(&mut self, node: usize, count: usize) -> Result {
        for account in ["alice", "bob", "carol"].into_iter().cycle().take(count) {
            let request = Request::Deposit(account.to_owned(), 100);
            let balance = self.cluster.call(node, &request).await?;
            let expected = self.expected.entry(account).or_default();
            *expected += 100;

            if balance != *expected {
                return Err(format!("{account} has {balance} instead of {expected}").into());
            }
        }

        Ok(())
    }

    fn total(&self) -> u64 {
        self.expected.values().sum()
    }

    /// Repeats `request` until the response of `node` satisfies `condition`, and returns it.
    async fn wait_for(
        &mut self,
        node: usize,
        request: &Request,
        condition: impl Fn(u64) -> bool,
    ) -> Result<u64> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let value = self.cluster.call(node, request).await?;
            if condition(value) {
                return Ok(value);
            }

            if Instant::now() > deadline {
                let number = node + 1;
                let request = serde_json::to_string(request)?;
                return Err(format!("node-{number} still returns {value} for {request}").into());
            }

            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn wait_for_total(&mut self, node: usize) -> Result {
        let total = self.total();
        self.wait_for(node, &Request::LocalTotal, |local| local == total)
            .await?;
        Ok(())
    }

    /// Returns the view of the group. One replica may be behind it, or may have timed out alone.
    async fn view(&mut self) -> Result<u64> {
        let mut views = Vec::new();
        for node in 0..NODES {
            views.push(self.cluster.call(node, &metric("view")).await?);
        }

        views.sort_unstable();
        Ok(views[1])
    }

    async fn start_all(&mut self) -> Result {
        for node in 0..NODES {
            self.cluster.start_node(node).await?;
        }
        Ok(())
    }
}

fn metric(name: &str) -> Request {
    Request::Metric(format!("greenroom_pbft_{name}"))
}

async fn check() -> Result {
    let start = Instant::now();
    let log = |message: &str| println!("{:6.2} s  {message}", start.elapsed().as_secs_f64());

    let cluster = ProcessCluster::new(NODES).await?;
    let marker = cluster.data_dir.join(corruption_marker("node-4"));
    fs::write(&marker, "")?;

    let mut bank = Bank {
        cluster,
        expected: BTreeMap::new(),
    };
    bank.start_all().await?;

    // The corrupt replica diverts 30 of the 300 that are deposited.
    bank.deposit(1, 3).await?;
    let claimed = bank
        .wait_for(CORRUPT, &Request::LocalTotal, |total| total == 270)
        .await?;
    log(&format!(
        "node-4 claims a total of {claimed}, but clients see {}",
        bank.total()
    ));

    bank.deposit(CORRUPT, 9).await?;
    bank.wait_for(CORRUPT, &metric("state_transfers_total"), |count| count > 0)
        .await?;
    log("a checkpoint replaced the state of node-4 with that of the others");

    bank.cluster.kill(CORRUPT).await?;
    fs::remove_file(marker)?;
    bank.deposit(2, 12).await?;
    bank.cluster.start_node(CORRUPT).await?;
    bank.wait_for_total(CORRUPT).await?;
    log("node-4 was restarted with honest code, and has caught up");

    let view = bank.view().await?;
    let primary = view as usize % NODES;
    let survivor = (primary + 2) % NODES;
    bank.cluster.kill(primary).await?;
    bank.deposit(survivor, 3).await?;
    let new_view = bank
        .wait_for(survivor, &metric("view"), |current| current > view)
        .await?;
    log(&format!(
        "the primary was killed, and deposits continue in view {new_view}"
    ));

    for node in 0..NODES {
        bank.cluster.kill(node).await?;
    }
    bank.start_all().await?;
    bank.deposit(0, 3).await?;
    for node in 0..NODES {
        bank.wait_for_total(node).await?;
    }
    log("all nodes were killed and restarted; every balance was correct");

    Ok(())
}
