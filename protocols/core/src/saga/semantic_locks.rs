//! [`Claims`]: what sagas have taken for themselves.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::key::IdempotencyKey;

/// What sagas have taken for themselves until they end, so that others don't build on what may be
/// undone (a *semantic lock*; Frank and Zahle, *Semantic ACID properties in multidatabases using
/// remote procedure calls and update propagations*, 1998). The first step takes it; its undoing,
/// and the last step, free it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SemanticLocks<K: Ord>(BTreeMap<K, (String, u64)>);

/// Another saga has it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the saga {saga} of {executor} has it, and has not ended")]
pub struct LockConflict {
    /// Who runs that saga.
    pub executor: String,
    /// Its number.
    pub saga: u64,
}

impl<K: Ord> Default for SemanticLocks<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> SemanticLocks<K> {
    /// Takes something for the saga of this step, which may have it already.
    ///
    /// # Errors
    ///
    /// [`Claimed`]
    pub fn try_lock(&mut self, resource: K, key: &IdempotencyKey) -> Result<(), LockConflict> {
        let owner = || (key.executor.clone(), key.saga);
        let (executor, saga) = self.0.entry(resource).or_insert_with(owner).clone();
        match (&executor, saga) == (&key.executor, key.saga) {
            true => Ok(()),
            false => Err(LockConflict { executor, saga }),
        }
    }

    /// Frees it, if the saga of this step has it.
    pub fn unlock(&mut self, resource: &K, key: &IdempotencyKey) {
        let owner = (key.executor.clone(), key.saga);
        if self.0.get(resource) == Some(&owner) {
            self.0.remove(resource);
        }
    }

    /// Whether a saga has it.
    #[must_use]
    pub fn is_locked(&self, resource: &K) -> bool {
        self.0.contains_key(resource)
    }
}
