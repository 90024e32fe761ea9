//! One process of the bank: a PBFT replica that is either honest or corrupt.

use std::collections::HashMap;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use greenroom::cluster::Statistics;
use greenroom::pbft::{PbftConfig, SigningKey};
use greenroom::replicated_log::StateMachine;
use greenroom_launcher::{NodeSpec, serve_requests};
use serde::{Deserialize, Serialize};

/// The file whose presence makes the node of that name run the corrupt ledger.
pub fn corruption_marker(node: &str) -> String {
    format!("{node}.corrupt")
}

/// The balance of each account. A corrupt ledger diverts a part of each deposit.
#[derive(Default, Serialize, Deserialize)]
struct Ledger<const IS_CORRUPT: bool>(HashMap<String, u64>);

impl<const IS_CORRUPT: bool> StateMachine for Ledger<IS_CORRUPT> {
    type Command = (String, u64);
    type Response = u64;

    fn apply(&mut self, (account, amount): (String, u64)) -> u64 {
        let diverted = if IS_CORRUPT { amount / 10 } else { 0 };
        let balance = self.0.entry(account).or_default();
        *balance = balance.saturating_add(amount - diverted);
        *balance
    }
}

#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Returns the new balance on which f+1 replicas agree.
    Deposit(String, u64),
    /// Returns the sum of the balances, according to this replica alone.
    LocalTotal,
    /// Returns the value of a metric.
    Metric(String),
}

/// Derives a key from a node's name. Real keys must be random, and known only to their node.
fn demo_key(node: &str) -> SigningKey {
    let mut seed = [0; 32];
    seed[..node.len()].copy_from_slice(node.as_bytes());
    SigningKey::from_seed(&seed)
}

pub async fn run(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let marker = corruption_marker(&spec.name());
    if Path::new(&marker).exists() {
        serve::<true>(spec).await
    } else {
        serve::<false>(spec).await
    }
}

async fn serve<const IS_CORRUPT: bool>(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = greenroom_launcher::start_node(spec).await?;

    let mut config = PbftConfig::new(demo_key(&spec.name()))
        .checkpoint_interval(8)
        .retransmit_interval(Duration::from_millis(100))
        .view_change_timeout(Duration::from_secs(1))
        .request_timeout(Duration::from_secs(55));
    for node in spec.node_names() {
        config = config.replica(&node, demo_key(&node).public_key());
    }
    let ledger = cluster.pbft::<Ledger<IS_CORRUPT>>("ledger", config).await?;

    serve_requests(async |request| match request {
        Request::Deposit(account, amount) => Ok(ledger.propose(&(account, amount)).await?),
        Request::LocalTotal => Ok(ledger.read_local(|ledger| ledger.0.values().sum()).await?),
        Request::Metric(name) => {
            let samples = ledger.samples().await.unwrap_or_default();
            let sample = samples.iter().find(|sample| sample.name == name);
            Ok(sample.ok_or("no such metric")?.value)
        }
    })
    .await
}
