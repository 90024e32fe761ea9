//! [`Placement`]: the owners of each key.

use std::hash::Hash;

use super::config::DistributedCacheConfig;
use crate::sharding::{Hashing, WeightedNode, shard_of};

/// The assignment of keys to hosts by [rendezvous hashing](Hashing::Rendezvous). When a host joins
/// or leaves, only the keys that it owns change owners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement<N> {
    hosts: Vec<N>,
    /// For each shard, the indexes of its owners in `hosts`.
    shards: Vec<Vec<usize>>,
}

impl<N: Hash> Placement<N> {
    pub(super) fn new(hosts: Vec<N>, config: &DistributedCacheConfig) -> Self {
        let weighted: Vec<_> = hosts
            .iter()
            .map(|node| WeightedNode { node, weight: 1 })
            .collect();
        let mut shards = Hashing::Rendezvous.preference_lists(config.shard_count, &weighted);
        for owners in &mut shards {
            owners.truncate(config.replication_factor);
            owners.shrink_to_fit();
        }

        Self { hosts, shards }
    }

    /// Returns the hosts in ascending order. They always include the local node.
    #[must_use]
    pub fn hosts(&self) -> &[N] {
        &self.hosts
    }

    /// Returns the owners of `key`, starting with the primary.
    pub fn owners<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a N> + Clone + use<'a, N> {
        let shard = shard_of(key, self.shards.len() as u32);
        self.shards[shard as usize]
            .iter()
            .map(|index| &self.hosts[*index])
    }
}
