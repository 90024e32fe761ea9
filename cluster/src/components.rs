//! The methods of [`Cluster`] that start components.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use futures::future::BoxFuture;
#[cfg(feature = "testkit")]
use greenroom::codec::reflection::MessageType;
use greenroom::remote::RemoteMessage;
use greenroom::{Actor, ActorRef, Failure, KeyedActors, SpawnKeyedActors};
use greenroom_durable::EntityRuntime;
use greenroom_durable::backup::token_floor;
use greenroom_durable::inspect::{ClusterInfo, Inspector};
use greenroom_durable::saga::{
    AnySagas, Choreography, ChoreographyExt, SagaDefinition, SagaName, Sagas, SagasExt,
};
#[cfg(feature = "cache")]
use greenroom_protocols::cache::{DistributedCache, DistributedCacheConfig, DistributedCacheExt};
#[cfg(feature = "consistency")]
use greenroom_protocols::consistency::{ConsistencyError, ConsistentLog};
#[cfg(feature = "crdt")]
use greenroom_protocols::crdt::{Crdt, Data, Replicator, ReplicatorConfig};
#[cfg(feature = "paxos")]
use greenroom_protocols::paxos::{PaxosRegister, PaxosRegisterExt};
#[cfg(feature = "pbft")]
use greenroom_protocols::pbft::{Pbft, PbftConfig, PbftExt};
#[cfg(feature = "rate-limit")]
use greenroom_protocols::rate_limit::{
    GlobalRateLimitConfig, GlobalRateLimiter, GlobalRateLimiterExt,
};
use greenroom_protocols::replicated_log::{Leadership, ReplicatedLog, StateMachine};
use greenroom_protocols::sharding::{ShardLease, Sharding};
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, Participant, ParticipantKey, ParticipantKeyExt, ResourceManager,
    TwoPhaseConfig,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backend::Services;
use crate::cluster::Cluster;
use crate::error::ClusterError;
use crate::first_shard::first_shard_check;
#[cfg(feature = "testkit")]
use crate::monitor;
#[cfg(feature = "testkit")]
use crate::stored_types::{KeyType, Registered};

impl Cluster {
    /// Starts this node's replica of the replicated log `name`. Call it on every voter, and on each
    /// other node that uses the log.
    ///
    /// See `docs/cluster/logs.md`.
    ///
    /// A new log has no leader until all voters have called this method, and its requests fail with
    /// `NoLeader` until then. The method waits for them for at most 2 s, and the node is ready
    /// meanwhile, so a release that adds a log can be deployed and rolled back one node at a time.
    ///
    /// Without voters, call it only on the nodes that use the log. It waits for no others.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, or the journal is unusable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled while it waits for the voters, it can be called again.
    pub async fn log<A: StateMachine>(&self, name: &str) -> Result<ReplicatedLog<A>, ClusterError> {
        #[cfg(feature = "testkit")]
        self.register_types(name, Registered::log::<A>());
        let start = self.backend().start_log(name);
        self.start_component("log", name, start).await
    }

