//! [`ReplicatedLogBuilder`]: configures and starts a replica.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::remote::Node;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, SpawnError, System};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    Configuration, MemberKind, PersistentState, Raft, RaftConfig, RaftOpenError, ReplicaId,
};
use greenroom_resilience::logging;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::time::Instant;

use super::any_backend::AnyBackend;
use super::any_state::{AnyState, StateType};
use super::error::StartError;
use super::handle::ReplicatedLog;
use super::leader::lease::LeaderLease;
use super::leader::resignation::resign_on_shutdown;
use super::leader::tasks::KillOnDrop;
use super::raft::backup::set_backup_barrier;
use super::raft::bootstrap::{BootstrapResponder, IfMissing, bootstrap};
use super::raft::handle::RaftHandle;
use super::raft::heartbeats::SharedHeartbeats;
use super::raft::journal::{ReplicaJournal, describe_replica, file_error};
use super::raft::rpc::MAX_COMMAND_SIZE;
use super::raft::stats::ReplicaStats;
use super::raft::transport::{DirectPeers, Peers, Resolver, Transport};
use super::raft::verification::VerificationConfig;
use super::replica::entry_loader::EntryLoader;
use super::replica::event_logging::ReplicaLogger;
#[cfg(feature = "testkit")]
use super::replica::io::ApplyObserver;
use super::replica::io::{DiskWatchdog, ReplicaHost};
use super::replica::learner_expiry::LearnerExpiry;
use super::replica::pending_requests::PendingRequests;
use super::replica::repair::{Repair, has_other_voter};
use super::replica::shared_raft::SharedRaft;
use super::replica::stale_journal::StaleJournalDetector;
use super::replica::waiting_learners::WaitingLearners;
use super::snapshot::damage::Damage;
use super::snapshot::file::at;
use super::snapshot::progress::Snapshots;
use super::snapshot::schedule::SnapshotSchedule;
use super::snapshot::store::SnapshotStore;
use super::state_machine::StateMachine;
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg};
use crate::journal::{Journal, token_floor};

/// The capacity of a replica's mailbox. When it is full, clients wait.
const MAILBOX_CAPACITY: usize = 16 << 10;

/// A builder for one replica of a [`ReplicatedLog`]. Created by
/// [`builder`](super::ReplicatedLogExt::builder).
#[derive(Debug)]
#[must_use = "the replica does not run until `start` is called"]
pub struct ReplicatedLogBuilder<A> {
    options: ReplicaOptions,
    state_machine: PhantomData<fn() -> A>,
}

/// The part of the builder that does not depend on the state machine.
#[derive(Debug)]
struct ReplicaOptions {
    transport: Transport,
    name: String,
    initial_members: Vec<(NodeName, MemberKind, String)>,
    address_lookup: AddressLookup,
    config: RaftConfig,
    snapshot_every: u64,
    scratch_directory: Option<PathBuf>,
    verification: VerificationConfig,
    disk_reserve: u64,
    learner_timeout: Option<Duration>,
    if_missing: IfMissing,
    cluster_id: u8,
    #[cfg(feature = "testkit")]
    on_apply: Option<ApplyObserver>,
}

/// The state that a starting replica has read from its journal and its latest snapshot.
struct RecoveredReplica {
    state_machine: Box<dyn AnyState>,
    schedule: SnapshotSchedule,
    raft: Raft<Bytes>,
    repair: Repair,
    /// Whether the election timeout is shorter than before the restart.
    has_lowered_timeout: bool,
}

type LookupFn = dyn Fn(&NodeName) -> Option<String> + Send + Sync;

/// Returns the current address of a node, if it is known.
struct AddressLookup(Arc<LookupFn>);

impl fmt::Debug for AddressLookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddressLookup").finish_non_exhaustive()
    }
}

impl<A: StateMachine> ReplicatedLogBuilder<A> {
    pub(super) fn new(node: &Node, name: &str) -> Self {
        let options = ReplicaOptions {
            transport: Transport {
                node: node.clone(),
                direct_peers: None,
                heartbeats: None,
            },
            name: name.to_owned(),
            initial_members: Vec::new(),
            address_lookup: AddressLookup(Arc::new(|_| None)),
            config: RaftConfig::default(),
            snapshot_every: 10_000,
            scratch_directory: None,
            verification: VerificationConfig::default(),
            disk_reserve: 0,
            learner_timeout: None,
            if_missing: IfMissing::Create,
            cluster_id: 0,
            #[cfg(feature = "testkit")]
            on_apply: None,
        };

        Self {
            options,
            state_machine: PhantomData,
        }
    }

