//! Semantic locks, which isolate sagas from each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::idempotency_key::IdempotencyKey;

/// Application-level locks that a saga holds until it finishes, so that other sagas do not depend
/// on changes that may be compensated.
///
/// The first step acquires the lock. Its compensation and the last step release it. See Frank and
/// Zahle, *Semantic ACID properties in multidatabases using remote procedure calls and update
/// propagations*, 1998.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SemanticLocks<K: Ord>(BTreeMap<K, (String, u64)>);

/// The error returned when another saga holds the lock.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("resource is locked by unfinished saga {saga} of executor {executor}")]
#[non_exhaustive]
pub struct LockConflict {
    /// The name of the executor (the process that runs sagas) whose saga holds the lock.
    pub executor: String,
    /// The number of the saga that holds the lock.
    pub saga: u64,
}

impl<K: Ord> Default for SemanticLocks<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> SemanticLocks<K> {
    /// Locks `resource` for the saga that `key` belongs to. Succeeds if that saga already holds the
    /// lock.
    ///
    /// # Errors
    ///
    /// Returns [`LockConflict`] if another saga holds the lock.
    pub fn try_lock(&mut self, resource: K, key: &IdempotencyKey) -> Result<(), LockConflict> {
        let owner = || (key.executor.clone(), key.saga);
        let (executor, saga) = self.0.entry(resource).or_insert_with(owner).clone();
        if executor == key.executor && saga == key.saga {
            Ok(())
        } else {
            Err(LockConflict { executor, saga })
        }
    }

    /// Unlocks `resource` if the saga that `key` belongs to holds the lock.
    pub fn unlock(&mut self, resource: &K, key: &IdempotencyKey) {
        let owner = (key.executor.clone(), key.saga);
        if self.0.get(resource) == Some(&owner) {
            self.0.remove(resource);
        }
    }

    /// Returns `true` if any saga holds the lock on `resource`.
    #[must_use]
    pub fn is_locked(&self, resource: &K) -> bool {
        self.0.contains_key(resource)
    }
}
