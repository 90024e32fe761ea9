//! [`ShardLease`]: time-limited ownership of a shard, and the source of fencing tokens.

use std::sync::Arc;

use greenroom_protocols_core::{Epoch, Fenced};

use super::routing::RoutingTable;

/// A lease on the shard that contains an entity. While it is valid, no other node owns the shard.
/// Cheap to clone.
///
/// Each method call checks the lease against the clock. The process can pause right after such a
/// check, so protect writes to external systems with [`fence`](Self::fence).
#[derive(Debug, Clone)]
pub struct ShardLease {
    routing: Arc<RoutingTable>,
    entity_type: Arc<str>,
    shard: u32,
    epoch: Option<u64>,
}

impl ShardLease {
    pub(super) fn new(routing: &Arc<RoutingTable>, entity_type: &Arc<str>, shard: u32) -> Self {
        Self {
            routing: Arc::clone(routing),
            entity_type: Arc::clone(entity_type),
            shard,
            epoch: routing.owned_epoch(entity_type, shard),
        }
    }

    /// Returns the shard's epoch, a fencing token that increases with each new owner. Returns
    /// `None` once another node may own the shard.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch<u32>> {
        let epoch = self
            .epoch
            .filter(|_| self.routing.owned_epoch(&self.entity_type, self.shard) == self.epoch)?;
        Some(Epoch::new(self.shard, epoch))
    }

    /// Attaches the shard's epoch to `value`. Returns `None` once another node may own the shard.
    ///
    /// At the destination, a [`FenceGuard`](greenroom_protocols_core::FenceGuard) rejects the value
    /// if it has already seen a higher epoch.
    #[must_use]
    pub fn fence<T>(&self, value: T) -> Option<Fenced<T, u32>> {
        Some(Fenced::new(self.epoch()?, value))
    }
}
