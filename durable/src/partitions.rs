//! [`Partitions`]: the parts of a store that fail separately, and the shards in each.

use std::sync::Arc;

use greenroom_protocols_core::sharding::shard_of;

use crate::sagas::shard_of_saga;
use crate::store::EntityStore;
use crate::store::records::{Address, Destination};

/// The [partition](EntityStore::partition_of) of each shard. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Partitions {
    by_shard: Arc<[usize]>,
    last: usize,
}

impl Partitions {
    pub(crate) fn new(store: &dyn EntityStore, shard_count: u32) -> Self {
        let by_shard: Arc<[_]> = (0..shard_count)
            .map(|shard| store.partition_of(shard))
            .collect();
        let last = by_shard.iter().copied().max().unwrap_or(0);
        Self { by_shard, last }
    }

    pub(crate) const fn count(&self) -> usize {
        self.last + 1
    }

    /// Returns a default value for each partition.
    pub(crate) fn defaults<T: Default>(&self) -> Vec<T> {
        (0..self.count()).map(|_| T::default()).collect()
    }

    pub(crate) fn of_shard(&self, shard: u32) -> usize {
        self.by_shard.get(shard as usize).copied().unwrap_or(0)
    }

    /// Returns the partition that stores the entity or the saga `to`.
    pub(crate) fn of_recipient(&self, to: &Address) -> usize {
        if self.count() == 1 {
            return 0;
        }

        let shard_count = self.by_shard.len() as u32;
        let shard = match to.destination {
            Destination::Entities(_) | Destination::Cleanup => shard_of(&to.key, shard_count),
            Destination::Sagas(_) | Destination::Signals(_) => shard_of_saga(&to.key, shard_count),
        };
        self.of_shard(shard)
    }
}
