//! [`ReplicatedLogBuilder`]: how a node begins to keep a log.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, select};
use greenroom::System;
use greenroom::supervision::RestartType;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    Configuration, MemberKind, PersistentState, Raft, RaftConfig, RaftOpenError, ReplicaId,
};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::time::Instant;

use super::bootstrap::{BootstrapResponder, bootstrap};
use super::error::StartError;
use super::handle::ReplicatedLog;
use super::host::{DiskWatchdog, ReplicaHost, SnapshotTracker};
use super::journal::ReplicaJournal;
use super::leader_tasks::KillOnDrop;
use super::leadership::LeaderLease;
use super::logger::ReplicaLogger;
use super::pending::PendingRequests;
use super::raft_handle::RaftHandle;
use super::replacement::Replacement;
use super::rpc::{LeaseParams, MAX_COMMAND_SIZE};
use super::state_machine::StateMachine;
use super::transport::{Peers, Resolver, Transport};
use crate::driver::Driver;
use crate::factory::once;
use crate::journal::Journal;

/// So many messages can wait for a replica. Clients wait for room, but other replicas in the same
/// process don't: what they say is lost then, and said again after a heartbeat.
const MAILBOX_CAPACITY: usize = 16 << 10;

/// A replica of a log about to begin; see [`Log::of`].
#[derive(Debug)]
#[must_use = "nothing begins before `start`"]
pub struct ReplicatedLogBuilder<A> {
    transport: Transport,
    name: String,
    initial_members: Vec<(NodeName, MemberKind, String)>,
    config: RaftConfig,
    snapshot_every: u64,
    state_machine: PhantomData<fn() -> A>,
}

impl<A: StateMachine> ReplicatedLogBuilder<A> {
    pub(super) fn new(transport: Transport, name: &str) -> Self {
        Self {
            transport,
            name: name.to_owned(),
            initial_members: Vec::new(),
            config: RaftConfig::default(),
            snapshot_every: 10_000,
            state_machine: PhantomData,
        }
    }

    /// Adds a node with which the log begins, and where it is reached; this one is among them. All
    /// name the same. Later on the log knows who keeps it, and only the addresses are used; who
    /// joins it then names all that are there, and itself.
    ///
    /// One that has begun a log alone would begin another one, should it lose its journal: so it
    /// names the others too as soon as there are any.
    pub fn initial_member(
        mut self,
        node: NodeName,
        kind: MemberKind,
        address: impl Into<String>,
    ) -> Self {
        self.initial_members.push((node, kind, address.into()));
        self
    }

    /// Sets how long replicas wait for what. A command has 3 MiB at most, and a batch 2, so that
    /// they fit into what nodes send each other.
    pub fn config(mut self, config: RaftConfig) -> Self {
        self.config = config;
        self.config.max_command_size = self.config.max_command_size.min(MAX_COMMAND_SIZE as u32);
        self.config.max_size_per_msg = self.config.max_size_per_msg.min(2 << 20);
        self
    }

    /// Sets after how many commands the application is written down, so that the log can be cut:
    /// 10,000 unless set, and sooner if they have as many bytes as it, or 32 MiB. That takes as
    /// long as the state is large, and meanwhile nothing else is done.
    pub fn snapshot_every(mut self, commands: u64) -> Self {
        self.snapshot_every = commands.max(1);
        self
    }

    /// Begins, with what is in the journal. The very first time it waits until all members are
    /// there, later for nobody. While it waits, it logs the missing members after
    /// 5 s and then every 30 s.
    ///
    /// # Errors
    ///
    /// [`StartError`]: the journal can't be used, the settings can't work, or the log would begin
    /// with an even number of voters.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun but perhaps the journal: call it again.
    pub async fn start(
        self,
        system: &System,
        journal: Journal,
    ) -> Result<ReplicatedLog<A>, StartError> {
        // Before it waits for anybody.
        self.config.validate().map_err(RaftOpenError::from)?;
        let resolver = self.resolver();
        let node = self.transport.local_name();
        let journal = journal
            .claim(&format!("log {:?} on node {node}", self.name))
            .await?;
        let journal = match ReplicaJournal::open(journal.clone(), &self.name, &node).await? {
            Some(journal) => journal,
            None => {
                // A system with a fixed seed draws the same number in each life.
                let journal_id = system.random() ^ self.transport.generation();
                let local = ReplicaJournal::load_or_create_id(&journal, node, journal_id).await?;
                let state = self.bootstrap(system, local, &resolver).await?;
                ReplicaJournal::create(journal, &self.name, state).await?
            }
        };
        self.spawn_replica(system, journal, resolver).await
    }

