//! [`RoutingTable`]: this node's view of shard ownership, shared with its entities and proxies.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, select};
use greenroom::ActorRef;
use greenroom::remote::Node;
use greenroom_machine::Machine;
use greenroom_protocols_core::sharding::{
    Handoff, HandoffPhase, Owner, RegionInput, RegionOutput, ShardRegion, ShardingConfig, shard_of,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, RwLockReadGuard};
use tokio::time::{Instant, sleep_until};

use super::coordinator::RenewLease;
use crate::membership::{MemberId, local_member_id};

/// This node's view of shard ownership.
pub(super) struct RoutingTable {
    pub(super) node: Node,
    pub(super) local_id: MemberId,
    pub(super) config: ShardingConfig,
    region: Mutex<ShardRegion<MemberId>>,
    /// The instant from which the times passed to the region's state machine are measured.
    pub(super) started_at: Instant,
    pub(super) changed: Notify,
    /// One lock per shard. Senders hold it for reading; a handoff acquires it for writing to wait
    /// for them.
    send_locks: Vec<RwLock<()>>,
    /// The shard coordinator, if it runs on this node.
    pub(super) local_coordinator: Mutex<Option<ActorRef<RenewLease>>>,
    /// The locally hosted entities, by entity type.
    pub(super) entity_types: Mutex<BTreeMap<String, Arc<dyn AnyLocalEntities>>>,
}

/// A type-erased set of the entities of one type on this node.
pub(super) trait AnyLocalEntities: Send + Sync {
    /// Stops the entities in `shards` after they have handled their queued messages.
    fn drain(&self, shards: Vec<u32>) -> BoxFuture<'static, ()>;

    /// Kills all entities immediately.
    fn kill_all(&self);
}

/// A permit to send to a shard. A handoff of the shard waits until the guard is dropped.
pub(super) struct RouteGuard<'a> {
    pub(super) owner: Owner<MemberId>,
    _send_lock: RwLockReadGuard<'a, ()>,
}

impl RoutingTable {
    pub(super) fn new(node: &Node, weight: u32, config: ShardingConfig) -> Self {
        let local_id = local_member_id(node);
        let send_locks = (0..config.shard_count).map(|_| RwLock::default()).collect();
        Self {
            node: node.clone(),
            region: Mutex::new(ShardRegion::new(
                Duration::ZERO,
                local_id.clone(),
                weight,
                config.clone(),
            )),
            local_id,
            config,
            started_at: Instant::now(),
            changed: Notify::new(),
            send_locks,
            local_coordinator: Mutex::default(),
            entity_types: Mutex::default(),
        }
    }

    pub(super) fn shard_of(&self, key: &(impl Display + ?Sized)) -> u32 {
        shard_of(&key.to_string(), self.config.shard_count)
    }

    /// Returns the epoch of `shard` if this node owns it and the lease is valid.
    pub(super) fn owned_epoch(&self, shard: u32) -> Option<u64> {
        self.region
            .lock()
            .owned_epoch(self.started_at.elapsed(), shard)
    }

    /// Returns the last known owner of each shard.
    pub(super) fn owners(&self) -> Vec<Option<MemberId>> {
        let region = self.region.lock();
        let owner = |shard| region.last_owner(shard).map(|owner| owner.node.clone());
        (0..self.config.shard_count).map(owner).collect()
    }

    /// Waits until this node's shards have been handed off.
    pub(super) async fn wait_until_drained(&self) {
        loop {
            let changed = self.changed.notified();
            if self.region.lock().can_leave(self.started_at.elapsed()) {
                return;
            }
            let expired = sleep_until(self.lease_expiry());
            select(pin!(changed), pin!(expired)).await;
        }
    }

    /// Returns the time at which this node's lease expires unless it is renewed.
    pub(super) fn lease_expiry(&self) -> Instant {
        self.started_at + self.region.lock().lease_expiry()
    }

