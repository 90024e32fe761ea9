//! [`Sharding`]: the public handle for cluster sharding, and its builder.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::prelude::*;
use greenroom::remote::routing::{RouterStats, ShardRouter};
use greenroom::remote::{Node, RemoteMessage};
use greenroom::{Actor, KeyedActors, ShutdownPhase, SpawnKeyedActors, System};
use greenroom_protocols_core::sharding::{
    Intake, LeaseRenewal, RegionInput, ShardMap, ShardingConfig, shard_of,
};
use tokio::time::timeout;

use super::lease::ShardLease;
use super::region::RegionHost;
use super::routing::RoutingTable;
use crate::host::DriverMsg;
use crate::membership::MemberId;
use crate::replicated_log::ReplicatedLog;

/// How much longer than the handoff timeout a system shutdown waits for the shards to move.
const LEAVE_MARGIN: Duration = Duration::from_secs(10);

/// How long a system shutdown first waits for another node to take over as the coordinator.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to this node's shard region, which hosts sharded actors and routes messages to them.
/// Cheap to clone.
#[derive(Debug, Clone)]
#[doc(alias = "ClusterSharding", alias = "virtual actor", alias = "grain")]
pub struct Sharding {
    pub(super) system: System,
    pub(super) routing: Arc<RoutingTable>,
    pub(super) region: ActorRef<DriverMsg<RegionHost>>,
    /// This node's replica of the shard map, if it has one.
    pub(super) log: Option<ReplicatedLog<ShardMap<MemberId>>>,
}

/// A builder for [`Sharding`], created by [`Sharding::builder`].
#[derive(Debug)]
#[must_use = "sharding does not run until `start` is called"]
pub struct ShardingBuilder {
    node: Node,
    name: String,
    coordinator_log: Option<ReplicatedLog<ShardMap<MemberId>>>,
    weight: u32,
    config: ShardingConfig,
}

impl Sharding {
    /// Returns a builder for the region of `node` in the sharding group `name`. All nodes of the
    /// group must use the same name.
    pub fn builder(node: &Node, name: &str) -> ShardingBuilder {
        ShardingBuilder {
            node: node.clone(),
            name: name.to_owned(),
            coordinator_log: None,
            weight: 1,
            config: ShardingConfig::default(),
        }
    }

    /// Returns the names of the actor types that this node has started, or that have shards.
    #[must_use]
    pub fn actor_types(&self) -> BTreeSet<String> {
        let started = self.routing.routers().into_iter().map(|(name, _)| name);
        started.chain(self.routing.assigned_types()).collect()
    }

    /// Returns the last known owner of each shard of `actor_type`, indexed by shard number. An
    /// entry is `None` until this node has learned the owner.
    #[must_use]
    pub fn owners(&self, actor_type: &str) -> Vec<Option<MemberId>> {
        self.routing.owners(actor_type)
    }

    /// Returns whether this node currently owns the actor of `actor_type` with `key`.
    #[must_use]
    pub fn is_local(&self, actor_type: &str, key: &(impl Display + ?Sized)) -> bool {
        let shard = self.routing.shard_of(key);
        self.routing.owned_epoch(actor_type, shard).is_some()
    }

    /// Waits until the shard of `key` has lost the owner that it has when this is first polled.
    #[doc(hidden)]
    pub async fn reassigned(&self, actor_type: &str, key: &str) {
        self.routing
            .reassigned(actor_type, self.shard_of(key))
            .await;
    }

    /// Returns a future that completes when the owner of any shard may have changed.
    #[doc(hidden)]
    pub fn routes_changed(&self) -> impl Future<Output = ()> {
        self.routing.changed.notified()
    }

