//! The replicated map from shards to their owners.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::message::OwnerChanges;
use super::pause::{Pause, PauseReason};

/// The owner of each shard, the current coordinator's epoch, and the longest lease. This is the
/// state machine of a replicated log.
#[doc(alias = "GrainDirectory")]
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShardMap<N> {
    /// The epoch of the only coordinator that may assign shards.
    coordinator_epoch: u64,
    version: u64,
    /// The owners of each actor type that has been assigned, indexed by shard number.
    owners: BTreeMap<String, Vec<Owner<N>>>,
    longest_lease: Duration,
    #[serde(default, skip_serializing_if = "Pause::is_default")]
    pub(super) pause: Pause,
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

/// A command that a coordinator or an operator applies to a [`ShardMap`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardMapCommand<N> {
    /// Starts a new coordinator epoch. Commands from earlier epochs are rejected from then on.
    ClaimCoordinator,
    /// Assigns shards to nodes, by actor type, as the coordinator of this epoch. The first
    /// assignment of a type must cover all its shards, and all types have equally many.
    Assign(u64, BTreeMap<String, BTreeMap<u32, N>>),
    /// Sets the [longest lease](ShardMap::longest_lease) as the coordinator of this epoch.
    RecordLease(u64, Duration),
    /// [Pauses](Pause) the work of all nodes.
    Pause,
    /// Ends the pause at this wall time, in milliseconds since the Unix epoch.
    Resume(u64),
}

/// The reason why a [`ShardMapCommand`] was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShardMapError {
    /// A newer coordinator has claimed the shard map.
    #[error("shard map command rejected: a newer coordinator has claimed the shard map")]
    StaleCoordinator,
    /// A shard does not exist, or the first assignment of a type leaves a shard without an owner.
    #[error("shard assignment rejected: its shards do not match those of the shard map")]
    ShardMismatch,
}

impl<N: Clone + Ord> ShardMap<N> {
    /// Returns the version, which increases with each assignment.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Returns the owners of `actor_type`, indexed by shard. Empty until the type is assigned.
    #[must_use]
    pub fn owners(&self, actor_type: &str) -> &[Owner<N>] {
        self.owners.get(actor_type).map_or(&[], Vec::as_slice)
    }

    /// Returns the actor types whose shards have been assigned.
    pub fn actor_types(&self) -> impl Iterator<Item = &str> {
        self.owners.keys().map(String::as_str)
    }

    /// Returns the longest duration of any lease that may still be valid.
    #[must_use]
    pub const fn longest_lease(&self) -> Duration {
        self.longest_lease
    }

    /// Returns whether work is paused.
    #[must_use]
    pub const fn pause(&self) -> Pause {
        self.pause
    }

    /// Applies `command` and returns the current coordinator epoch.
    ///
    /// # Errors
    ///
    /// Returns a [`ShardMapError`] if `command` comes from a stale coordinator or names invalid
    /// shards. A rejected command changes nothing.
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
            ShardMapCommand::Pause => _ = self.pause.reason.get_or_insert(PauseReason::Operator),
            ShardMapCommand::Resume(wall_time) => self.pause.resume(wall_time),
        }

        Ok(self.coordinator_epoch)
    }

    /// Raises the version, the coordinator's epoch and every owner's epoch to at least `floor`.
    /// Call it when the map is recovered from an old copy, whose successors may have issued higher
    /// epochs. They may also have done its pending work, so that is [paused](Pause).
    pub fn raise_epochs(&mut self, floor: u64) {
        if floor > self.coordinator_epoch {
            self.pause.reason = Some(PauseReason::Restore);
        }

        self.coordinator_epoch = self.coordinator_epoch.max(floor);
        self.version = self.version.max(floor);
        for owner in self.owners.values_mut().flatten() {
            owner.epoch = owner.epoch.max(floor);
        }
    }

    fn assign(&mut self, types: BTreeMap<String, BTreeMap<u32, N>>) -> Result<(), ShardMapError> {
        let mut shard_count = self.owners.values().next().map(Vec::len);
        for (actor_type, shards) in &types {
            let shard_count = *shard_count.get_or_insert(shards.len());
            let is_complete = shard_count > 0 && shards.len() == shard_count;
            let is_assigned = self.owners.contains_key(actor_type);
            let is_in_range = shards.keys().all(|shard| (*shard as usize) < shard_count);
            if !is_in_range || (!is_assigned && !is_complete) {
                return Err(ShardMapError::ShardMismatch);
            }
        }

        self.version += 1;
        let epoch = self.version;
        for (actor_type, shards) in types {
            let owners = self.owners.entry(actor_type).or_default();
            for (shard, node) in shards {
                match owners.get_mut(shard as usize) {
                    Some(owner) => *owner = Owner { node, epoch },
                    None => owners.push(Owner { node, epoch }),
                }
            }
        }

        Ok(())
    }

    /// Returns the nodes that were assigned shards after `version`, by actor type, each with its
    /// `(shard, epoch)` pairs. Types without changes are left out.
    #[must_use]
    pub fn changes_since(&self, version: u64) -> OwnerChanges<N> {
        let mut types = BTreeMap::new();
        // Most grants have no changes, and need not scan every shard.
        if version >= self.version {
            return types;
        }

        for (actor_type, owners) in &self.owners {
            let mut changes: BTreeMap<N, Vec<_>> = BTreeMap::new();
            for (shard, owner) in (0..).zip(owners) {
                if owner.epoch > version {
                    let shards = changes.entry(owner.node.clone()).or_default();
                    shards.push((shard, owner.epoch));
                }
            }

            if !changes.is_empty() {
                types.insert(actor_type.clone(), changes.into_iter().collect());
            }
        }

        types
    }
}

impl<N> Default for ShardMap<N> {
    fn default() -> Self {
        Self {
            coordinator_epoch: 0,
            version: 0,
            owners: BTreeMap::new(),
            longest_lease: Duration::ZERO,
            pause: Pause::default(),
        }
    }
}
