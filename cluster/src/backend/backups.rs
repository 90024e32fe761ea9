//! The stores that a backup of the node can read, and the tools that back up the rest.

use greenroom_protocols::journal::JournalStore;

use super::handle::Backend;
#[cfg(feature = "postgres")]
use super::providers::Data;
use super::storage::Stores;
use crate::config::BackendKind;

impl Backend {
    /// Returns the store of the replicas, or how to back up the logs instead.
    pub(crate) fn replicated_store(&self) -> Result<&JournalStore, &'static str> {
        Ok(&self.stores()?.replicated)
    }

    /// Returns whether the replicas of this node include the data logs.
    pub(crate) fn has_data_logs(&self) -> bool {
        self.providers.remote_logs.lock().is_empty()
    }

    /// Returns the store of the node's journals, or how to back them up instead.
    pub(crate) fn local_store(&self) -> Result<&JournalStore, &'static str> {
        #[cfg(feature = "postgres")]
        if matches!(self.providers.data, Data::Postgres(_)) {
            return Err("this node's journals are in PostgreSQL; back them up with `pg_dump`");
        }

        Ok(&self.stores()?.local)
    }

    /// Returns what a backup of the replicas lacks.
    #[cfg(feature = "axum")]
    pub(crate) fn backup_warning(&self) -> Option<&'static str> {
        #[cfg(feature = "postgres")]
        if matches!(self.providers.data, Data::Postgres(_)) {
            return Some("the backup lacks the data in PostgreSQL; back that up with `pg_dump`");
        }
        None
    }

    fn stores(&self) -> Result<&Stores, &'static str> {
        match self.providers.kind {
            BackendKind::Etcd => {
                Err("this node's data is in etcd; back it up with `etcdctl snapshot save`")
            }
            BackendKind::Postgres => {
                Err("all data of this cluster is in PostgreSQL; back it up with `pg_dump`")
            }
            BackendKind::Raft | BackendKind::ElectionOnly => Ok(&self.providers.stores),
        }
    }
}
