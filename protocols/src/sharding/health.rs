//! What [`Sharding`] does with the health of a node, and what it knows about links and clocks.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use greenroom::System;
use greenroom::remote::{Peer, PeerState};
use greenroom_protocols_core::Health;
use greenroom_protocols_core::sharding::RegionInput;
use greenroom_resilience::logging;

use super::handle::Sharding;
use super::routing::RoutingTable;
use crate::host::DriverMsg;

impl Sharding {
    /// Sets this node's health. The shards of an impaired node move to healthy nodes, if there are
    /// any, within the [`impaired_handoff_timeout`]. A `Cluster` calls this.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the coordinator may not learn of the change. Call it again.
    ///
    /// [`impaired_handoff_timeout`]: super::ShardingConfig::impaired_handoff_timeout
    pub async fn set_health(&self, health: Health) {
        let routing = &self.routing;
        routing
            .is_impaired
            .store(health == Health::Impaired, Ordering::Relaxed);

        for (_, router) in routing.routers() {
            router.force_handoffs(routing.forced_handoff_limit());
        }

        let input = DriverMsg::Input(RegionInput::SetHealth(health));
        // A stopped region hosts no shards.
        let _ = self.region.tell(input).timeout(Duration::MAX).await;
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_impaired(&self) -> bool {
        self.routing.is_impaired.load(Ordering::Relaxed)
    }

    /// Sets whether this node's replica of the shard map has a slow disk. While it has, and the
    /// coordinator runs here, no node counts as healthy. A `Cluster` calls this.
    ///
    /// The leadership moves if any voter is healthy. Otherwise every node waits for slow disks,
    /// and all shards would move to a learner only because it writes too little to notice.
    pub fn set_log_slow(&self, is_slow: bool) {
        self.routing.is_log_slow.store(is_slow, Ordering::Relaxed);
    }

    /// Returns whether no running node could take the shards of `actor_type`, as of this node's
    /// last renewal. Their [owners](Self::owners) have then left, or are leaving.
    #[must_use]
    pub fn is_unhosted(&self, actor_type: &str) -> bool {
        self.routing.region.lock().is_unhosted(actor_type)
    }

    /// Returns whether the coordinator knew a healthy node at this node's last renewal.
    #[must_use]
    pub fn has_healthy_node(&self) -> bool {
        self.routing.region.lock().has_healthy_node()
    }

    /// Returns the duration of this node's latest lease, or `None` if it has never had one.
    #[must_use]
    pub fn granted_lease(&self) -> Option<Duration> {
        let region = self.routing.region.lock();
        (!region.lease_expiry().is_zero()).then(|| region.lease_duration())
    }

    /// Returns whether the coordinator runs on this node.
    #[must_use]
    pub fn is_coordinator(&self) -> bool {
        self.routing.reports.lock().is_some()
    }

    /// Returns for how long the coordinator has had no renewal from `node`, or `None` unless the
    /// coordinator runs on this node.
    #[must_use]
    pub fn silence_of(&self, node: &str) -> Option<Duration> {
        Some(self.routing.reports.lock().as_ref()?.silence(node))
    }

    /// Returns the names of the nodes that own shards, and to which this node has no connection, or
    /// which have [not acknowledged](Peer::unacknowledged_for) its messages for `patience`.
    #[must_use]
    pub fn unreachable_owners(&self, patience: Duration) -> Vec<String> {
        let is_cut = |peer: &&Peer| match peer.state() {
            PeerState::Connecting | PeerState::Disconnected => true,
            PeerState::Connected => peer.unacknowledged_for() > patience,
            _ => false,
        };

        let peers = self.routing.node.peers();
        let mut names: Vec<_> = peers
            .iter()
            .filter(is_cut)
            .map(|peer| peer.name().to_owned())
            .collect();

        let region = self.routing.region.lock();
        names.retain(|name| region.has_owner(|owner| owner.name() == name));

        names
    }

    /// Returns how far this node's wall clock is at least from that of most nodes, in either
    /// direction. Zero until a majority of the nodes has agreed on the time.
    #[must_use]
    pub fn clock_offset(&self) -> Duration {
        let offset = self.routing.clock_offset(self.system.wall_time());
        Duration::from_millis(offset.unsigned_abs())
    }

    /// Returns the time of this node's wall clock, or that of most nodes if it is further from them
    /// than [`max_clock_offset`](super::ShardingConfig::max_clock_offset).
    #[must_use]
    pub fn wall_time(&self) -> SystemTime {
        self.routing.wall_time(&self.system)
    }
}

impl RoutingTable {
    fn clock_offset(&self, local: SystemTime) -> i64 {
        self.cluster_time
            .lock()
            .map_or(0, |cluster_time| cluster_time.offset(local))
    }

    /// Returns [`Sharding::wall_time`], and logs the start and the end of a skew.
    pub(super) fn wall_time(&self, system: &System) -> SystemTime {
        let local = system.wall_time();
        let offset = self.clock_offset(local);
        let skew = Duration::from_millis(offset.unsigned_abs());
        let is_ahead = offset > 0;
        let is_skewed = skew > self.config.values().max_clock_offset;

        // The load keeps the usual case from writing to shared memory. The swap lets only one
        // thread log the change.
        let has_changed = self.is_clock_skewed.load(Ordering::Relaxed) != is_skewed
            && self.is_clock_skewed.swap(is_skewed, Ordering::Relaxed) != is_skewed;
        if has_changed {
            let node = self.node.name();
            if is_skewed {
                logging::warn!(
                    node, offset = ?skew, is_ahead,
                    "this node's wall clock differs from that of most nodes, so its timers follow \
                     theirs; synchronize the clock"
                );
            } else {
                logging::info!(node, "this node's wall clock agrees with most nodes");
            }
        }

        if !is_skewed {
            local
        } else if is_ahead {
            local.checked_sub(skew).unwrap_or(local)
        } else {
            local.checked_add(skew).unwrap_or(local)
        }
    }
}