    /// Adds `node`, reachable at `address`, to the initial members. The list must include this
    /// node, and must be the same on all initial members.
    ///
    /// After the first start, the membership comes from the log, and only the addresses are used. A
    /// node that joins later lists all current members and itself.
    ///
    /// A node that lists only itself creates a second, independent log if it loses its journal. Add
    /// the other members to its list as soon as there are any.
    pub fn initial_member(
        mut self,
        node: NodeName,
        kind: MemberKind,
        address: impl Into<String>,
    ) -> Self {
        self.options
            .initial_members
            .push((node, kind, address.into()));
        self
    }

    /// Sets a function that returns the current address of a node, for members that move or join
    /// later. It is called for each connection attempt and must not block.
    ///
    /// If it returns `None`, the address of the [initial member](Self::initial_member) is used. If
    /// that is empty, only an existing connection is.
    pub fn address_lookup(
        mut self,
        lookup: impl Fn(&NodeName) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.options.address_lookup = AddressLookup(Arc::new(lookup));
        self
    }

    /// Sets the Raft timeouts and limits. `max_command_size` is capped at 3 MiB and
    /// `max_size_per_msg` at 2 MiB, so that they fit into a remote message.
    pub fn config(mut self, config: RaftConfig) -> Self {
        let wanted = config.values();
        self.options.config = config
            .max_command_size(wanted.max_command_size.min(MAX_COMMAND_SIZE as u32))
            .max_size_per_msg(wanted.max_size_per_msg.min(2 << 20));
        self
    }

    /// Sets the number of applied `commands` after which the replica takes a snapshot and compacts
    /// its log. Default: 10,000.
    ///
    /// It takes one sooner if the commands since the last snapshot add up to both 32 MiB and half
    /// the size of that snapshot. It takes one later if the state is large: after no fewer commands
    /// than one for each 4 KiB by which the last snapshot exceeds 4 MiB, up to 262,144. The files
    /// that a snapshot links do not count, and 12 MiB of commands then suffice. See
    /// `docs/cluster/logs.md#states-on-disk`.
    pub fn snapshot_every(mut self, commands: u64) -> Self {
        self.options.snapshot_every = commands.max(1);
        self
    }

    /// Sets the existing `directory` in which the state machine may [create](StateMachine::create)
    /// temporary files. A state may not use it until it has grown. If it is on another file system
    /// than the journal, a state on disk is copied for each snapshot.
    ///
    /// See `docs/cluster/logs.md#states-on-disk`.
    ///
    /// Default: the [directory](crate::journal::Storage::directory) of the journal's storage, or
    /// else [`std::env::temp_dir`], which is in memory on some systems and read-only in others.
    ///
    /// The replica sends no heartbeats while a command or a read waits for these files, so a disk
    /// that stalls for longer than [`RaftConfig::election_timeout_min`] can cause an election.
    pub fn scratch_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.options.scratch_directory = Some(directory.into());
        self
    }

    /// Sets the rate at which the replica verifies its files in the background, and the `interval`
    /// before each pass. Default: 4 MiB per second, and 1 minute.
    ///
    /// See `docs/cluster/logs.md#damaged-files`.
    pub fn verification(mut self, bytes_per_second: NonZeroU64, interval: Duration) -> Self {
        self.options.verification = VerificationConfig {
            bytes_per_second,
            interval,
        };
        self
    }

    /// Sets the `bytes` that a repair must leave free on the disk. Default: 0.
    ///
    /// See `docs/cluster/logs.md#damaged-files`.
    pub fn disk_reserve(mut self, bytes: u64) -> Self {
        self.options.disk_reserve = bytes;
        self
    }

    /// Makes learners members only while they run. The leader removes a learner to which it has had
    /// no connection for `timeout`, counted in whole seconds, and a removed learner joins again
    /// once it can reach the leader. Set it on all replicas.
    ///
    /// Default: a learner stays until it is [removed](super::ReplicatedLogExt::change_membership),
    /// and then does not rejoin.
    pub fn learner_timeout(mut self, timeout: Duration) -> Self {
        self.options.learner_timeout = Some(timeout);
        self
    }

    /// Keeps this replica from creating the log: with an empty journal, it waits for an initial
    /// member that has the log, like etcd with `--initial-cluster-state existing`.
    pub fn join_only(mut self) -> Self {
        self.options.if_missing = IfMissing::Wait;
        self
    }

    /// Like [`join_only`](Self::join_only), but if all initial members turn out to have an empty
    /// journal, the voter with the lowest name fails with [`StartError::NotFound`].
    pub fn must_exist(mut self) -> Self {
        self.options.if_missing = IfMissing::Fail;
        self
    }

    /// Sets the `id` of a recovered cluster. If the log is new, it then issues only fencing
    /// tokens above those of earlier clusters, which may have had a log that their backup lacks.
    /// It must be the same on all initial members. Default: 0.
    pub fn cluster_id(mut self, id: u8) -> Self {
        self.options.cluster_id = id;
        self
    }

    /// Sends the heartbeats of this log together with those of other logs while it is idle. It
    /// takes effect once all replicas do so. Default: the log sends its own.
    ///
    /// If `heartbeats` was started with timeouts that do not suit this log's
    /// [configuration](Self::config), the log warns and sends its own.
    pub fn share_heartbeats(mut self, heartbeats: &SharedHeartbeats) -> Self {
        self.options.transport.heartbeats = Some(heartbeats.clone());
        self
    }

    /// Calls `observer` with the index, the term and the encoded command of each entry that this
    /// replica applies. The command is empty for Raft's own entries. A test can compare them
    /// across replicas and restarts, to check that no committed entry is lost.
    #[cfg(feature = "testkit")]
    pub fn on_apply(mut self, observer: impl Fn(u64, u64, &[u8]) + Send + Sync + 'static) -> Self {
        self.options.on_apply = Some(ApplyObserver(Box::new(observer)));
        self
    }

    /// Makes `replicas` of one log pass their messages as values instead of through their nodes,
    /// for a comparison with Raft libraries that have no network layer.
    #[doc(hidden)]
    pub fn link_directly(replicas: &mut [Self]) {
        let peers = DirectPeers::default();
        for replica in replicas {
            replica.options.transport.direct_peers = Some(Arc::clone(&peers));
        }
    }

    /// Starts the replica, recovering its state from `journal`.
    ///
    /// The first start of a new log waits until all initial members are running. While it waits, it
    /// logs the missing members after 5 s and then every 30 s. A restart does not wait for any
    /// peer.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if the journal is unusable, the configuration is invalid, or a new
    /// log would have an even number of voters.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the replica is not started, but its journal may have been initialized. It is
    /// safe to start again.
    pub async fn start(
        self,
        system: &System,
        journal: Journal,
    ) -> Result<ReplicatedLog<A>, StartError> {
        let backend = self
            .options
            .start(system, journal, StateType::of::<A>())
            .await?;
        Ok(ReplicatedLog::new(backend))
    }
}