    /// Starts the sharded actor type `name`, with one actor per key on one node at a time.
    /// `factory` creates an actor from its key and the lease on its shard, with which it can fence
    /// writes to its own database.
    ///
    /// See `docs/cluster/sharding.md`.
    ///
    /// The actors run only on the nodes that have started their type, so a type can be added in a
    /// rolling upgrade or confined to some nodes. The others use
    /// [`sharded_client`](Self::sharded_client).
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, or the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, some of the supporting actors may keep running.
    pub async fn sharded_actors<K, A>(
        &self,
        name: &str,
        factory: impl Fn(&K, ShardLease) -> A + Send + Sync + 'static,
    ) -> Result<KeyedActors<K, A::Msg>, ClusterError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        self.sharded_actors_with(name, factory, |options| options)
            .await
    }

    /// Like [`sharded_actors`](Self::sharded_actors), but `configure` sets the
    /// [options](SpawnKeyedActors) of the actors on this node: passivation, `max_active`, the
    /// mailbox and supervision.
    ///
    /// ```no_run
    /// # use greenroom::{cluster::{Cluster, ClusterError}, prelude::*};
    /// # struct Room;
    /// # #[actor(remote = "chat/room@1")]
    /// # impl Room { #[message] fn join(&mut self) {} }
    /// # async fn demo(cluster: Cluster) -> Result<(), ClusterError> {
    /// let hour = std::time::Duration::from_secs(3_600);
    /// let rooms = cluster.sharded_actors_with("rooms", |_: &String, _| Room, |options| {
    ///     options.passivate_after(hour).max_active(10_000)
    /// });
    /// let rooms = rooms.await?;
    /// # Ok(()) }
    /// ```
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
    ) -> Result<KeyedActors<K, A::Msg>, ClusterError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        let start = async {
            let sharding = self.services().await?.sharding;
            #[cfg(feature = "testkit")]
            let factory = monitor::sharded_actors(self.0.config.monitor.clone(), name, factory);
            #[cfg(feature = "testkit")]
            self.register_types(name, Registered::Sharded(KeyType::of::<K>()));
            #[cfg(feature = "testkit")]
            self.node().note_message_type(MessageType::of::<A::Msg>());

            let actors = sharding
                .sharded_actors_with(name, factory, configure)
                .await?;
            self.host_shards(sharding, name);

            Ok(actors)
        };

        self.start_component("sharded type", name, start).await
    }

    /// Returns a handle to the actors of type `name`, without hosting any on this node. Their
    /// messages wait until a node has [started](Self::sharded_actors) the type.
    ///
    /// # Errors
    ///
    /// Same as [`sharded_actors`](Self::sharded_actors).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, it can be called again.
    pub async fn sharded_client<K, M>(&self, name: &str) -> Result<KeyedActors<K, M>, ClusterError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        M: RemoteMessage,
    {
        #[cfg(feature = "testkit")]
        self.node().note_message_type(MessageType::of::<M>());
        let start = async { Ok(self.services().await?.sharding.sharded_client(name).await?) };
        self.start_component("sharded type", name, start).await
    }

    /// Lets this node receive shards, and keeps it unready until `actor_type` is served.
    pub(crate) fn host_shards(&self, sharding: Sharding, actor_type: &str) {
        let health = &self.registry().health;
        health.update(|status| status.hosts_shards = true);

        let check = first_shard_check(self, sharding, actor_type);
        self.registry().add_check(check);
    }

    /// Starts this node's part of the sagas `name`. They are stored in the cluster or in
    /// PostgreSQL, and another node takes them over if theirs fails or leaves. Waits until a
    /// majority of the voters is running, or on etcd, until etcd responds. A cluster on etcd needs
    /// `postgres.url` for this method.
    ///
    /// See `docs/entities/sagas.md`.
    ///
    /// Like [sharded actors](Self::sharded_actors), the sagas run only on the nodes that have
    /// started them.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, the database cannot be reached, or
    /// the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, some of the supporting actors may keep running.
    pub async fn sagas<I, O>(
        &self,
        name: impl Into<SagaName<I, O>>,
        definition: SagaDefinition<I, O>,
    ) -> Result<Sagas<I, O>, ClusterError>
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let name = name.into();
        let name = name.as_str();
        let start = async {
            let runtime = self.entity_runtime().await?;
            #[cfg(feature = "testkit")]
            self.register_types(name, Registered::Sagas(definition.stored_definitions()));
            let sagas = Sagas::open(&runtime, name, definition).await?;
            self.host_sagas(name, sagas.erase()).await?;
            Ok(sagas)
        };

        self.start_component("sagas", name, start).await
    }

    fn host_sagas<'a>(
        &'a self,
        name: &'a str,
        sagas: AnySagas,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.host_shards(self.services().await?.sharding, sagas.entity_type());
            self.registry()
                .inspect(|inspector| inspector.sagas(name, &sagas));
            self.0.sagas.lock().insert(name.to_owned(), sagas);
            Ok(())
        })
    }

    /// Returns a handle to the [sagas](Self::sagas) `name`, without running any on this node.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the store cannot be opened, or the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it can be called again.
    pub async fn saga_client<I, O>(
        &self,
        name: impl Into<SagaName<I, O>>,
    ) -> Result<Sagas<I, O>, ClusterError>
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let runtime = self.entity_runtime().await?;
        Ok(Sagas::client(&runtime, name.into().as_str()))
    }

    /// Starts the service `name` of a choreography, which runs the given `steps` of each saga of
    /// `definition`. Nodes that have the same step share its work. The sagas are stored like
    /// [orchestrated ones](Self::sagas), so this waits for a majority of the voters too.
    ///
    /// See `docs/entities/sagas.md#choreography`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, the store cannot be opened, or
    /// `definition` lacks one of `steps` or has a step that waits or is on an entity.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, some of the steps may run on this node.
    pub async fn choreography<I, O>(
        &self,
        name: &str,
        definition: SagaDefinition<I, O>,
        steps: &[&str],
    ) -> Result<Choreography<I>, ClusterError>
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let start = async {
            let runtime = self.entity_runtime().await?;
            #[cfg(feature = "testkit")]
            self.register_types(
                name,
                Registered::Choreography(definition.stored_definitions()),
            );

            let service = Choreography::open(&runtime, name, definition, steps).await?;
            for entity_type in service.entity_types() {
                self.host_shards(self.services().await?.sharding, &entity_type);
            }

            Ok(service)
        };

        self.start_component("choreography", name, start).await
    }

    /// Runs the actor that `factory` creates on one of the nodes that call this, and returns a
    /// reference that follows it from node to node. The [leader](crate::Election) is preferred.
    ///
    /// See `docs/cluster/election.md`.
    ///
    /// While no instance runs, as during a failover, a send waits for up to its timeout. An ask
    /// then fails with [`Unreachable`](greenroom::AskError::Unreachable).
    ///
    /// An instance that fails or stops itself is restarted with a backoff from 20 ms to 5 s, and
    /// keeps its mailbox. If its starts fail for 10 s, another node gets its turn. When its node
    /// shuts down, it handles its queued messages before it moves, and can call the singletons that
    /// were started before it.
    ///
    /// While its lease is expired, it is not polled, nor are its children and tasks. It is killed
    /// if that lasts for 10 s, or another node takes over. Protect its external effects with
    /// [`Leadership::fence`], because a paused node may not yet know that it was replaced.
    ///
    /// ```no_run
    /// use greenroom::prelude::*;
    ///
    /// #[derive(Default)]
    /// struct Scheduler(Vec<String>);
    ///
    /// #[actor(remote = "shop/scheduler@1")]
    /// impl Scheduler {
    ///     #[message]
    ///     fn submit(&mut self, job: String) -> usize {
    ///         self.0.push(job);
    ///         self.0.len()
    ///     }
    /// }
    ///
    /// # async fn demo(cluster: Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = cluster.singleton("scheduler", |_| Scheduler::default()).await?;
    /// let queued = scheduler.submit("report".to_owned()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, or the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the singleton is not started.
    #[doc(alias = "ClusterSingleton")]
    pub async fn singleton<A: Actor<Msg: RemoteMessage>>(
        &self,
        name: &str,
        factory: impl Fn(Leadership) -> A + Send + Sync + 'static,
    ) -> Result<ActorRef<A::Msg>, ClusterError> {
        let start = async {
            let election = self.backend().singleton_election(name).await?;
            #[cfg(feature = "testkit")]
            let factory = monitor::singleton(self.0.config.monitor.clone(), name, factory);
            #[cfg(feature = "testkit")]
            self.node().note_message_type(MessageType::of::<A::Msg>());

            let singleton = election.singleton(self.node(), name, factory).await?;
            self.registry()
                .inspect(|inspector| inspector.singleton(name, &election));
            Ok(singleton)
        };

        self.registry()
            .start_named("singleton", name, Box::pin(start))
            .await
    }

    /// Returns this node's two-phase commit coordinator, which the first call starts. Its decisions
    /// are replicated, so a voter, or on etcd any other node, finishes its transactions if this
    /// node is down for 10 s.
    ///
    /// That node runs a replacement for this coordinator. If there are more than 64 replacements,
    /// the oldest are retired after an hour. A participant that was down for all that time and is
    /// in doubt then needs an operator.
    ///
    /// See `docs/cluster/two_phase.md`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the coordinator is not started.
    pub async fn coordinator(&self) -> Result<Coordinator, ClusterError> {
        self.coordinator_boxed().await
    }

    fn coordinator_boxed(&self) -> BoxFuture<'_, Result<Coordinator, ClusterError>> {
        Box::pin(async move {
            let start = async {
                let log = self.backend().checked_services().await?.decisions;
                let name = self.coordinator_name();
                let config = self.two_phase_config();
                let coordinator =
                    Coordinator::open_replicated(self.system(), &name, &log, config).await?;
                self.registry()
                    .inspect(|inspector| inspector.coordinator("default", &coordinator));

                Ok(coordinator)
            };

            let init = || {
                self.registry()
                    .start("the two-phase commit coordinator", start)
            };
            self.0.coordinator.get_or_try_init(init).await.cloned()
        })
    }

    /// Returns a name that is unique in the cluster, and shorter than a node's name can be.
    ///
    /// It changes with each restore. A participant forgets a coordinator's outcomes when that
    /// begins a new epoch, but others in doubt need those of the lost cluster. The replacement of
    /// the old coordinator delivers the decisions that the backup has, and begins no transaction.
    fn coordinator_name(&self) -> String {
        let node = self.node().name();
        let checksum = crc32c::crc32c(node.as_bytes()) ^ u32::from(self.0.config.cluster_id);
        format!("{node:.21}.{checksum:08x}")
    }

    fn two_phase_config(&self) -> TwoPhaseConfig {
        let config = &self.0.config;
        let first_epoch = token_floor(config.cluster_id);
        config.two_phase.clone().first_epoch(first_epoch)
    }

    /// Recovers `resource` and starts the two-phase commit participant `key` for it, which the
    /// coordinators of all nodes can enlist.
    ///
    /// See `docs/cluster/two_phase.md`.
    ///
    /// If the resource is [shared](ResourceManager::is_shared), like a database, call this on any
    /// number of nodes. One is active, and another takes over when it stops, or 5 s after it has
    /// crashed. Any other resource belongs to the first node that starts its participant.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the key's name is invalid or in use on this node, recovery
    /// fails, or the participant belongs to another node.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the participant is not started.
    pub async fn participant<P: ResourceManager>(
        &self,
        key: &ParticipantKey<P::Operation>,
        resource: Arc<P>,
    ) -> Result<Participant<P>, ClusterError> {
        let start = async {
            let config = self.two_phase_config();
            let Services {
                decisions, locks, ..
            } = self.backend().checked_services().await?;
            let node = self.node().name();
            let participant = key
                .open_exclusive(node, &decisions, &locks, resource, config)
                .await?;
            self.registry()
                .inspect(|inspector| inspector.participant(key.name(), &participant));
            #[cfg(feature = "axum")]
            self.registry()
                .admin
                .add_participant(key.name(), &participant);

            Ok(participant)
        };

        self.start_component("participant", key.name(), start).await
    }

    /// Reserves `name` and runs `start`, unless the node has only an election.
    pub(crate) fn start_component<T>(
        &self,
        kind: &str,
        name: &str,
        start: impl Future<Output = Result<T, Failure>>,
    ) -> impl Future<Output = Result<T, ClusterError>> {
        // Boxed first, because each async function that it passes through would hold a copy.
        let start = Box::pin(start);
        async move {
            self.backend().require_logs()?;
            self.registry().start_named(kind, name, start).await
        }
    }
}

