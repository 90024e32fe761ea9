//! [`Cluster::backup`]: backs up a running node.

use greenroom_durable::backup::{self, BackupInfo};
use greenroom_protocols::journal::JournalStore;
use tokio::io::AsyncWrite;

use super::error::ClusterBackupError;
use crate::backend::storage::Store;
use crate::cluster::Cluster;

impl Cluster {
    /// Streams a backup of `store` to `writer`, while the node keeps serving. It has every write
    /// that was acknowledged before the call.
    ///
    /// See `docs/cluster/backup.md`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterBackupError::Refused`] if the node is still starting, if `store` is
    /// [`Replicated`](Store::Replicated) and the node is not a voter, or if the data is in etcd or
    /// PostgreSQL. Returns [`ClusterBackupError::Backup`] if a log has no leader for 5 s or
    /// `writer` fails.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the node is not affected, and the incomplete output fails verification.
    pub async fn backup(
        &self,
        store: Store,
        writer: impl AsyncWrite,
    ) -> Result<BackupInfo, ClusterBackupError> {
        Ok(backup::write(self.store_to_back_up(store)?, writer).await?)
    }

    fn store_to_back_up(&self, store: Store) -> Result<&JournalStore, ClusterBackupError> {
        let backend = self.backend();
        let has_started = backend.has_services() && self.registry().starting().is_empty();
        let store = match (store, backend.replicated_store()) {
            (Store::Local, _) => backend.local_store(),
            (Store::Replicated, Ok(_)) if !has_started => {
                Err("cannot back up a node that is still starting; wait until it is ready")
            }
            (Store::Replicated, Ok(_)) if !backend.has_data_logs() => Err(
                "cannot back up the logs on this node, because only voters store the entities and \
                 sagas; use a voter that is ready",
            ),
            (Store::Replicated, store) => store,
        };

        store.map_err(|reason| ClusterBackupError::Refused(reason.to_owned()))
    }
}