    /// Returns whether this node has a lease from the coordinator. Without one, it runs no actor,
    /// and its messages to actors wait.
    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.routing.has_lease()
    }

    /// Returns a random number. It depends on the node's name and generation, because systems with
    /// a fixed seed draw the same numbers, also after a restart.
    #[doc(hidden)]
    #[must_use]
    pub fn unique_number(&self, system: &System) -> u64 {
        let node = &self.routing.node;
        let name = u64::from(crc32c::crc32c(node.name().as_bytes())) << 32;
        system.random() ^ name ^ node.generation().number()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn lease_expiry(&self) -> tokio::time::Instant {
        self.routing.lease_expiry()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn lease_duration(&self) -> Duration {
        self.routing.lease_duration()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn shard_count(&self) -> u32 {
        self.routing.config.values().shard_count
    }

    #[doc(hidden)]
    #[must_use]
    pub fn shard_of(&self, key: &str) -> u32 {
        shard_of(key, self.shard_count())
    }

    /// Returns a key for each shard, which is `prefix` with a number.
    #[doc(hidden)]
    #[must_use]
    pub fn key_per_shard(&self, prefix: &str) -> Vec<String> {
        let mut keys = BTreeMap::new();
        for number in 0_u64.. {
            let key = format!("{prefix}{number}");
            keys.entry(self.shard_of(&key)).or_insert(key);
            if keys.len() == self.shard_count() as usize {
                break;
            }
        }
        keys.into_values().collect()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn last_owner(&self, actor_type: &str, shard: u32) -> Option<MemberId> {
        let region = self.routing.region.lock();
        Some(region.last_owner(actor_type, shard)?.node.clone())
    }

    /// Returns the epoch of `shard` if it is assigned to this node, and is not asked to move.
    #[doc(hidden)]
    #[must_use]
    pub fn kept_epoch(&self, actor_type: &str, shard: u32) -> Option<u64> {
        let is_moving = self.routing.region.lock().is_moving(actor_type, shard);
        let epoch = self.routing.assigned_epoch(actor_type, shard);
        epoch.filter(|_| !is_moving)
    }

    /// Returns the epoch of `shard` if this node owns it and the lease is valid.
    #[doc(hidden)]
    #[must_use]
    pub fn owned_epoch(&self, actor_type: &str, shard: u32) -> Option<u64> {
        self.routing.owned_epoch(actor_type, shard)
    }

    /// Returns the [`owned_epoch`](Self::owned_epoch) of each shard.
    #[doc(hidden)]
    #[must_use]
    pub fn owned_epochs(&self, actor_type: &str) -> Vec<Option<u64>> {
        self.routing.owned_epochs(actor_type)
    }

    /// Returns the epoch of each shard whose last known owner is this node, even without a lease.
    #[doc(hidden)]
    #[must_use]
    pub fn assigned_epochs(&self, actor_type: &str) -> Vec<Option<u64>> {
        self.routing.assigned_epochs(actor_type)
    }

    /// Returns the epoch of each shard that this node is asked to give up. That includes one that
    /// it has released, until the next owner is known.
    #[doc(hidden)]
    #[must_use]
    pub fn moving_epochs(&self, actor_type: &str) -> Vec<Option<u64>> {
        self.routing.moving_epochs(actor_type)
    }

    /// From now on, lets the handoff of a shard of `actor_type` begin only if it is among `allowed`
    /// with its epoch. Until then, its actors work as usual.
    #[doc(hidden)]
    pub fn allow_handoffs(&self, actor_type: &str, allowed: BTreeSet<(u32, u64)>) {
        self.routing.allow_handoffs(actor_type, allowed);
    }

    /// Returns whether this node has ever learned of an owner for `key`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_owner(&self, actor_type: &str, key: &str) -> bool {
        self.last_epoch(actor_type, key).is_some()
    }

    /// Returns the epoch of the last known owner of `key`.
    #[doc(hidden)]
    #[must_use]
    pub fn last_epoch(&self, actor_type: &str, key: &str) -> Option<u64> {
        self.routing.last_epoch(actor_type, self.shard_of(key))
    }

    /// Returns the number of shards of `actor_type` that this node owns now.
    #[must_use]
    pub fn local_shard_count(&self, actor_type: &str) -> usize {
        (0..self.shard_count())
            .filter_map(|shard| self.routing.owned_epoch(actor_type, shard))
            .count()
    }

    /// Returns the counters of each actor type that this node has started.
    #[doc(hidden)]
    #[must_use]
    pub fn router_stats(&self) -> Vec<(String, RouterStats)> {
        self.routing
            .routers()
            .into_iter()
            .map(|(name, router)| (name, router.stats()))
            .collect()
    }

    /// Changes this node's [weight](ShardingBuilder::weight). The shards are rebalanced in the
    /// background. Has no effect once the region has stopped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the weight is unchanged.
    pub async fn set_weight(&self, weight: u32) {
        let input = DriverMsg::Input(RegionInput::SetWeight(weight));
        // A stopped region hosts no shards, whatever its weight.
        let _ = self.region.tell(input).await;
    }

    /// Sets which shards this node may be given. A `Cluster` calls this.
    #[doc(hidden)]
    pub async fn set_intake(&self, intake: Intake) {
        let input = DriverMsg::Input(RegionInput::SetIntake(intake));
        // A stopped region gets no shards.
        let _ = self.region.tell(input).timeout(Duration::MAX).await;
    }

    /// Hands off all of this node's shards, if another node can take them, and stops accepting new
    /// ones. A system shutdown does this automatically before it stops any actor.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the handoff continues.
    pub async fn leave(&self) {
        let input = DriverMsg::Input(RegionInput::SetWeight(0));
        let sent = self.region.tell(input).await;

        // If the region actor has stopped, the node has already left.
        if sent.is_ok() {
            self.routing.wait_until_drained().await;
        }
    }

    /// Registers the actor type `name`, with one actor per key on one node at a time.
    ///
    /// The actors run only on the nodes that have called this. `factory` builds them from the key
    /// and the lease on its shard. Other nodes reach them through
    /// [`sharded_client`](Self::sharded_client).
    ///
    /// [`KeyedActors::get`] rejects a key whose text does not parse back to an equal key; see
    /// [`encode_key`](greenroom::codec::encode_key).
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if `name` is taken or longer than 256 bytes, the node has 1,024
    /// types, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the supporting actors may already be running.
    pub async fn sharded_actors<K, A>(
        &self,
        name: &str,
        factory: impl Fn(&K, ShardLease) -> A + Send + Sync + 'static,
    ) -> Result<KeyedActors<K, A::Msg>, SpawnError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        self.sharded_actors_with(name, factory, |options| options)
            .await
    }

    /// Like [`sharded_actors`](Self::sharded_actors), but `configure` sets the options that keyed
    /// actors have, such as passivation, the mailbox and supervision. They apply to this node.
    ///
    /// # Errors
    ///
    /// Same as [`sharded_actors`](Self::sharded_actors).
    ///
    /// # Cancel safety
    ///
    /// Same as [`sharded_actors`](Self::sharded_actors).
    pub async fn sharded_actors_with<K, A>(
        &self,
        name: &str,
        factory: impl Fn(&K, ShardLease) -> A + Send + Sync + 'static,
        configure: impl FnOnce(SpawnKeyedActors<'_, K, A>) -> SpawnKeyedActors<'_, K, A>,
    ) -> Result<KeyedActors<K, A::Msg>, SpawnError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        self.check_limits(name)?;

        let routing = Arc::clone(&self.routing);
        let actor_type = Arc::from(name);
        let factory = move |key: &K| {
            let lease = ShardLease::new(&routing, &actor_type, routing.shard_of(key));
            factory(key, lease)
        };

        let actors = configure(self.system.keyed_actors(name, factory));
        let (actors, router) = self.routing.route(actors).await?;

        let host = host_shards(self.region.clone(), name.to_owned(), router);
        self.system.spawn_task(host);

        Ok(actors)
    }

    /// Refuses a type that would make the coordinator ignore this node's lease renewals.
    fn check_limits(&self, name: &str) -> Result<(), SpawnError> {
        let max_len = LeaseRenewal::MAX_ACTOR_TYPE_LEN;
        let max_types = LeaseRenewal::MAX_ACTOR_TYPES;
        if name.len() <= max_len && self.routing.routers().len() < max_types {
            return Ok(());
        }

        Err(SpawnError::Failed(Failure::message(format!(
            "cannot start the type {name:?}: a node can have {max_types} types, with \
             names of up to {max_len} bytes"
        ))))
    }

    /// Returns a handle to the actors of type `name`, without hosting any on this node. Their
    /// messages wait until a node has started the type.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if `name` is taken or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing is left running.
    pub async fn sharded_client<K, M>(&self, name: &str) -> Result<KeyedActors<K, M>, SpawnError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        M: RemoteMessage,
    {
        let actors = self
            .system
            .keyed_actors(name, |_: &K| NotHosted(PhantomData));
        let (actors, _) = self.routing.route(actors).await?;
        Ok(actors)
    }
}

/// Asks for shards of `actor_type`, and reports each one that its router has released.
fn host_shards(
    region: ActorRef<DriverMsg<RegionHost>>,
    actor_type: String,
    router: Arc<dyn ShardRouter>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // A region that has stopped renews no lease, so its shards move anyway.
        let report = async |input| {
            let _ = region
                .tell(DriverMsg::Input(input))
                .timeout(Duration::MAX)
                .await;
        };

        report(RegionInput::Host(actor_type.clone())).await;

        while let Some(released) = Arc::clone(&router).release_moving().await {
            for (shard, epoch) in released {
                let actor_type = actor_type.clone();
                report(RegionInput::Released {
                    actor_type,
                    shard,
                    epoch,
                })
                .await;
            }
        }
    })
}

