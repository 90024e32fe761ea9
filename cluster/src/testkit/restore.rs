//! How a simulation takes a backup, and restores it as the runbook does.

use std::time::Duration;

use greenroom::{Failure, System};
use greenroom_durable::backup::Restore;
use greenroom_protocols::journal::{JournalStore, MemoryStorage};
use tokio::time::sleep;

use super::fault::ClusterFault;
use super::nodes::{Host, Nodes};
use super::simulated_cluster::SimulatedCluster;
use crate::backend::storage;
use crate::backup::Store;

/// The time that the killed processes get to release their disks.
const EXIT_DELAY: Duration = Duration::from_millis(100);

impl<T: 'static> SimulatedCluster<T> {
    /// Takes a backup of the replicated logs on node 0, while the cluster keeps working.
    ///
    /// # Panics
    ///
    /// Panics if that fails, as it can during a fault.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn backup(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let cluster = self.cluster(0).await;
        if let Err(error) = cluster.backup(Store::Replicated, &mut bytes).await {
            panic!("cannot take a backup: {error}");
        }
        bytes
    }

    /// Heals all faults, kills all nodes, and starts them again from `backup` with the next cluster
    /// ID. Their local journals and the [services](super::ExternalService) keep their data.
    ///
    /// Timers, tasks and sagas are then paused, so call
    /// [`resume_tasks`](crate::Cluster::resume_tasks) before the cluster can settle.
    ///
    /// # Panics
    ///
    /// Panics at the 256th restore of a run, or if `backup` is not a [backup](Self::backup) of a
    /// cluster with at most the current ID.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the nodes down, possibly without their data.
    pub async fn restore(&self, backup: &[u8]) {
        self.run.nodes.restore(backup).await;
    }
}

impl Nodes {
    async fn restore(&self, backup: &[u8]) {
        self.heal_all();
        for node in 0..self.hosts().len() {
            self.inject(ClusterFault::Crash(node));
        }
        sleep(EXIT_DELAY).await;

        self.trace.record("test", "restores a backup".to_owned());
        self.monitor.on_restore();
        for host in self.hosts() {
            let [replicated, _] = &host.disks;
            replicated.wipe();
        }

        let cluster_id = self.cluster_id.get().checked_add(1);
        let cluster_id = cluster_id.expect("a cluster can be restored 255 times");
        self.cluster_id.set(cluster_id);
        if let Err(error) = install(backup, self.host(0), cluster_id).await {
            panic!("cannot restore the backup: {error:#}");
        }

        self.heal_all();
    }
}

/// Writes `backup` to the empty disk of `host`, from which the other nodes copy it.
async fn install(backup: &[u8], host: &Host, cluster_id: u8) -> Result<(), Failure> {
    let [replicated, _] = &host.disks;
    let mut disk = MemoryStorage::with_disk(replicated);
    let node = host.name.parse()?;
    Restore::new(cluster_id, host.name.parse()?).run(backup, &mut disk)?;

    let system = System::builder("recovery").seed([0; 32]).build();
    let store = JournalStore::open(&system, "journals", disk).await?;
    storage::reassign(&store, Some(&node), Some(cluster_id)).await?;
    Ok(system.shutdown().await?)
}