impl Cluster {
    fn entity_runtime_boxed(&self) -> BoxFuture<'_, Result<EntityRuntime, ClusterError>> {
        Box::pin(async move {
            self.backend().require_logs()?;
            let start = || {
                self.registry()
                    .start("the entity store", Box::pin(self.open_entity_runtime()))
            };
            let runtime = self.0.entity_runtime.get_or_try_init(start).await?;
            Ok(runtime.clone())
        })
    }

    async fn open_entity_runtime(&self) -> Result<EntityRuntime, Failure> {
        let store = self.backend().open_entity_store().await?;
        #[cfg(feature = "testkit")]
        let store = monitor::entity_store(self.0.config.monitor.as_ref(), store);
        let store = self.backend().check_health_of(store);

        let sharding = self.services().await?.sharding;
        let budget = self.0.config.memory_budget();
        let runtime = EntityRuntime::with_memory_budget(self.system(), &sharding, store, budget);
        self.registry()
            .inspect(|inspector| inspector.statistics("entities", &runtime));
        self.registry().health.writes.watch(&runtime);
        self.0.release_check.attach(&runtime);
        #[cfg(feature = "testkit")]
        monitor::durable_entities(self.0.config.monitor.clone(), &runtime);

        Ok(runtime)
    }

    pub(crate) fn started_entity_runtime(&self) -> Option<EntityRuntime> {
        self.0.entity_runtime.get().cloned()
    }
}

