//! [`Sharding`]: entities that are spread over a cluster.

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
use crate::driver::DriverMsg;
use crate::membership::MemberId;
use crate::replicated_log::ReplicatedLog;

/// For so long a system that shuts down waits until others have its entities.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A node's part in having entities that are spread over a cluster. Cheap to clone.
#[derive(Debug, Clone)]
#[doc(alias = "ClusterSharding", alias = "virtual actor", alias = "grain")]
pub struct Sharding {
    system: System,
    routing: Arc<RoutingTable>,
    region: ActorRef<DriverMsg<RegionHost>>,
}

/// A node's part about to begin; see [`Sharding::of`].
#[derive(Debug)]
#[must_use = "nothing begins before `start`"]
pub struct ShardingBuilder {
    node: Node,
    name: String,
    coordinator_log: Option<ReplicatedLog<ShardMap<MemberId>>>,
    weight: u32,
    config: ShardingConfig,
}

impl Sharding {
    /// Prepares a node's part in shards of this name.
    pub fn builder(node: &Node, name: &str) -> ShardingBuilder {
        ShardingBuilder {
            node: node.clone(),
            name: name.to_owned(),
            coordinator_log: None,
            weight: 1,
            config: ShardingConfig::default(),
        }
    }

    /// Who has which shard, as far as this node knows; `None` as long as nobody has told it.
    #[must_use]
    pub fn owners(&self) -> Vec<Option<MemberId>> {
        self.routing.owners()
    }

    /// Whether the entity of this key is at this node.
    #[must_use]
    pub fn is_local(&self, key: &(impl Display + ?Sized)) -> bool {
        self.routing
            .owned_epoch(self.routing.shard_of(key))
            .is_some()
    }

    /// Gives all entities of this node to others, if there are any, and gets none any more. A
    /// shutdown does it by itself, before it ends any actor.
    ///
    /// # Cancel safety
    ///
    /// Dropped, they go all the same.
    pub async fn leave(&self) {
        // Without its actor it has left.
        if self
            .region
            .tell(DriverMsg::Input(RegionInput::SetWeight(0)))
            .await
            .is_ok()
        {
            self.routing.wait_until_drained().await;
        }
    }

    /// Has an actor for each key, at one node at a time. Call it at each node; `factory` makes
    /// those that are at this one.
    ///
    /// [`Entities::get`] refuses a key whose text does not parse back to an equal key; see
    /// [`encode_key`](greenroom::codec::encode_key).
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: there are actors of this name, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// Dropped, some of it may be there.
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
    /// Lets this node take its turn in giving shards to others: for each node that keeps this log.
    pub fn coordinator_log(mut self, log: &ReplicatedLog<ShardMap<MemberId>>) -> Self {
        self.coordinator_log = Some(log.clone());
        self
    }

    /// Sets how much the node bears, beside the others: 1 unless set. One with none has no
    /// entities, and reaches those of others.
    pub fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// Sets how many shards there are, and how long a node may be silent.
    pub fn config(mut self, config: ShardingConfig) -> Self {
        self.config = config;
        self
    }

    /// Begins.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: the node has a part in shards of this name already, most likely.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may have begun all the same.
    pub async fn start(self, system: &System) -> Result<Sharding, SpawnError> {
        let Self {
            node,
            name,
            coordinator_log: log,
            weight,
            config: settings,
        } = self;
        let routing = Arc::new(RoutingTable::new(&node, weight, settings));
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
