//! [`Seat`]: that a node has an entity.

use std::sync::Arc;

use greenroom_protocols_core::{Epoch, Fenced};

use super::routing::RoutingTable;

/// That this node has an entity, as long as no other can. Cheap to clone.
///
/// The clock is read at each use. What the entity does elsewhere goes through
/// [`fence`](Self::fence): it may have stood still right after it had looked.
#[derive(Debug, Clone)]
pub struct ShardLease {
    routing: Arc<RoutingTable>,
    shard: u32,
    epoch: Option<u64>,
}

impl ShardLease {
    pub(super) fn new(routing: &Arc<RoutingTable>, shard: u32) -> Self {
        Self {
            routing: Arc::clone(routing),
            shard,
            epoch: routing.owned_epoch(shard),
        }
    }

    /// The epoch of its shard, which is higher at each node that has it later; `None` once another
    /// node may have it.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch<u32>> {
        let epoch = self
            .epoch
            .filter(|_| self.routing.owned_epoch(self.shard) == self.epoch)?;
        Some(Epoch::new(self.shard, epoch))
    }

    /// Marks something as wanted by the entity here; `None` once there may be one elsewhere. Where
    /// it is done, a [`FenceGuard`](greenroom_protocols_core::FenceGuard) refuses it after the next
    /// one has come.
    #[must_use]
    pub fn fence<T>(&self, value: T) -> Option<Fenced<T, u32>> {
        Some(Fenced::new(self.epoch()?, value))
    }
}