/// What tools need from a [`Cluster`].
pub trait ClusterExt {
    /// Returns this node's view of the members and of all components. Takes at most 1 s.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    fn inspect(&self) -> impl Future<Output = ClusterInfo> + Send;

    /// Returns an inspector of the components that have started so far.
    #[must_use]
    fn inspector(&self) -> Inspector;

    /// Returns the handles to all [sagas](Cluster::sagas) that this node has started, by name.
    #[must_use]
    fn all_sagas(&self) -> BTreeMap<String, AnySagas>;

    /// Returns the runtime of all durable entities, which handles parked messages and controls
    /// projections. The first call opens the store.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the store cannot be opened, or the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it can be called again.
    fn entity_runtime(&self) -> impl Future<Output = Result<EntityRuntime, ClusterError>> + Send;
}

#[doc(hidden)]
impl ClusterExt for Cluster {
    async fn inspect(&self) -> ClusterInfo {
        self.inspector().snapshot().await
    }

    fn inspector(&self) -> Inspector {
        self.registry().inspector()
    }

    fn all_sagas(&self) -> BTreeMap<String, AnySagas> {
        self.0.sagas.lock().clone()
    }

    async fn entity_runtime(&self) -> Result<EntityRuntime, ClusterError> {
        self.entity_runtime_boxed().await
    }
}

