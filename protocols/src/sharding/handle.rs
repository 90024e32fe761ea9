//! [`Sharding`]: the public handle for cluster sharding, and its builder.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteMessage};
use greenroom::{Actor, Entities, ShutdownPhase, System};
use greenroom_protocols_core::sharding::{RegionInput, ShardMap, ShardingConfig};

use super::lease::ShardLease;
use super::proxy::spawn_sharded_entities;
use super::region::RegionHost;
use super::routing::RoutingTable;
use crate::host::DriverMsg;
use crate::membership::MemberId;
use crate::replicated_log::ReplicatedLog;

/// The maximum time that a system shutdown waits for this node's shards to be handed off.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A handle to this node's shard region, which hosts sharded entities and routes messages to them.
/// Cheap to clone.
#[derive(Debug, Clone)]
#[doc(alias = "ClusterSharding", alias = "virtual actor", alias = "grain")]
pub struct Sharding {
    system: System,
    routing: Arc<RoutingTable>,
    region: ActorRef<DriverMsg<RegionHost>>,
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

    /// Returns the last known owner of each shard, indexed by shard number. An entry is `None`
    /// until this node has learned the owner.
    #[must_use]
    pub fn owners(&self) -> Vec<Option<MemberId>> {
        self.routing.owners()
    }

    /// Returns whether this node currently owns the shard of `key`.
    #[must_use]
    pub fn is_local(&self, key: &(impl Display + ?Sized)) -> bool {
        self.routing
            .owned_epoch(self.routing.shard_of(key))
            .is_some()
    }

    /// Waits until the shard of `key` has lost the owner that it has when this is first polled.
    pub(crate) async fn reassigned(&self, key: &(impl Display + Sync + ?Sized)) {
        let shard = self.routing.shard_of(key);
        let epoch = self.routing.last_epoch(shard);
        self.routing.reassigned(shard, epoch).await;
    }

    /// Returns a future that completes when the owner of any shard may have changed.
    pub(crate) fn routes_changed(&self) -> impl Future<Output = ()> {
        self.routing.changed.notified()
    }

    pub(crate) fn local_shard_count(&self) -> usize {
        let shards = 0..self.routing.config.shard_count;
        let owned = shards.filter_map(|shard| self.routing.owned_epoch(shard));
        owned.count()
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

    /// Hands off all of this node's shards, if another node can take them, and stops accepting new
    /// ones. A system shutdown does this automatically before it stops any actor.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the handoff continues.
    pub async fn leave(&self) {
        // If the region actor has stopped, the node has already left.
        if self
            .region
            .tell(DriverMsg::Input(RegionInput::SetWeight(0)))
            .await
            .is_ok()
        {
            self.routing.wait_until_drained().await;
        }
    }

    /// Registers the entity type `name`, with one actor per key on one node at a time.
    ///
    /// Call this on every node. `factory` builds the entities that this node hosts, from the key
    /// and the lease on its shard.
    ///
    /// [`Entities::get`] rejects a key whose text does not parse back to an equal key; see
    /// [`encode_key`](greenroom::codec::encode_key).
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if `name` is taken or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the supporting actors may already be running.
    pub async fn entities<K, A>(
        &self,
        name: &str,
        factory: impl Fn(&K, ShardLease) -> A + Send + Sync + 'static,
    ) -> Result<Entities<K, A::Msg>, SpawnError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        let routing = Arc::clone(&self.routing);
        let factory = move |key: &K| factory(key, ShardLease::new(&routing, routing.shard_of(key)));
        spawn_sharded_entities(&self.system, &self.routing, name, factory).await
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
    /// with weight 0 hosts no entities but can send to those on other nodes. Default: 1.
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
        let Self {
            node,
            name,
            coordinator_log: log,
            weight,
            config,
        } = self;
        let routing = Arc::new(RoutingTable::new(&node, weight, config));
        let sharding = Sharding {
            system: system.clone(),
            region: RegionHost::spawn(system, &routing, name, log).await?,
            routing,
        };
        let handle = sharding.clone();
        system.on_shutdown(
            ShutdownPhase::Announce,
            "shards",
            LEAVE_TIMEOUT,
            async move || handle.leave().await,
        );
        Ok(sharding)
    }
}
