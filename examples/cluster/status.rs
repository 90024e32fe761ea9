//! The status that each node reports to the parent process.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use greenroom::replicated_log::LeaderInfo;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, stdin, stdout};
use tokio::time::interval;
use tower::ServiceExt as _;

/// The parts of the response to `GET /cluster` that the parent process needs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClusterView {
    pub members: BTreeMap<String, String>,
    pub logs: BTreeMap<String, Option<LeaderInfo>>,
    shards: BTreeMap<String, Vec<Option<String>>>,
    sagas: BTreeMap<String, SagasView>,
    in_doubt: BTreeMap<String, usize>,
    unresponsive: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct SagasView {
    in_flight: usize,
}

/// A node's view of the cluster, and details of its process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeStatus {
    pub cluster: ClusterView,
    /// Resident set size in kB, if the operating system reports it.
    pub rss_kb: Option<u64>,
    /// Whether the node runs the new release of the shop.
    pub is_upgraded: bool,
    /// Address of the HTTP server for the cluster's routes and `/metrics`.
    pub http_address: String,
}

impl NodeStatus {
    /// Returns whether the node sees `member_count` members, a leader for every log and an owner
    /// for every shard.
    pub fn is_converged(&self, member_count: usize) -> bool {
        let cluster = &self.cluster;
        let has_members = cluster.members.len() == member_count;
        let has_leaders = cluster.logs.values().all(Option::is_some);
        let has_owners = cluster.shards.values().flatten().all(Option::is_some);
        has_members && has_leaders && has_owners
    }

    /// Returns whether the node has no sagas in flight and no transactions in doubt.
    pub fn is_idle(&self) -> bool {
        let cluster = &self.cluster;
        let has_sagas = cluster.sagas.values().any(|sagas| sagas.in_flight > 0);
        let has_transactions = cluster.in_doubt.values().any(|&count| count > 0);
        !has_sagas && !has_transactions
    }
}

/// Periodically reports the status of the local node.
pub struct StatusReporter {
    pub routes: Router,
    pub is_upgraded: bool,
    pub http_address: String,
}

impl StatusReporter {
    /// Writes the status to stdout as one JSON line every 250 ms, until stdin or stdout is closed.
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let mut output = stdout();
        let mut ticks = interval(Duration::from_millis(250));
        let report = async {
            loop {
                ticks.tick().await;
                let status = self.snapshot().await?;

                // Skip incomplete snapshots: a component did not respond in time.
                if !status.cluster.unresponsive.is_empty() {
                    continue;
                }

                let line = serde_json::to_string(&status)? + "\n";
                let write = async {
                    output.write_all(line.as_bytes()).await?;
                    output.flush().await
                };
                if write.await.is_err() {
                    // The parent process has closed the pipe.
                    return Ok(());
                }
            }
        };

        let mut input = stdin();
        let mut discarded = Vec::new();
        tokio::select! {
            biased;
            eof = input.read_to_end(&mut discarded) => {
                eof?;
                Ok(())
            }
            result = report => result,
        }
    }

    async fn snapshot(&self) -> Result<NodeStatus, Box<dyn Error>> {
        let request = Request::get("/cluster").body(Body::empty())?;
        let response = self.routes.clone().oneshot(request).await?;
        let body = to_bytes(response.into_body(), usize::MAX).await?;

        Ok(NodeStatus {
            cluster: serde_json::from_slice(&body)?,
            rss_kb: rss_kb(),
            is_upgraded: self.is_upgraded,
            http_address: self.http_address.clone(),
        })
    }
}

/// Returns the resident set size of this process in kB, or `None` if `/proc` is unavailable.
fn rss_kb() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let size = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    size.split_whitespace().next()?.parse().ok()
}