/// The components that Cargo features add.
#[cfg(any(
    feature = "cache",
    feature = "consistency",
    feature = "crdt",
    feature = "paxos",
    feature = "pbft",
    feature = "rate-limit"
))]
impl Cluster {
    /// Starts this node's replica of the log `name`, whose reads choose a consistency level. One
    /// session token covers all logs that this method starts, of which there can be 16.
    ///
    /// See `docs/cluster/logs.md#consistency-levels`.
    ///
    /// The log starts like that of [`log`](Self::log), and they share their names. Their formats
    /// differ, so a log must always be opened with the same method, on all nodes.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, the node has 16 such logs, or the
    /// journal is unusable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled while it waits for the voters, it can be called again.
    #[cfg(feature = "consistency")]
    pub async fn consistent_log<A: StateMachine>(
        &self,
        name: &str,
    ) -> Result<ConsistentLog<A>, ClusterError> {
        let registry = self.registry();
        let start = async {
            #[cfg(feature = "testkit")]
            self.register_types(name, Registered::log::<A>());

            // A log cannot be stopped once it has started, so the limit is checked first.
            let permit = registry
                .consistent_log_permits
                .try_acquire()
                .map_err(|_| ConsistencyError::TooManyLogs)?;
            let log = self.backend().start_log(name).await?;
            let log = registry.consistent_logs.add(name, log)?;
            permit.forget();

            Ok(log)
        };

        self.start_with_statistics("log", name, start).await
    }

