//! [`RoutingTable`]: this node's view of shard ownership, which it passes on to its routers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{self, Display};
use std::pin::pin;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join_all, select};
use greenroom::remote::routing::{
    RouterConfig, ShardOwner, ShardRoute, ShardRouter, route_keyed_actors,
};
use greenroom::remote::{Node, RemoteMessage};
use greenroom::{Actor, ActorRef, KeyedActors, SpawnError, SpawnKeyedActors};
use greenroom_machine::Machine;
use greenroom_protocols_core::sharding::{
    PauseReason, RegionInput, RegionOutput, ShardRegion, ShardingConfig, shard_of,
};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::coordinator::RenewLease;
use super::wall_clock::{ClusterTime, Reports};
use crate::membership::{MemberId, local_member_id};

/// This node's view of shard ownership.
pub(super) struct RoutingTable {
    pub(super) node: Node,
    pub(super) local_id: MemberId,
    pub(super) config: ShardingConfig,
    pub(super) region: Mutex<ShardRegion<MemberId>>,
    /// The instant from which the times passed to the region's state machine are measured.
    pub(super) started_at: Instant,
    pub(super) changed: Notify,
    /// The shard coordinator, if it runs on this node.
    pub(super) local_coordinator: Mutex<Option<ActorRef<RenewLease>>>,
    pub(super) coordinator_started: Notify,
    /// What that coordinator has heard from the nodes.
    pub(super) reports: Mutex<Option<Reports>>,
    pub(super) cluster_time: Mutex<Option<ClusterTime>>,
    /// Whether the wall clock was too far from that time at its last reading.
    pub(super) is_clock_skewed: AtomicBool,
    /// Whether the node's shards move without waiting long for their actors.
    pub(super) is_impaired: AtomicBool,
    /// See [`Sharding::set_log_slow`](super::Sharding::set_log_slow).
    pub(super) is_log_slow: AtomicBool,
    /// The router of each actor type that this node has started. Weak, because the leases of the
    /// actors refer to this table.
    routers: Mutex<BTreeMap<String, Weak<dyn ShardRouter>>>,
    /// The shards, with their epochs, whose handoffs may begin. A type without an entry has no such
    /// condition.
    allowed_handoffs: Mutex<BTreeMap<String, BTreeSet<(u32, u64)>>>,
}

