//! The replicated map from shards to their owners.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The owner of each shard, the current coordinator's epoch, and the longest lease. This is the
/// state machine of a replicated log.
#[doc(alias = "GrainDirectory")]
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShardMap<N> {
    /// The epoch of the only coordinator that may assign shards.
    coordinator_epoch: u64,
    version: u64,
    /// The owner of each shard, indexed by shard number. Empty until shards are first assigned.
    owners: Vec<Owner<N>>,
    #[serde(default)]
    longest_lease: Duration,
}

/// The node that owns a shard, with the fencing token of its ownership.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Owner<N> {
    /// The owning node.
    pub node: N,
    /// The fencing token, which is higher than that of every previous owner. Requests with a lower
    /// epoch must be rejected.
    pub epoch: u64,
}

/// A command that a coordinator applies to a [`ShardMap`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardMapCommand<N> {
    /// Starts a new coordinator epoch. Commands from earlier epochs are rejected from then on.
    ClaimCoordinator,
    /// Assigns shards to nodes as the coordinator of this epoch. The first assignment must cover
    /// all shards.
    Assign(u64, BTreeMap<u32, N>),
    /// Sets the [longest lease](ShardMap::longest_lease) as the coordinator of this epoch.
    RecordLease(u64, Duration),
}

/// The reason why a [`ShardMapCommand`] was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShardMapError {
    /// A newer coordinator has claimed the shard map.
    #[error("shard map command rejected: a newer coordinator has claimed the shard map")]
    StaleCoordinator,
    /// A shard does not exist, or the first assignment leaves a shard without an owner.
    #[error("shard assignment rejected: its shards do not match those of the shard map")]
    ShardMismatch,
}

impl<N: Clone + Ord> ShardMap<N> {
    /// Returns the version, which increases with each assignment.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Returns the owners, indexed by shard.
    #[must_use]
    pub fn owners(&self) -> &[Owner<N>] {
        &self.owners
    }

    /// Returns the longest duration of any lease that may still be valid.
    #[must_use]
    pub const fn longest_lease(&self) -> Duration {
        self.longest_lease
    }

    /// Applies `command` and returns the current coordinator epoch.
    ///
    /// # Errors
    ///
    /// Returns a [`ShardMapError`] if `command` comes from a stale coordinator or names invalid
    /// shards.
    pub fn apply(&mut self, command: ShardMapCommand<N>) -> Result<u64, ShardMapError> {
        match command {
            ShardMapCommand::ClaimCoordinator => self.coordinator_epoch += 1,
            ShardMapCommand::Assign(epoch, _) | ShardMapCommand::RecordLease(epoch, _)
                if epoch != self.coordinator_epoch =>
            {
                return Err(ShardMapError::StaleCoordinator);
            }
            ShardMapCommand::Assign(_, owners) => self.assign(owners)?,
            ShardMapCommand::RecordLease(_, duration) => self.longest_lease = duration,
        }
        Ok(self.coordinator_epoch)
    }

    /// Raises the version, the coordinator's epoch and every owner's epoch to at least `floor`.
    /// Call it when the map is recovered from an old copy, whose successors may have issued higher
    /// epochs.
    pub fn raise_epochs(&mut self, floor: u64) {
        self.coordinator_epoch = self.coordinator_epoch.max(floor);
        self.version = self.version.max(floor);
        for owner in &mut self.owners {
            owner.epoch = owner.epoch.max(floor);
        }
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

    /// Returns the nodes that were assigned shards after `version`, each with its `(shard, epoch)`
    /// pairs.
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
            longest_lease: Duration::ZERO,
        }
    }
}
