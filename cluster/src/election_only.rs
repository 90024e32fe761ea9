//! Nodes that have a Kubernetes Lease, but nowhere to keep shared state.
//!
//! Without voters, each Pod of a Deployment would be a cluster of its own, in which every lock is
//! free. Such a node therefore refuses all components but elections and singletons.

use std::ops::RangeInclusive;

use greenroom_protocols::journal::{MemoryStorage, RecordKey, Storage, StorageError, WriteOp};

use crate::config::Config;
use crate::error::ClusterError;
use crate::storage::{self, OpenStores};

impl Config {
    pub(crate) fn is_election_only(&self) -> bool {
        self.kubernetes.lease.is_some() && self.voters.is_empty()
    }
}

/// Returns the error of a component that needs shared state.
pub(crate) fn refusal() -> ClusterError {
    let reason = "a Lease supports only elections and singletons; for other components, also set \
                  `cluster.voters`, `cluster.expected_voters` or `etcd.endpoints`";
    ClusterError::config("kubernetes.lease", reason)
}

/// Returns stores that open no files.
pub(crate) fn stores() -> OpenStores {
    storage::custom(MemoryStorage::default(), NoStorage)
}

/// A storage that is empty and refuses writes, which would not be durable.
struct NoStorage;

impl Storage for NoStorage {
    const BLOCKING: bool = false;

    fn write(&mut self, _: Vec<WriteOp>) -> Result<(), StorageError> {
        Err(StorageError::from_error(refusal()))
    }

    fn read(
        &mut self,
        _: RangeInclusive<RecordKey>,
        _: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        Ok(Vec::new())
    }
}