impl RoutingTable {
    pub(super) fn new(node: &Node, weight: u32, config: ShardingConfig) -> Self {
        let local_id = local_member_id(node);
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
            local_coordinator: Mutex::default(),
            coordinator_started: Notify::new(),
            reports: Mutex::default(),
            cluster_time: Mutex::default(),
            is_clock_skewed: AtomicBool::new(false),
            is_impaired: AtomicBool::new(false),
            is_log_slow: AtomicBool::new(false),
            routers: Mutex::default(),
            allowed_handoffs: Mutex::default(),
        }
    }

    /// Spawns `actors`, and routes their messages according to this table.
    pub(super) async fn route<K, A>(
        &self,
        actors: SpawnKeyedActors<'_, K, A>,
    ) -> Result<(KeyedActors<K, A::Msg>, Arc<dyn ShardRouter>), SpawnError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        let config = RouterConfig {
            shard_count: self.config.values().shard_count,
            shard_of,
            buffer_size: self.config.values().buffer_size.max(1),
            handoff_timeout: self.config.values().handoff_timeout,
            lease_duration: self.config.values().lease_duration,
        };

        let (actors, router) = route_keyed_actors(&self.node, actors, config).await?;
        self.add_router(actors.name(), &router);
        Ok((actors, router))
    }

    fn add_router(&self, actor_type: &str, router: &Arc<dyn ShardRouter>) {
        // The lock keeps the region's actor from passing on a newer state in between.
        let mut routers = self.routers.lock();
        routers.insert(actor_type.to_owned(), Arc::downgrade(router));
        self.set_routes(actor_type, router);
        Arc::clone(router).set_lease(self.lease_expiry());
    }

    pub(super) fn allow_handoffs(&self, actor_type: &str, allowed: BTreeSet<(u32, u64)>) {
        let routers = self.routers.lock();
        {
            let mut by_type = self.allowed_handoffs.lock();
            if by_type.get(actor_type) == Some(&allowed) {
                return;
            }
            by_type.insert(actor_type.to_owned(), allowed);
        }

        if let Some(router) = routers.get(actor_type).and_then(Weak::upgrade) {
            self.set_routes(actor_type, &router);
        }
    }

    fn set_routes(&self, actor_type: &str, router: &Arc<dyn ShardRouter>) {
        let allowed = self.allowed_handoffs.lock().get(actor_type).cloned();
        let region = self.region.lock();
        let may_move = |shard| {
            let epoch = self.moving_epoch(&region, actor_type, shard);
            epoch.is_some_and(|epoch| {
                let allowed = allowed.as_ref();
                allowed.is_none_or(|allowed| allowed.contains(&(shard, epoch)))
            })
        };
        let route = |shard| ShardRoute {
            owner: region
                .last_owner(actor_type, shard)
                .map(|owner| ShardOwner {
                    node: owner.node.name().to_owned(),
                    epoch: owner.epoch,
                    is_local: owner.node == self.local_id,
                }),
            is_moving: may_move(shard),
        };
        let routes: Vec<_> = (0..self.config.values().shard_count).map(route).collect();

        let live_nodes = region
            .live_nodes()
            .iter()
            .map(|(member, is_impaired)| {
                let timeout = if *is_impaired {
                    self.config.values().impaired_handoff_timeout
                } else {
                    self.config.values().handoff_timeout
                };
                (member.name().to_owned(), timeout)
            })
            .collect();
        drop(region);

        router.force_handoffs(self.forced_handoff_limit());
        Arc::clone(router).set_routes(routes, live_nodes);
    }

    pub(super) fn forced_handoff_limit(&self) -> Option<Duration> {
        let is_impaired = self.is_impaired.load(Ordering::Relaxed);
        is_impaired.then_some(self.config.values().impaired_handoff_timeout)
    }

    /// Returns the actor types that this node has started, with their routers.
    pub(super) fn routers(&self) -> Vec<(String, Arc<dyn ShardRouter>)> {
        let routers = self.routers.lock();
        let upgrade = |(name, router): (&String, &Weak<_>)| Some((name.clone(), router.upgrade()?));
        routers.iter().filter_map(upgrade).collect()
    }

    /// Returns the actor types whose shards have been assigned.
    pub(super) fn assigned_types(&self) -> Vec<String> {
        let region = self.region.lock();
        region.actor_types().map(str::to_owned).collect()
    }

    pub(super) fn has_lease(&self) -> bool {
        self.started_at.elapsed() < self.region.lock().lease_expiry()
    }

    /// Returns the duration of the latest lease, which can be shorter than the configured one.
    pub(super) fn lease_duration(&self) -> Duration {
        self.region.lock().lease_duration()
    }

    pub(super) fn shard_of(&self, key: &(impl Display + ?Sized)) -> u32 {
        shard_of(&key.to_string(), self.config.values().shard_count)
    }

    /// Returns the epoch of `shard` if this node owns it and the lease is valid.
    pub(super) fn owned_epoch(&self, actor_type: &str, shard: u32) -> Option<u64> {
        let region = self.region.lock();
        region.owned_epoch(self.started_at.elapsed(), actor_type, shard)
    }

    pub(super) fn owned_epochs(&self, actor_type: &str) -> Vec<Option<u64>> {
        let region = self.region.lock();
        let now = self.started_at.elapsed();
        let epoch = |shard| region.owned_epoch(now, actor_type, shard);
        (0..self.config.values().shard_count).map(epoch).collect()
    }

    /// Returns the last known owner of each shard.
    pub(super) fn owners(&self, actor_type: &str) -> Vec<Option<MemberId>> {
        let region = self.region.lock();
        let owner = |shard| Some(region.last_owner(actor_type, shard)?.node.clone());
        (0..self.config.values().shard_count).map(owner).collect()
    }

    /// Returns the epoch of `shard` if it was last assigned to this node, even without a lease.
    pub(super) fn assigned_epoch(&self, actor_type: &str, shard: u32) -> Option<u64> {
        self.local_epoch(&self.region.lock(), actor_type, shard)
    }

    pub(super) fn assigned_epochs(&self, actor_type: &str) -> Vec<Option<u64>> {
        let region = self.region.lock();
        let epoch = |shard| self.local_epoch(&region, actor_type, shard);
        (0..self.config.values().shard_count).map(epoch).collect()
    }

    pub(super) fn moving_epochs(&self, actor_type: &str) -> Vec<Option<u64>> {
        let region = self.region.lock();
        let epoch = |shard| {
            let epoch = self.local_epoch(&region, actor_type, shard)?;
            let is_leaving =
                region.is_moving(actor_type, shard) || region.has_released(actor_type, shard);
            is_leaving.then_some(epoch)
        };
        (0..self.config.values().shard_count).map(epoch).collect()
    }

    fn moving_epoch(&self, region: &ShardRegion<MemberId>, name: &str, shard: u32) -> Option<u64> {
        let epoch = self.local_epoch(region, name, shard)?;
        region.is_moving(name, shard).then_some(epoch)
    }

    fn local_epoch(&self, region: &ShardRegion<MemberId>, name: &str, shard: u32) -> Option<u64> {
        let owner = region.last_owner(name, shard)?;
        (owner.node == self.local_id).then_some(owner.epoch)
    }

    /// Waits until this node's shards have been handed off, and their messages forwarded.
    pub(super) async fn wait_until_drained(&self) {
        loop {
            let changed = self.changed.notified();
            if self.region.lock().can_leave(self.started_at.elapsed()) {
                break;
            }

            let expired = sleep_until(self.lease_expiry());
            select(pin!(changed), pin!(expired)).await;
        }

        // A sender that has not learned of the move within a lease has stopped sending.
        let routers = self.routers();
        let grace = self.config.values().lease_duration;
        join_all(routers.into_iter().map(|(_, router)| router.settle(grace))).await;
    }

    /// Returns the time at which this node's lease expires unless it is renewed.
    pub(super) fn lease_expiry(&self) -> Instant {
        self.started_at + self.region.lock().lease_expiry()
    }

    /// Returns the epoch of the last known owner of `shard`.
    pub(super) fn last_epoch(&self, actor_type: &str, shard: u32) -> Option<u64> {
        Some(self.region.lock().last_owner(actor_type, shard)?.epoch)
    }

    /// Waits until `shard` has lost the owner that it has when this is first polled, or else
    /// its first one, to which the messages that have waited for it are sent.
    pub(super) async fn reassigned(&self, actor_type: &str, shard: u32) {
        let mut first = None;
        loop {
            let changed = self.changed.notified();
            let epoch = self.last_epoch(actor_type, shard);
            first = first.or(epoch);

            if epoch != first {
                return;
            }

            changed.await;
        }
    }

    /// Logs that the lease has ended at `expiry`. A large `noticed_after` shows a paused process.
    fn log_lapse(&self, expiry: Duration) {
        let noticed_after = self.started_at.elapsed().saturating_sub(expiry);
        logging::warn!(
            node = self.node.name(),
            ?noticed_after,
            "the shard lease has expired, because this node was paused or got no renewal; its \
             shards stand still until the next renewal, and may move to other nodes"
        );
    }

    /// Logs one line for each actor type, with the number of shards that each new owner receives.
    pub(super) fn log_assignment(&self, owners: &BTreeMap<String, BTreeMap<u32, MemberId>>) {
        for (actor_type, owners) in owners {
            let mut counts = BTreeMap::<_, u32>::new();
            for owner in owners.values() {
                *counts.entry(owner.name()).or_default() += 1;
            }

            logging::info!(
                %actor_type, node = %self.local_id, shards = owners.len(), to = ?counts,
                "shards assigned"
            );
        }
    }
}

