//! [`ShardLease`]: time-limited ownership of a shard, and the source of fencing tokens.

use std::sync::Arc;

use greenroom_protocols_core::{Epoch, Fenced};

use super::routing::RoutingTable;

/// A lease on the shard that contains an actor. While it is valid, no other node owns the shard.
/// Cheap to clone.
///
/// Each method call checks the lease against the clock. The process can pause right after such a
/// check, so protect writes to external systems with [`fence`](Self::fence).
#[derive(Debug, Clone)]
pub struct ShardLease {
    routing: Arc<RoutingTable>,
    actor_type: Arc<str>,
    shard: u32,
    epoch: Option<u64>,
}

impl ShardLease {
    pub(super) fn new(routing: &Arc<RoutingTable>, actor_type: &Arc<str>, shard: u32) -> Self {
        Self {
            routing: Arc::clone(routing),
            actor_type: Arc::clone(actor_type),
            shard,
            // Not `owned_epoch`: another thread may be about to extend a lease that has just
            // expired, and would then not evict an actor that can never use it.
            epoch: routing.assigned_epoch(actor_type, shard),
        }
    }

    /// Returns the shard's epoch, a fencing token that increases with each new owner. Returns
    /// `None` once another node may own the shard.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch<u32>> {
        let epoch = self.epoch?;
        let is_current = self.routing.owned_epoch(&self.actor_type, self.shard) == Some(epoch);
        is_current.then(|| Epoch::new(self.shard, epoch))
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use greenroom::System;
    use greenroom::remote::Node;
    use greenroom_machine::Machine;
    use greenroom_protocols_core::sharding::{LeaseGrant, RegionInput, ShardingConfig};

    use super::*;
    use crate::sharding::routing::SharedRegion;

    #[tokio::test(start_paused = true)]
    async fn lease_that_is_created_during_a_renewal_becomes_valid() {
        let system = System::new("test");
        let node = Node::builder("a", "127.0.0.1:0").start(&system).await;
        let config = ShardingConfig::default();
        let duration = config.values().lease_duration;
        let routing = Arc::new(RoutingTable::new(&node.unwrap(), 1, config));
        let mut region = SharedRegion::new(&routing);
        let owners = vec![(routing.local_id.clone(), vec![(0, 7)])];
        let grant = LeaseGrant {
            owners: [("carts".to_owned(), owners)].into(),
            ..LeaseGrant::default()
        };

        region.handle(duration / 2, RegionInput::Granted(1, grant));

        // The region's actor has read the clock, and is preempted before it handles the grant.
        let read_at = duration.mul_f64(0.9) - Duration::from_millis(1);
        tokio::time::advance(duration).await;
        let lease = ShardLease::new(&routing, &Arc::from("carts"), 0);
        assert_eq!(lease.epoch(), None);

        let changed = routing.changed.notified();
        region.handle(read_at, RegionInput::Granted(2, LeaseGrant::default()));
        assert_eq!(lease.epoch(), Some(Epoch::new(0, 7)));
        assert!(changed.now_or_never().is_some(), "nobody learns of it");
    }
}
