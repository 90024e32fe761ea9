//! [`Known`]: what a node tells of itself.

use std::error::Error;
use std::fs;
use std::time::Duration;

use greenroom_protocols::inspect::{ClusterInfo, Inspector};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, stdin, stdout};
use tokio::time::interval;

/// What a node knows, as its `/cluster` shows it to anybody, and what it is.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeStatus {
    pub cluster: ClusterInfo,
    /// What it occupies, in kB, where the system tells.
    pub rss_kb: Option<u64>,
    /// Whether it runs the next release of the shop.
    pub is_upgraded: bool,
    /// Where its actors and metrics are to be seen.
    pub http_address: String,
}

impl NodeStatus {
    /// Whether it knows so many members, who leads, and who has what.
    pub fn is_converged(&self, member_count: usize) -> bool {
        let mut owners = self.cluster.shards.values().flatten();
        let has_leaders = self.cluster.logs.values().all(Option::is_some);
        self.cluster.members.len() == member_count && owners.all(Option::is_some) && has_leaders
    }

    pub fn shard_count(&self, node: &str) -> usize {
        let owners = self.cluster.shards.values().flatten();
        owners
            .filter(|owner| owner.as_deref() == Some(node))
            .count()
    }

    /// Whether it knows that all of its orders and transactions have an end.
    pub fn is_idle(&self) -> bool {
        let mut orders = self.cluster.sagas.values();
        let mut in_doubt = self.cluster.in_doubt.values();
        orders.all(|sagas| sagas.in_flight == 0) && in_doubt.all(|count| *count == 0)
    }
}

/// Looks at a node.
pub struct StatusReporter {
    pub inspector: Inspector,
    pub is_upgraded: bool,
    pub http_address: String,
}

impl StatusReporter {
    /// Prints what the node knows, until nobody is interested any more.
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let (mut input, mut discarded, mut output) = (stdin(), Vec::new(), stdout());
        let mut ticks = interval(Duration::from_millis(250));
        let report = async {
            loop {
                ticks.tick().await;
                let status = self.snapshot().await;
                // Who has too much to do to know all says nothing.
                if !status.cluster.unresponsive.is_empty() {
                    continue;
                }
                let line = serde_json::to_string(&status)? + "\n";
                let written = async {
                    output.write_all(line.as_bytes()).await?;
                    output.flush().await
                };
                if written.await.is_err() {
                    // Nobody listens any more.
                    return Ok(());
                }
            }
        };
        tokio::select! {
            biased;
            eof = input.read_to_end(&mut discarded) => Ok(eof.map(drop)?),
            result = report => result,
        }
    }

    async fn snapshot(&self) -> NodeStatus {
        NodeStatus {
            cluster: self.inspector.snapshot().await,
            rss_kb: rss_kb(),
            is_upgraded: self.is_upgraded,
            http_address: self.http_address.clone(),
        }
    }
}

/// What this process occupies, in kB.
fn rss_kb() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|entry| entry.strip_prefix("VmRSS:"))?;
    line.split_whitespace().next()?.parse().ok()
}
