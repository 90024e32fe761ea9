//! The time in which a new node takes no shards from healthy ones.

use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;

/// How often readiness is checked during a probation. Each check reads from all logs.
const CHECKS: u32 = 5;

impl Cluster {
    /// Declares that the program has started, so that this node takes its share of the shards now.
    /// Call it after the last step that can fail, such as binding the application's port.
    ///
    /// Without this call, the node takes shards from healthy ones once it has been
    /// [ready](Self::readiness) for `health.probation`, 5 s by default. A release that fails before
    /// then has disturbed no entity. A node always takes the shards of one that leaves or has died.
    ///
    /// ```
    /// # async fn demo(cluster: greenroom::cluster::Cluster) -> std::io::Result<()> {
    /// let listener = tokio::net::TcpListener::bind("0.0.0.0:8080").await?;
    /// cluster.finish_setup();
    /// # Ok(()) }
    /// ```
    pub fn finish_setup(&self) {
        let health = &self.registry().health;
        health.update(|status| status.has_passed_probation = true);
    }
}

/// Ends the probation once the node has been ready throughout it.
pub(super) async fn run(cluster: Cluster) {
    let health = &cluster.registry().health;
    let mut ready_since = None;

    loop {
        sleep(health.config.probation / CHECKS).await;
        let status = health.status();
        if status.has_passed_probation || cluster.is_shutting_down() {
            return;
        }

        // A node is also ready before the program has started its first sharded type.
        if !status.hosts_shards || cluster.readiness().await.is_err() {
            ready_since = None;
        } else if ready_since.get_or_insert_with(Instant::now).elapsed() >= health.config.probation
        {
            return cluster.finish_setup();
        }
    }
}