    /// Waits until `shard` has a known owner, and returns a permit to send to it.
    pub(super) async fn route(&self, shard: u32) -> RouteGuard<'_> {
        loop {
            let changed = self.changed.notified();
            let send_lock = self.send_locks[shard as usize].read().await;
            let now = self.started_at.elapsed();
            let owner = self.region.lock().owner(now, shard).cloned();
            if let Some(owner) = owner {
                return RouteGuard {
                    owner,
                    _send_lock: send_lock,
                };
            }
            drop(send_lock);
            changed.await;
        }
    }

    /// Returns the epoch of the last known owner of `shard`.
    pub(super) fn last_epoch(&self, shard: u32) -> Option<u64> {
        self.region.lock().last_owner(shard).map(|it| it.epoch)
    }

    /// Waits until the [last epoch](Self::last_epoch) of `shard` differs from `epoch`.
    pub(super) async fn reassigned(&self, shard: u32, epoch: Option<u64>) {
        loop {
            let changed = self.changed.notified();
            if self.last_epoch(shard) != epoch {
                return;
            }
            changed.await;
        }
    }

    /// Performs this node's part of one phase of a shard handoff: flushes the messages sent to the
    /// shards, or stops their local entities.
    pub(super) async fn run_handoff_step(&self, handoff: &Handoff) {
        match handoff.step.phase {
            HandoffPhase::Buffer => {
                // No new routes are granted for these shards, so acquiring the write locks waits
                // for the last sends in progress.
                let send_locks = handoff.shards.iter();
                let send_locks =
                    send_locks.filter_map(|shard| self.send_locks.get(*shard as usize));
                drop(join_all(send_locks.map(RwLock::write)).await);
                self.flush(&handoff.shards).await;
            }
            HandoffPhase::Drain => {
                let owned = handoff.shards.iter().copied();
                let owned = owned.filter(|shard| self.owned_epoch(*shard).is_some());
                self.drain(owned.collect()).await;
            }
            HandoffPhase::Assign => {}
        }
    }

    /// Stops the local entities in `shards` after they have handled their queued messages.
    pub(super) async fn drain(&self, shards: Vec<u32>) {
        let entity_types: Vec<_> = self.entity_types.lock().values().cloned().collect();
        join_all(
            entity_types
                .iter()
                .map(|entities| entities.drain(shards.clone())),
        )
        .await;
    }

    /// Waits until all messages sent to `shards` have reached their owners.
    async fn flush(&self, shards: &[u32]) {
        let owners = {
            let region = self.region.lock();
            let owners = shards.iter().filter_map(|shard| region.last_owner(*shard));
            let mut names: Vec<_> = owners.map(|owner| owner.node.name().to_owned()).collect();
            names.sort_unstable();
            names.dedup();
            names
        };
        let peers = self.node.peers().into_iter();
        let peers = peers.filter(|peer| owners.iter().any(|name| name == peer.name()));
        // Use a lookup as a barrier: any response means that all earlier messages have arrived.
        let barriers = peers.map(|peer| async move { drop(peer.lookup::<RenewLease>("").await) });
        join_all(barriers).await;
    }

    /// Logs one line for a handoff, with the number of shards that each new owner receives.
    pub(super) fn log_assignment(&self, group: &str, owners: &BTreeMap<u32, MemberId>) {
        let mut counts = BTreeMap::<_, u32>::new();
        for owner in owners.values() {
            *counts.entry(owner.name()).or_default() += 1;
        }
        if !counts.is_empty() {
            tracing::info!(
                %group, node = %self.local_id, shards = owners.len(), to = ?counts,
                "shards assigned"
            );
        }
    }
}

/// An adapter that lets a `Driver` actor run the shard region's state machine, which is stored in
/// the shared [`RoutingTable`].
pub(super) struct SharedRegion(pub(super) Arc<RoutingTable>);

impl Machine for SharedRegion {
    type Input = RegionInput<MemberId>;
    type Output = RegionOutput;

    fn handle(&mut self, now: Duration, input: RegionInput<MemberId>) {
        self.0.region.lock().handle(now, input);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.0.region.lock().handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<RegionOutput> {
        self.0.region.lock().poll_output()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.0.region.lock().poll_timeout()
    }
}

impl fmt::Debug for RoutingTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoutingTable")
            .field("local_id", &self.local_id)
            .finish_non_exhaustive()
    }
}
