//! [`Table`]: which node has which shard.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Which node has which shard, and who may change that: the state of a replicated log.
#[doc(alias = "GrainDirectory")]
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShardMap<N> {
    /// The number of who leads.
    coordinator_epoch: u64,
    version: u64,
    /// By shard; none before the first nodes have come.
    owners: Vec<Owner<N>>,
}

/// Who has a shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Owner<N> {
    /// The node.
    pub node: N,
    /// Higher than that of each owner before it, whose wishes are refused from now on.
    pub epoch: u64,
}

/// What a leader does to a [`Table`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardMapCommand<N> {
    /// Begins, and gets a number. What others want who have begun before is refused from now on.
    ClaimCoordinator,
    /// Gives shards to nodes, as the leader of this number. The first time it is all of them.
    Assign(u64, BTreeMap<u32, N>),
}

/// Why a table was not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShardMapError {
    /// There is a later leader.
    #[error("there is a later leader")]
    StaleCoordinator,
    /// There is no such shard, or not all have an owner then.
    #[error("it names other shards than there are")]
    ShardMismatch,
}

impl<N: Clone + Ord> ShardMap<N> {
    /// Rises with each change of an owner.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Who has which shard.
    #[must_use]
    pub fn owners(&self) -> &[Owner<N>] {
        &self.owners
    }

    /// Changes it, and says the number of the leader.
    ///
    /// # Errors
    ///
    /// [`ShardMapError`].
    pub fn apply(&mut self, command: ShardMapCommand<N>) -> Result<u64, ShardMapError> {
        match command {
            ShardMapCommand::ClaimCoordinator => self.coordinator_epoch += 1,
            ShardMapCommand::Assign(epoch, _) if epoch != self.coordinator_epoch => {
                return Err(ShardMapError::StaleCoordinator);
            }
            ShardMapCommand::Assign(_, owners) => self.assign(owners)?,
        }
        Ok(self.coordinator_epoch)
    }

    fn assign(&mut self, owners: BTreeMap<u32, N>) -> Result<(), ShardMapError> {
        let is_first = self.owners.is_empty();
        let shard_count = match is_first {
            true => owners.len(),
            false => self.owners.len(),
        };
        if owners.keys().any(|shard| *shard as usize >= shard_count) {
            return Err(ShardMapError::ShardMismatch);
        }
        self.version += 1;
        let epoch = self.version;
        for (shard, node) in owners {
            let owner = Owner { node, epoch };
            match is_first {
                true => self.owners.push(owner),
                false => self.owners[shard as usize] = owner,
            }
        }
        Ok(())
    }

    /// Who has got shards since this version: which ones, and in which epochs.
    #[must_use]
    pub fn changes_since(&self, version: u64) -> Vec<(N, Vec<(u32, u64)>)> {
        let mut changes: BTreeMap<N, Vec<_>> = BTreeMap::new();
        for (shard, owner) in (0..).zip(&self.owners) {
            if owner.epoch > version {
                let shards = changes.entry(owner.node.clone()).or_default();
                shards.push((shard, owner.epoch));
            }
        }
        changes.into_iter().collect()
    }
}

impl<N> Default for ShardMap<N> {
    fn default() -> Self {
        Self {
            coordinator_epoch: 0,
            version: 0,
            owners: Vec::new(),
        }
    }
}
