//! [`Table`]: which node has which shard.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Which node has which shard, and who may change that: the state of a replicated log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Table<N> {
    /// The number of who leads.
    leader: u64,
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
pub enum Change<N> {
    /// Begins, and gets a number. What others want who have begun before is refused from now on.
    Lead,
    /// Gives shards to nodes, as the leader of this number. The first time it is all of them.
    Assign(u64, BTreeMap<u32, N>),
}

/// Why a table was not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NotChanged {
    /// There is a later leader.
    #[error("there is a later leader")]
    Outdated,
    /// There is no such shard, or not all have an owner then.
    #[error("it names other shards than there are")]
    OtherShards,
}

impl<N: Clone + Ord> Table<N> {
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
    /// [`NotChanged`].
    pub fn apply(&mut self, change: Change<N>) -> Result<u64, NotChanged> {
        match change {
            Change::Lead => self.leader += 1,
            Change::Assign(leader, _) if leader != self.leader => return Err(NotChanged::Outdated),
            Change::Assign(_, owners) => self.assign(owners)?,
        }
        Ok(self.leader)
    }

    fn assign(&mut self, owners: BTreeMap<u32, N>) -> Result<(), NotChanged> {
        let is_first = self.owners.is_empty();
        let known = match is_first {
            true => owners.len(),
            false => self.owners.len(),
        };
        if owners.keys().any(|shard| *shard as usize >= known) {
            return Err(NotChanged::OtherShards);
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
    pub fn since(&self, version: u64) -> Vec<(N, Vec<(u32, u64)>)> {
        let mut news: BTreeMap<N, Vec<_>> = BTreeMap::new();
        for (shard, owner) in (0..).zip(&self.owners) {
            if owner.epoch > version {
                let own = news.entry(owner.node.clone()).or_default();
                own.push((shard, owner.epoch));
            }
        }
        news.into_iter().collect()
    }
}

impl<N> Default for Table<N> {
    fn default() -> Self {
        Self {
            leader: 0,
            version: 0,
            owners: Vec::new(),
        }
    }
}