/// The actor of an actor type for which this node gets no shards.
struct NotHosted<M>(PhantomData<fn(M)>);

impl<M: Send + 'static> Actor for NotHosted<M> {
    type Msg = M;

    async fn handle(&mut self, _: M, _: &mut Context<Self>) -> ActorResult {
        Err(Failure::message("this node does not host the type"))
    }
}

impl ShardingBuilder {
    /// Makes this node run the shard coordinator whenever it is the leader of `log`. Set this on
    /// every node that has a replica of the log.
    pub fn coordinator_log(mut self, log: &ReplicatedLog<ShardMap<MemberId>>) -> Self {
        self.coordinator_log = Some(log.clone());
        self
    }

    /// Sets this node's share of the shards, relative to the weights of the other nodes. A node
    /// with weight 0 hosts no sharded actors but can send to those on other nodes. Default: 1.
    pub fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// Sets the shard count, lease duration and hashing algorithm. See [`ShardingConfig`] for the
    /// defaults.
    pub fn config(mut self, config: ShardingConfig) -> Self {
        self.config = config;
        self
    }

    /// Starts this node's shard region in `system`.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`], most likely because the system already has a region with this
    /// name.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the region may still have started.
    pub async fn start(self, system: &System) -> Result<Sharding, SpawnError> {
        self.start_boxed(system).await
    }

    fn start_boxed(self, system: &System) -> BoxFuture<'_, Result<Sharding, SpawnError>> {
        Box::pin(async move {
            let Self {
                node,
                name,
                coordinator_log: log,
                weight,
                config,
            } = self;

            let leave_timeout = config
                .values()
                .handoff_timeout
                .saturating_add(LEAVE_MARGIN + RESIGN_TIMEOUT)
                // A handoff can first wait for the attempts of tasks.
                .saturating_add(system.shutdown_timeout());

            let routing = Arc::new(RoutingTable::new(&node, weight, config));
            let sharding = Sharding {
                system: system.clone(),
                region: RegionHost::spawn(system, &routing, name, log.clone()).await?,
                routing,
                log: log.clone(),
            };

            let handle = sharding.clone();
            system.on_shutdown(
                ShutdownPhase::Announce,
                "shards",
                leave_timeout,
                async move || {
                    handle.set_intake(Intake::Closed).await;

                    // Resign first, because a shard that is released during a change of the
                    // coordinator would wait for that change.
                    if let Some(log) = log {
                        _ = timeout(RESIGN_TIMEOUT, log.resign()).await;
                    }
                    handle.leave().await;
                },
            );

            Ok(sharding)
        })
    }
}