    /// Starts this node's part of the Paxos register `name`, in which the cluster chooses one
    /// value. Call it on every voter, and on each other node that proposes or reads the value.
    ///
    /// See `docs/cluster/paxos.md`.
    ///
    /// The register does not use the replicated logs. With `cluster.expected_voters`, this method
    /// waits until the voters are known, and otherwise it waits for no other node.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, the journal is unusable, or the
    /// cluster has no voters, because it runs on etcd or on PostgreSQL alone.
    ///
    /// # Cancel safety
    ///
    /// If cancelled while it waits for the voters, it can be called again.
    #[cfg(feature = "paxos")]
    pub async fn paxos<V: Serialize + DeserializeOwned + 'static>(
        &self,
        name: &str,
    ) -> Result<PaxosRegister<V>, ClusterError> {
        let start = async {
            let (voters, journal) = self.backend().acceptors(name).await?;
            Ok(PaxosRegister::start(self.membership(), name, voters, journal).await?)
        };
        self.start_with_statistics("Paxos register", name, start)
            .await
    }

    /// Starts this node's member of the PBFT group `name`, which replicates `A` despite Byzantine
    /// faults. Call it on each replica and client in `config`. It uses a node-local
    /// [journal](Self::journal), and waits neither for Raft nor for other nodes. A cluster on etcd
    /// needs `postgres.url` for this method.
    ///
    /// See `docs/cluster/pbft.md`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, `config` is invalid or has changed
    /// since the first start, or the journal is unusable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the member may keep running.
    #[cfg(feature = "pbft")]
    pub async fn pbft<A: StateMachine>(
        &self,
        name: &str,
        config: PbftConfig,
    ) -> Result<Pbft<A>, ClusterError> {
        let start = async {
            #[cfg(feature = "testkit")]
            self.register_types(name, Registered::log::<A>());
            let journal = self.journal(&format!("greenroom/pbft/{name}"))?;
            let cluster = &self.0.config.cluster_name;
            Ok(Pbft::start(self.membership(), cluster, name, &journal, config).await?)
        };
        self.start_with_statistics("PBFT group", name, start).await
    }

    /// Starts this node's replica of `name`, a map from keys `K` to CRDTs `T`. Start it on every
    /// node, with the same types. It needs no Raft quorum.
    ///
    /// See `docs/cluster/crdt.md`.
    ///
    /// Unless `config` lists initial nodes, its voters are those of the cluster, or are kept in
    /// etcd or PostgreSQL: see `docs/cluster/crdt.md#voters`. The values are stored in a
    /// node-local [journal](Self::journal), if the node can have one.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the name is invalid or in use, `config` is invalid, the stored
    /// values cannot be read, or the node would vote or store under a generated name.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the replicator is not started.
    #[cfg(feature = "crdt")]
    pub async fn replicator<K: Data + Ord, T: Crdt>(
        &self,
        name: &str,
        config: ReplicatorConfig,
    ) -> Result<Replicator<K, T>, ClusterError> {
        let start = self
            .backend()
            .start_replicator(self.membership(), name, config);
        self.start_with_statistics("replicator", name, start).await
    }

    /// Makes this node a host of the distributed cache `name`. `loader` reads the value of a key
    /// from the source of truth. Call it on every node that uses the cache. It waits neither for
    /// other nodes nor for Raft.
    ///
    /// See `docs/cluster/cache.md`.
    ///
    /// Each load calls a clone of `loader`, which can therefore own a client or an `Arc`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, `config` is invalid, or the node
    /// has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the cache may still start.
    #[cfg(feature = "cache")]
    pub async fn cache<K, V, F>(
        &self,
        name: &str,
        config: DistributedCacheConfig,
        loader: impl FnOnce(K) -> F + Clone + Send + Sync + 'static,
    ) -> Result<DistributedCache<K, V>, ClusterError>
    where
        K: Display + FromStr + PartialEq + 'static,
        V: Serialize + DeserializeOwned + 'static,
        F: Future<Output = Result<V, Failure>> + Send + 'static,
    {
        let start =
            async { Ok(DistributedCache::start(self.membership(), name, config, loader).await?) };
        self.start_with_statistics("cache", name, start).await
    }

    /// Starts this node's part in the cluster-wide rate limit `name`. Add it to a pipeline with
    /// `.leased_rate_limit(limiter.local())`.
    ///
    /// See `docs/cluster/rate_limit.md`.
    ///
    /// It uses only the membership, so it neither waits for other nodes nor needs a quorum.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` or `config` is invalid, this node has already started
    /// `name`, or the node is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the limiter may still start, and then `name` stays in use.
    #[cfg(feature = "rate-limit")]
    pub async fn rate_limiter(
        &self,
        name: &str,
        config: GlobalRateLimitConfig,
    ) -> Result<GlobalRateLimiter, ClusterError> {
        self.rate_limiter_boxed(name, config).await
    }

    #[cfg(feature = "rate-limit")]
    fn rate_limiter_boxed<'a>(
        &'a self,
        name: &'a str,
        config: GlobalRateLimitConfig,
    ) -> BoxFuture<'a, Result<GlobalRateLimiter, ClusterError>> {
        Box::pin(async move {
            let leader = self.backend().leader_confirmation();
            let start = GlobalRateLimiter::start(self.membership(), name, config, leader);
            let start = async { Ok(start.await?) };
            self.start_with_statistics("rate limiter", name, start)
                .await
        })
    }

    /// Starts a component, and adds its statistics to the inspector and the metrics.
    fn start_with_statistics<S: greenroom_durable::inspect::Statistics>(
        &self,
        kind: &str,
        name: &str,
        start: impl Future<Output = Result<S, Failure>>,
    ) -> impl Future<Output = Result<S, ClusterError>> {
        self.start_component(kind, name, async move {
            let component = start.await?;
            self.registry()
                .inspect(|inspector| inspector.statistics(name, &component));
            Ok(component)
        })
    }
}
