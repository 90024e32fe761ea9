//! [`View`]: what a node knows of all shards, as its entities and envoys look at it.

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

/// What a node knows of all shards.
pub(super) struct RoutingTable {
    pub(super) node: Node,
    pub(super) local_id: MemberId,
    pub(super) config: ShardingConfig,
    region: Mutex<ShardRegion<MemberId>>,
    /// When the tenant's clock began.
    pub(super) started_at: Instant,
    pub(super) changed: Notify,
    /// Who sends something to a shard is in its gate.
    send_locks: Vec<RwLock<()>>,
    /// The desk of this node, when it leads.
    pub(super) local_coordinator: Mutex<Option<ActorRef<RenewLease>>>,
    /// What has entities here.
    pub(super) entity_types: Mutex<BTreeMap<String, Arc<dyn AnyLocalEntities>>>,
}

/// Entities of one kind at this node.
pub(super) trait AnyLocalEntities: Send + Sync {
    /// Ends those of these shards, after what has come for them.
    fn drain(&self, shards: Vec<u32>) -> BoxFuture<'static, ()>;

    /// Ends all at once.
    fn kill_all(&self);
}

/// The right to send something to a shard, which stays where it is meanwhile.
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

    /// The shard of a key.
    pub(super) fn shard_of(&self, key: &(impl Display + ?Sized)) -> u32 {
        shard_of(&key.to_string(), self.config.shard_count)
    }

    /// The epoch in which this node has a shard, if it has.
    pub(super) fn owned_epoch(&self, shard: u32) -> Option<u64> {
        self.region
            .lock()
            .owned_epoch(self.started_at.elapsed(), shard)
    }

    /// Who has which shard, as far as this node knows.
    pub(super) fn owners(&self) -> Vec<Option<MemberId>> {
        let region = self.region.lock();
        let owner = |shard| region.last_owner(shard).map(|owner| owner.node.clone());
        (0..self.config.shard_count).map(owner).collect()
    }

    /// Waits until others have all that this node had.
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

    /// When this node knows nothing any more, unless it is told again before.
    pub(super) fn lease_expiry(&self) -> Instant {
        self.started_at + self.region.lock().lease_expiry()
    }

    /// Waits until it is known who has a shard.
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

    /// Does this node's part of a move.
    pub(super) async fn run_handoff_step(&self, handoff: &Handoff) {
        match handoff.step.phase {
            HandoffPhase::Buffer => {
                // Nobody can enter any more, so all who have sent something have done so.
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

    /// Ends all that is here of these shards, after what has come for it.
    pub(super) async fn drain(&self, shards: Vec<u32>) {
        let entity_types: Vec<_> = self.entity_types.lock().values().cloned().collect();
        join_all(
            entity_types
                .iter()
                .map(|entities| entities.drain(shards.clone())),
        )
        .await;
    }

    /// Waits until all that was sent to these shards has arrived.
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
        // An answer, whatever it is, comes after what was sent before the question.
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

/// The tenant of a view, as a machine that a driver runs.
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