    /// How the replicas of other nodes are found.
    fn resolver(&self) -> Resolver {
        let (transport, log_name) = (self.transport.clone(), self.name.clone());
        let addresses = self.initial_members.iter();
        let addresses = addresses.map(|(name, _, address)| (name.clone(), address.clone()));
        let shared = Arc::new((transport, log_name, addresses.collect::<BTreeMap<_, _>>()));
        Arc::new(move |target| {
            let shared = Arc::clone(&shared);
            async move {
                let (transport, log_name, addresses) = &*shared;
                let address = addresses.get(&target).map(String::as_str);
                transport.resolve(log_name, &target, address).await
            }
            .boxed()
        })
    }

    /// What its actor and its topic are called. Several replicas can be in one system.
    fn actor_name(&self) -> String {
        format!("log-{}-{}", self.name, self.transport.local_name())
    }

    async fn bootstrap(
        &self,
        system: &System,
        local: ReplicaId,
        resolver: &Resolver,
    ) -> Result<PersistentState<Bytes>, StartError> {
        if !self
            .initial_members
            .iter()
            .any(|(name, ..)| *name == local.node)
        {
            return Err(StartError::NotAMember(local.node.to_string()));
        }
        // Their journals are not known yet, but whether there is a voter among them is.
        let replica = |node: &NodeName| ReplicaId {
            node: node.clone(),
            journal_id: 0,
        };
        let members = self.initial_members.iter();
        Configuration::new(members.map(|(node, kind, _)| (replica(node), *kind)))?;
        let responder = local.clone();
        // Another attempt may end just now.
        let name = format!("{}-bootstrap-{:x}", self.actor_name(), system.random());
        let responder = system.spawn(name, move || BootstrapResponder(responder.clone()));
        let responder = KillOnDrop(responder.await?);
        self.transport.publish(&self.name, &responder.0);
        let members = self
            .initial_members
            .iter()
            .map(|(name, kind, _)| (name.clone(), *kind));
        let members = members.collect();
        let bootstrap_result = pin!(bootstrap(&self.name, local, &members, resolver));
        let state = match select(pin!(system.failed()), bootstrap_result).await {
            Either::Left((failure, _)) => Err(StartError::SystemFailed(failure)),
            Either::Right((state, _)) => state,
        };
        self.transport.unpublish(&self.name);
        state
    }

    async fn spawn_replica(
        self,
        system: &System,
        journal: ReplicaJournal,
        resolver: Resolver,
    ) -> Result<ReplicatedLog<A>, StartError> {
        let state_machine: A = journal.load_state_machine().await?;
        let started_at = Instant::now();
        let (lease, halted) = (LeaderLease::new(started_at), Arc::default());
        let state = journal.state().clone();
        let group = state.group;
        let applied = state
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.last_included.index);
        let rng = ChaCha8Rng::seed_from_u64(system.random());
        let lease_params = LeaseParams::from(&self.config);
        let raft = Raft::open(Duration::ZERO, group, state, self.config.clone(), rng)?;
        let events = system.topic(&self.actor_name())?;
        let (actor_name, local) = (self.actor_name(), self.transport.local_name());
        // The log knows better, once it has begun.
        let join_as = raft.configuration().kind_of(raft.id());
        let (local_members, others): (Vec<_>, Vec<_>) = self
            .initial_members
            .into_iter()
            .partition(|member| member.0 == local);
        let join_as = join_as.or_else(|| local_members.first().map(|(_, kind, _)| *kind));
        let others = others.into_iter().map(|(name, ..)| name);
        let join_as = (join_as.unwrap_or(MemberKind::Voter), others.collect());
        let (transport, name) = (self.transport, self.name);
        let logger = ReplicaLogger::new(&name, local);
        let publish = Box::new(move |replica: &_| transport.publish(&name, replica));
        let replica = ReplicaHost {
            journal,
            write_completions: None,
            publish,
            join_as,
            peers: Peers::new(resolver, group, lease_params),
            state_machine,
            events: events.clone(),
            lease: Arc::clone(&lease),
            halted: Arc::clone(&halted),
            applied_index: applied,
            snapshots: SnapshotTracker::new(self.snapshot_every, applied),
            pending: PendingRequests::new(),
            queued_reads: Vec::new(),
            read_index_in_flight: false,
            disk_watchdog: DiskWatchdog::default(),
            replacement: Replacement::default(),
            publisher: None,
            logger,
        };
        let driver = once(Driver::with_start_time(started_at, raft, replica));
        let driver = system
            .spawn(actor_name, driver)
            .mailbox(|mailbox| mailbox.capacity(MAILBOX_CAPACITY));
        let driver = driver.restart(RestartType::Temporary).await?;
        system.watch_critical(&driver);
        Ok(ReplicatedLog::from_backend(RaftHandle {
            driver,
            events,
            lease,
            halted,
        }))
    }
}