/// An adapter that lets a `Driver` actor run the shard region's state machine, which is stored in
/// the shared [`RoutingTable`]. Only lease renewals are left as outputs.
pub(super) struct SharedRegion {
    routing: Arc<RoutingTable>,
    renewals: VecDeque<RegionOutput>,
}

impl SharedRegion {
    pub(super) fn new(routing: &Arc<RoutingTable>) -> Self {
        let mut region = Self {
            routing: Arc::clone(routing),
            renewals: VecDeque::new(),
        };
        // The empty step collects the outputs that the region has from its creation.
        region.step(|_| {});
        region
    }

    /// Changes the region, and then the routers. They get the lease last, because a renewed lease
    /// must not make the routes from before its expiry valid again.
    fn step(&mut self, change: impl FnOnce(&mut ShardRegion<MemberId>)) {
        let routing = &*self.routing;
        let weak_routers = routing.routers.lock();
        let routers = || {
            weak_routers
                .iter()
                .filter_map(|(name, router)| Some((name, router.upgrade()?)))
        };

        let mut region = routing.region.lock();
        let old_expiry = region.lease_expiry();
        let old_reason = region.pause().and_then(|pause| pause.reason);
        change(&mut region);
        let reason = region.pause().and_then(|pause| pause.reason);

        // The lease can expire after the driver has read the clock. The region then overlooks the
        // lapse, but other threads may have seen it, and wait for its end.
        let mut has_changed =
            region.lease_expiry() > old_expiry && routing.started_at.elapsed() >= old_expiry;
        let outputs: Vec<_> = std::iter::from_fn(|| region.poll_output()).collect();
        let has_lapsed = outputs.contains(&RegionOutput::Evict);
        drop(region);

        for output in outputs {
            match output {
                RegionOutput::RenewLease(..) => self.renewals.push_back(output),
                RegionOutput::Evict => {
                    for (_, router) in routers() {
                        router.evict();
                    }
                }
                RegionOutput::RefreshRoutes => has_changed = true,
            }
        }

        let expiry = routing.lease_expiry();
        for (actor_type, router) in routers() {
            if has_changed {
                routing.set_routes(actor_type, &router);
            }
            router.set_lease(expiry);
        }

        if has_changed {
            routing.changed.notify_waiters();
        }

        drop(weak_routers);
        if has_lapsed {
            routing.log_lapse(old_expiry);
        }
        if reason != old_reason {
            log_pause(reason);
        }
    }
}

fn log_pause(reason: Option<PauseReason>) {
    match reason {
        None => logging::info!("timers, tasks and sagas are resumed"),
        Some(PauseReason::Operator) => logging::warn!(
            "an operator has paused timers, tasks and sagas; run `greenroom tasks resume`"
        ),
        Some(PauseReason::Restore) => logging::warn!(
            "timers, tasks and sagas are paused after a restore; check what they would repeat, \
             and run `greenroom tasks resume`"
        ),
    }
}

impl Machine for SharedRegion {
    type Input = RegionInput<MemberId>;
    type Output = RegionOutput;

    fn handle(&mut self, now: Duration, input: RegionInput<MemberId>) {
        self.step(|region| region.handle(now, input));
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.step(|region| region.handle_timeout(now));
    }

    fn poll_output(&mut self) -> Option<RegionOutput> {
        self.renewals.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.routing.region.lock().poll_timeout()
    }
}

impl fmt::Debug for RoutingTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoutingTable")
            .field("local_id", &self.local_id)
            .finish_non_exhaustive()
    }
}