impl ReplicaOptions {
    /// The future is boxed so that its code is compiled in this crate, and not in each caller's.
    fn start(
        self,
        system: &System,
        journal: Journal,
        state_type: StateType,
    ) -> BoxFuture<'_, Result<Arc<dyn AnyBackend>, StartError>> {
        Box::pin(self.open(system, journal, state_type))
    }

    async fn open(
        mut self,
        system: &System,
        journal: Journal,
        state_type: StateType,
    ) -> Result<Arc<dyn AnyBackend>, StartError> {
        // Validate first, because bootstrapping can wait indefinitely for peers.
        self.config.validate().map_err(RaftOpenError::from)?;

        let is_unsuitable = |heartbeats: &mut SharedHeartbeats| !heartbeats.suits(&self.config);
        if let Some(heartbeats) = self.transport.heartbeats.take_if(is_unsuitable) {
            logging::warn!(
                log = self.name,
                ?heartbeats,
                "not sharing heartbeats: their interval does not suit this log's timeouts and lease"
            );
        }

        let resolver = self.resolver();
        let node = self.transport.local_name();
        let owner = describe_replica(&self.name, &node);
        let journal = journal.claim_for_replica(&owner).await?;

        let recovered = match ReplicaJournal::open(journal.clone(), &self.name, &node).await? {
            Some(recovered) => recovered,
            None => {
                // A system with a fixed seed draws the same number after each restart, so mix in
                // the node's generation.
                let journal_id = system.random() ^ self.transport.node.generation().number();
                let local = ReplicaJournal::load_or_create_id(&journal, node, journal_id).await?;
                let mut state = self.bootstrap(system, local, &resolver).await?;

                // A replica that joins takes the term of the group, whose log may be older.
                if state.configuration.kind_of(&state.replica).is_some() {
                    state.hard_state.term = token_floor(self.cluster_id);
                }
                ReplicaJournal::create(journal.clone(), &self.name, state).await?
            }
        };

        recovered.delete_unfinished_snapshots().await?;

        let store = SnapshotStore {
            journal: journal.clone(),
            scratch_directory: self.create_scratch_directory(&journal)?.into(),
            state_type,
        };

        let raft = Arc::new(
            self.spawn_replica(system, recovered, store, resolver)
                .await?,
        );
        set_backup_barrier(&journal, Arc::clone(&raft), state_type);

        let log: Arc<dyn AnyBackend> = raft;
        resign_on_shutdown(system, &log);
        Ok(log)
    }

    fn create_scratch_directory(&mut self, journal: &Journal) -> Result<PathBuf, StartError> {
        let path = match (self.scratch_directory.take(), journal.directory()) {
            (Some(path), _) => return Ok(path),
            (None, None) => return Ok(std::env::temp_dir()),
            (None, Some((directory, _))) => directory.path(),
        };

        crate::journal::private_files::create_directory(path)
            .map_err(at(path))
            .map_err(file_error)?;
        Ok(path.to_owned())
    }

    /// Returns the function that looks up the replica on another node.
    fn resolver(&self) -> Resolver {
        let transport = self.transport.clone();
        let log_name = self.name.clone();
        let addresses: BTreeMap<_, _> = self
            .initial_members
            .iter()
            .map(|(name, _, address)| (name.clone(), address.clone()))
            .collect();
        let shared = Arc::new((transport, log_name, addresses));
        let lookup = Arc::clone(&self.address_lookup.0);

        Arc::new(move |target| {
            let shared = Arc::clone(&shared);
            let current = lookup(&target);
            async move {
                let (transport, log_name, addresses) = &*shared;
                let initial = addresses.get(&target).filter(|address| !address.is_empty());
                let address = current.as_ref().or(initial).map(String::as_str);
                transport.resolve(log_name, &target, address).await
            }
            .boxed()
        })
    }

    /// Returns the name of the replica's actor and event topic. It includes the node name, because
    /// one system can run several replicas of a log.
    fn actor_name(&self) -> String {
        format!("log-{}-{}", self.name, self.transport.local_name())
    }

    async fn bootstrap(
        &self,
        system: &System,
        local: ReplicaId,
        resolver: &Resolver,
    ) -> Result<PersistentState<Bytes>, StartError> {
        let is_member = self
            .initial_members
            .iter()
            .any(|(name, ..)| *name == local.node);
        if !is_member {
            return Err(StartError::NotAMember(local.node.to_string()));
        }

        // The journal IDs are not known yet, but placeholders suffice to validate the members.
        let replica = |node: &NodeName| ReplicaId {
            node: node.clone(),
            journal_id: 0,
        };
        let members = self.initial_members.iter();
        Configuration::new(members.map(|(node, kind, _)| (replica(node), *kind)))?;

        // The name is random because the responder of a cancelled attempt may still be stopping.
        let name = format!("{}-bootstrap-{:x}", self.actor_name(), system.random());
        let id = local.clone();
        let factory = move || BootstrapResponder(id.clone());
        let responder = KillOnDrop(system.spawn(name, factory).await?);
        self.transport.publish(&self.name, &responder.0);

        let members = self
            .initial_members
            .iter()
            .map(|(name, kind, _)| (name.clone(), *kind))
            .collect();
        let bootstrapping = pin!(bootstrap(
            &self.name,
            local,
            &members,
            self.if_missing,
            resolver
        ));

        let state = match select(pin!(system.failed()), bootstrapping).await {
            Either::Left((failure, _)) => Err(StartError::SystemFailed(failure)),
            Either::Right((state, _)) => state,
        };
        self.transport.unpublish(&self.name);

        state
    }

    /// Returns the role that this replica asks for, and the other initial members.
    fn join_as(&self, raft: &Raft<Bytes>) -> (MemberKind, Vec<NodeName>) {
        let local = self.transport.local_name();
        let (own, others): (Vec<_>, Vec<_>) = self
            .initial_members
            .iter()
            .partition(|(name, ..)| *name == local);

        // The persisted configuration takes precedence over the initial members.
        let kind = raft
            .configuration()
            .kind_of(raft.id())
            .or_else(|| own.first().map(|(_, kind, _)| *kind))
            .unwrap_or(MemberKind::Voter);
        let others = others.into_iter().map(|(name, ..)| name.clone()).collect();
        (kind, others)
    }

    /// Also returns whether the replica's election timeout is shorter than before its restart.
    async fn open_raft(
        &self,
        system: &System,
        journal: &ReplicaJournal,
    ) -> Result<(Raft<Bytes>, bool), StartError> {
        let own_timeout = self.config.values().election_timeout_min;
        let recorded_timeout = journal.raise_election_timeout(own_timeout).await?;

        let state = journal.state().clone();
        let config = self.config.clone();
        let rng = ChaCha8Rng::seed_from_u64(system.random());
        let mut raft = Raft::open(Duration::ZERO, state.group, state, config, rng)?;
        raft.extend_startup_grace(Duration::ZERO, recorded_timeout);

        Ok((raft, own_timeout < recorded_timeout))
    }

    /// Refuses the `damage` that a start has found, unless another voter can repair it.
    fn start_repair(
        &self,
        damage: Option<Damage>,
        raft: &Raft<Bytes>,
    ) -> Result<Repair, StartError> {
        match damage {
            Some(damage) if !has_other_voter(raft) => {
                Err(StartError::JournalIncomplete(damage.to_string()))
            }
            damage => Ok(Repair::new(self.verification, self.disk_reserve, damage)),
        }
    }

    /// Loads the latest snapshot from `store`, and opens Raft with the state in `journal`.
    async fn recover_replica(
        &self,
        system: &System,
        journal: &ReplicaJournal,
        store: &SnapshotStore,
    ) -> Result<RecoveredReplica, StartError> {
        let (loaded, damage) = store.recover(journal.state().snapshot.clone()).await?;
        let mut schedule = SnapshotSchedule::new(self.snapshot_every, 0);
        schedule.on_loaded(&loaded);

        let (raft, has_lowered_timeout) = self.open_raft(system, journal).await?;
        let repair = self.start_repair(damage, &raft)?;

        Ok(RecoveredReplica {
            state_machine: loaded.state,
            schedule,
            raft,
            repair,
            has_lowered_timeout,
        })
    }

    async fn spawn_replica(
        self,
        system: &System,
        journal: ReplicaJournal,
        store: SnapshotStore,
        resolver: Resolver,
    ) -> Result<RaftHandle, StartError> {
        let recovered = self.recover_replica(system, &journal, &store).await?;
        let raft = recovered.raft;

        let started_at = Instant::now();
        let lease = LeaderLease::new(started_at);
        let halted = Arc::default();

        let group = journal.state().group;
        let events = system.topic(&self.actor_name())?;
        let actor_name = self.actor_name();
        let local = self.transport.local_name();
        let (join_kind, initial_peers) = self.join_as(&raft);

        let transport = self.transport;
        let name = self.name;
        let heartbeats = transport.heartbeats.clone();
        let applied_index = raft.snapshot_index();
        let raft = SharedRaft::new(raft, started_at, &lease);
        let changed = Arc::default();
        let owner = describe_replica(&name, &local);
        let logger = ReplicaLogger::new(&name, local);
        let publish = Box::new(move |replica: &_| transport.publish(&name, replica));
        let peers = Peers::new(resolver, group, journal.initial_members().clone());
        let replica = ReplicaHost {
            journal,
            write_completions: None,
            publish,
            join_kind,
            initial_peers,
            peers,
            state_type: store.state_type,
            state_machine: Some(recovered.state_machine),
            events: events.clone(),
            lease: Arc::clone(&lease),
            halted: Arc::clone(&halted),
            core: Arc::clone(&raft.core),
            heartbeats,
            changed: Arc::clone(&changed),
            announced_index: applied_index,
            applied_index,
            committed_index: applied_index,
            snapshots: Snapshots::new(store, recovered.schedule),
            repair: recovered.repair,
            entry_loader: EntryLoader::default(),
            pending: PendingRequests::new(),
            queued_reads: Vec::new(),
            read_index_in_flight: false,
            has_lowered_timeout: recovered.has_lowered_timeout,
            disk_watchdog: DiskWatchdog::default(),
            replacement: StaleJournalDetector::default(),
            waiting_learners: WaitingLearners::default(),
            learners: self.learner_timeout.map(LearnerExpiry::new),
            publisher: None,
            logger,
            stats: ReplicaStats::default(),
            #[cfg(feature = "testkit")]
            on_apply: self.on_apply,
        };

        let driver = Driver::with_start_time(started_at, raft, replica);
        Ok(RaftHandle {
            system: system.clone(),
            driver: spawn_driver(system, actor_name, driver).await?,
            group,
            owner,
            events,
            lease,
            halted,
            changed,
            election_timeout: self.config.values().election_timeout_max,
        })
    }
}

/// Spawns the actor of a replica, whose end is a fatal error.
async fn spawn_driver(
    system: &System,
    name: String,
    driver: Driver<ReplicaHost>,
) -> Result<ActorRef<DriverMsg<ReplicaHost>>, SpawnError> {
    let driver = system
        .spawn(name, once(driver))
        .mailbox(|mailbox| mailbox.capacity(MAILBOX_CAPACITY))
        .restart(RestartType::Temporary)
        .essential()
        .await?;
    Ok(driver)
}
