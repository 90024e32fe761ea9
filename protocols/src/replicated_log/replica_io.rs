//! [`ReplicaHost`]: the I/O side of a Raft replica. It connects the Raft core to the journal, the
//! peers, the user's state machine and the clients.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, ready};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::Either;
use greenroom::codec::CodecError;
use greenroom::{ActorRef, ActorResult, Context, Failure, Reply, Topic, codec};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    self, CommittedEntries, Configuration, Event, Input, MemberKind, Output, Payload, Raft,
    ReplicaId, SnapshotChunkRequest, StorageWrite,
};

use super::error::{ProposeError, StartError};
use super::event_logging::ReplicaLogger;
use super::journal::ReplicaJournal;
use super::leader_lease::LeaderLease;
use super::learner_expiry::LearnerExpiry;
use super::pending_requests::{PendingRequest, PendingRequests, ProposeReply, ReadCallback};
use super::recovery::{is_recovery_term, with_original_scope};
use super::rpc::{BootstrapState, MAX_COMMAND_SIZE, ReplicaRpc};
use super::stale_journal::StaleJournalDetector;
use super::state_machine::{StateMachine, decode_command, decode_response, encode_response};
use super::stats::{ReplicaInfo, ReplicaStats};
use super::transport::{Peers, Resolution};
use crate::compact_encoding::Opaque;
use crate::driver::{Driver, DriverMsg, Host};
use crate::event_publisher::EventPublisher;
use crate::journal::WriteCompleted;

/// A message for the replica's I/O side ([`ReplicaHost`]), as opposed to an input for the Raft
/// core.
pub(super) enum ReplicaMsg<A: StateMachine> {
    Rpc(ReplicaRpc),
    /// A command from a local client. It has already passed [`validate_command`].
    Propose(Bytes, ProposeReply<A>),
    /// A linearizable read from a local client.
    Read(ReadCallback<A>),
    /// The leader's response to a `ReadIndex` request, and the reads that wait for it.
    ReadIndexReceived(Result<u64, ProposeError>, Vec<ReadCallback<A>>),
    /// A request to reconfigure the log to these members.
    ChangeMembership(
        BTreeMap<NodeName, MemberKind>,
        Reply<Result<(), ProposeError>>,
    ),
    /// A request for the replica's state and statistics.
    Inspect(Reply<ReplicaInfo>),
    /// The periodic timer that checks the journal, reconnects to peers and requests to join.
    Tick,
    /// The result of looking up the replica on another node.
    PeerResolved(NodeName, Resolution),
    /// The local actor system has had a fatal error, so this replica must not remain the leader.
    SystemFailed,
}

/// Publishes this replica's inbox so that its peers can look it up.
type PublishFn = Box<dyn Fn(&ActorRef<ReplicaRpc>) + Send>;

/// The interval of [`ReplicaMsg::Tick`].
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Executes the outputs of a Raft replica and serves its clients.
pub(super) struct ReplicaHost<A: StateMachine> {
    pub(super) journal: ReplicaJournal,
    /// The recipient of journal write results. Set when the actor starts.
    pub(super) write_completions: Option<ActorRef<WriteCompleted>>,
    pub(super) publish: PublishFn,
    /// The role, such as voter or witness, that this replica requests when it joins the Raft group,
    /// and the peers that it sends the request to.
    pub(super) join_as: (MemberKind, Vec<NodeName>),
    pub(super) peers: Peers,
    pub(super) state_machine: A,
    pub(super) events: Topic<Event>,
    pub(super) lease: Arc<LeaderLease>,
    pub(super) halted: Arc<OnceLock<CodecError>>,
    /// The index of the last applied entry.
    pub(super) applied_index: u64,
    pub(super) snapshots: SnapshotTracker,
    pub(super) pending: PendingRequests<A>,
    /// Follower reads that wait for the next `ReadIndex` request. Only one request is in flight at
    /// a time.
    pub(super) queued_reads: Vec<ReadCallback<A>>,
    pub(super) read_index_in_flight: bool,
    pub(super) disk_watchdog: DiskWatchdog,
    pub(super) replacement: StaleJournalDetector,
    /// `None` if learners stay members while they are not running.
    pub(super) learners: Option<LearnerExpiry>,
    pub(super) publisher: Option<ActorRef<Event>>,
    pub(super) logger: ReplicaLogger,
    pub(super) stats: ReplicaStats,
}

/// Detects a journal that has stopped completing writes.
#[derive(Debug, Default)]
pub(super) struct DiskWatchdog {
    /// The sequence number of the last submitted write.
    submitted_seq: u64,
    /// The sequence number of the last durable journal write at the previous watchdog check, used
    /// to detect a stalled disk.
    persisted_seq: u64,
    stalled_ticks: u32,
}

impl DiskWatchdog {
    /// Returns whether writes have been pending without progress for 10 ticks (10 s). Heartbeats
    /// need no disk, so a leader with a stalled disk would otherwise stay leader and block the
    /// whole group.
    fn check_stalled(&mut self, persisted_seq: u64) -> bool {
        let made_progress =
            persisted_seq >= self.submitted_seq || persisted_seq > self.persisted_seq;
        self.stalled_ticks = if made_progress {
            0
        } else {
            self.stalled_ticks + 1
        };
        self.persisted_seq = persisted_seq;
        self.stalled_ticks >= 10
    }
}

type ReplicaContext<A> = Context<Driver<ReplicaHost<A>>>;

impl<A: StateMachine> ReplicaHost<A> {
    /// Sends `rpc` to the replica on node `to`. Returns the RPC if it could not be sent.
    pub(super) fn send(
        &mut self,
        to: &NodeName,
        rpc: ReplicaRpc,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<ReplicaRpc>, Failure> {
        let unsent = self.peers.send(to, rpc).err().flatten();
        self.spawn_resolves(ctx)?;
        Ok(unsent)
    }

    /// Starts a lookup for each initial member that is not yet resolved.
    fn resolve_initial_members(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        self.join_as
            .1
            .iter()
            .for_each(|name| self.peers.ensure_resolved(name));
        self.spawn_resolves(ctx)
    }

    /// Fails if most of the other initial members belong to a different Raft group. The journal is
    /// then from another cluster, and this replica could never commit anything.
    fn check_journal(&self) -> Result<(), StartError> {
        // Use the configured members: the membership in a suspect journal cannot be trusted.
        let initial_members = &self.join_as.1;
        let mismatched = initial_members
            .iter()
            .filter(|name| self.peers.group_mismatches.contains(name));
        let names: Vec<_> = mismatched.map(NodeName::as_str).collect();
        if names.len() <= initial_members.len() / 2 {
            return Ok(());
        }
        Err(StartError::journal_mismatch(format!(
            "peers {} belong to a different log with the same name; start this node with an empty \
             journal to join it",
            names.join(", ")
        )))
    }

    /// Spawns a task for each scheduled peer lookup.
    fn spawn_resolves(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        while let Some((name, resolve)) = self.peers.next_resolve() {
            ctx.pipe_to_self(resolve, |resolution| {
                DriverMsg::Host(ReplicaMsg::PeerResolved(
                    name,
                    resolution.unwrap_or(Resolution::Unreachable),
                ))
            })?;
        }
        Ok(())
    }

    /// Records why the replica is about to fail, so that its clients get the cause.
    pub(super) fn halt(&self, error: CodecError) -> Failure {
        self.halted.get_or_init(|| error).clone().into()
    }

    async fn persist(&mut self, write: StorageWrite<Bytes>) -> ActorResult {
        let notify = self
            .write_completions
            .clone()
            .expect("`started` sets the recipient");
        self.disk_watchdog.submitted_seq = write.seq;
        self.stats.write_submitted(write.seq);
        Ok(self.journal.write(write, notify).await?)
    }

    fn apply(&mut self, committed: CommittedEntries<Bytes>) -> ActorResult {
        let mut proposals = committed.proposals.into_iter().peekable();
        for entry in committed.entries {
            let index = entry.id.index;
            let proposal = proposals.next_if(|(proposal_index, _)| *proposal_index == index);
            let request = proposal.and_then(|(_, id)| self.pending.take(id));
            let response = match &entry.payload {
                Payload::Command(command) if self.join_as.0 != MemberKind::Witness => {
                    let command = decode_command::<A>(command).map_err(|error| {
                        self.halt(error.in_record(format_args!("entry {index}")))
                    })?;
                    Some(self.state_machine.apply(command))
                }
                Payload::Configuration(configuration) => {
                    self.logger.membership_changed(entry.id, configuration);
                    if is_recovery_term(entry.id.term) {
                        self.state_machine.raise_tokens(entry.id.term);
                    }
                    None
                }
                _ => None,
            };
            self.applied_index = index;
            self.snapshots.bytes_since += u64::from(entry.command_size);
            match (request, response) {
                (Some(PendingRequest::Propose(reply)), Some(response)) => reply.send(Ok(response)),
                (Some(PendingRequest::ChangeMembership(reply)), _) => reply.send(Ok(())),
                _ => {}
            }
        }
        self.pending
            .on_applied(self.applied_index, &self.state_machine);
        Ok(())
    }

    /// Executes the outputs of the Raft core that need no `await`.
    fn handle_sync_output(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> ActorResult {
        match output {
            Output::Send(message) => {
                let to = message.to.node.clone();
                // Raft tolerates message loss and retransmits.
                let _ = self.send(&to, ReplicaRpc::Raft(Opaque(Box::new(message))), ctx)?;
            }
            Output::Apply(committed) => {
                self.apply(committed)?;
                if self.snapshots.is_due(self.applied_index) {
                    self.take_snapshot(ctx)?;
                }
            }
            Output::ReadsReady(ids) => {
                for request in ids.into_iter().filter_map(|id| self.pending.take(id)) {
                    match request {
                        PendingRequest::Read(read) => read(Ok(&self.state_machine)),
                        PendingRequest::ReadIndex(reply) => reply.send(Ok(self.applied_index)),
                        _ => unreachable!("`ReadsReady` contains only the IDs of reads"),
                    }
                }
            }
            Output::LoadSnapshotChunk(request) => self.load_snapshot_chunk(request, ctx)?,
            Output::Refused { id, reason } => {
                let request = self.pending.take(id);
                request
                    .into_iter()
                    .for_each(|request| request.reject(reason.clone().into()));
            }
            Output::Unknown(ids) => {
                let requests = ids.into_iter().filter_map(|id| self.pending.take(id));
                requests.for_each(|request| request.reject(ProposeError::Unknown));
            }
            Output::Persist(_) | Output::RestoreSnapshot(_) | Output::Event(_) => {
                unreachable!("`handle_output` handles the asynchronous outputs")
            }
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: Event) -> ActorResult {
        let event = with_original_scope(event);
        match &event {
            Event::LeaseExtended(expires_at) => {
                self.lease.extend(*expires_at);
                return Ok(());
            }
            // A witness has no state, so it gets no lease. It leads only to hand over leadership.
            Event::BecameLeader(_) if self.join_as.0 == MemberKind::Witness => {}
            Event::BecameLeader(epoch) => self.lease.on_elected(*epoch),
            Event::SteppedDown(_) | Event::Halted(_) => self.lease.revoke(),
            _ => {}
        }
        if matches!(&event, Event::BecameLeader(_) | Event::LeaderChanged(_)) {
            self.lease.notify_leader_changed();
        }
        match &event {
            Event::Removed(_) => tracing::warn!(
                "this replica was removed from its Raft group; to rejoin, restart the node \
                 with an empty journal"
            ),
            event => self.logger.event(event),
        }
        if let Event::Halted(reason) = &event {
            let reason = reason.clone();
            if let raft::FatalError::JournalRolledBack(index) = reason {
                self.journal.mark_rolled_back(index).await?;
            }
            self.events.publish(event).await;
            return Err(reason.into());
        }
        if let Some(publisher) = &self.publisher {
            // If about a thousand events are already queued, this one becomes a dead letter.
            let _ = publisher.try_tell(event);
        }
        Ok(())
    }

    /// Handles an RPC from a peer, and returns the resulting input for the Raft core, if any.
    fn handle_rpc(&mut self, rpc: ReplicaRpc, raft: &Raft<Bytes>) -> Option<Input<Bytes>> {
        match rpc {
            ReplicaRpc::Raft(message) => {
                if message.0.group == self.journal.state().group {
                    self.replacement.observe(&message.0, raft);
                    if let Some(learners) = &mut self.learners {
                        learners.has_received = true;
                    }
                }
                Some(Input::Received(*message.0))
            }
            ReplicaRpc::Propose(command, reply) => self.propose_forwarded(command, reply),
            ReplicaRpc::ReadIndex(reply) => Some(Input::Read(
                self.pending.add(PendingRequest::ReadIndex(reply)),
            )),
            ReplicaRpc::Identify(reply) => {
                let initial_members = self.journal.initial_members().clone();
                let group = self.journal.state().group;
                reply.send(BootstrapState::Initialized(Opaque((
                    group,
                    initial_members,
                    self.peers.lease_params,
                ))));
                None
            }
            ReplicaRpc::Join(request) => match raft.leader().filter(|_| !raft.is_leader()) {
                // The sender may not know a leader that became a voter later. It retries on loss.
                Some(leader) => {
                    let _ = self.peers.send(&leader.node, ReplicaRpc::Join(request));
                    None
                }
                None => self.handle_join(&request.0, raft),
            },
        }
    }
}

impl<A: StateMachine> Drop for ReplicaHost<A> {
    fn drop(&mut self) {
        self.lease.close();
    }
}

impl<A: StateMachine> Host for ReplicaHost<A> {
    type Machine = Raft<Bytes>;
    type Message = ReplicaMsg<A>;

    async fn started(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        (self.publish)(&ctx.adapt(|rpc| DriverMsg::Host(ReplicaMsg::Rpc(rpc)))?);
        let events = self.events.clone();
        let publisher = ctx.spawn("event-publisher", move || EventPublisher(events.clone()));
        self.publisher = Some(publisher.await?);
        ctx.pipe_to_self(ctx.system().failed(), |_| {
            DriverMsg::Host(ReplicaMsg::SystemFailed)
        })?;
        self.resolve_initial_members(ctx)?;
        self.journal
            .watch(ctx, DriverMsg::Input(Input::PersistFailed(0)));
        self.write_completions = Some(ctx.adapt(|WriteCompleted { seq, result }| {
            DriverMsg::Input(match result {
                Ok(()) => Input::Persisted(seq),
                Err(_) => Input::PersistFailed(seq),
            })
        })?);
        Ok(ctx.set_interval("tick", TICK_INTERVAL, || DriverMsg::Host(ReplicaMsg::Tick))?)
    }

    async fn handle_message(
        &mut self,
        message: ReplicaMsg<A>,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        match message {
            ReplicaMsg::Rpc(rpc) => return Ok(self.handle_rpc(rpc, raft)),
            ReplicaMsg::Propose(command, reply) => return self.propose(command, reply, raft, ctx),
            ReplicaMsg::Read(read) => return self.read(read, raft, ctx),
            ReplicaMsg::ReadIndexReceived(index, reads) => {
                self.on_read_index(&index, reads);
                self.read_index_in_flight = false;
                if !self.queued_reads.is_empty() {
                    self.request_read_index(raft, ctx)?;
                }
            }
            ReplicaMsg::ChangeMembership(members, reply) => {
                return Ok(self.change_membership(&members, reply, raft));
            }
            ReplicaMsg::PeerResolved(name, resolution) => {
                self.peers.on_resolved(name, resolution);
                self.check_journal()?;
                self.resolve_initial_members(ctx)?;
            }
            ReplicaMsg::Inspect(reply) => reply.send(self.stats.info(raft, self.applied_index)),
            ReplicaMsg::SystemFailed => ctx.stop(),
            ReplicaMsg::Tick if self.disk_watchdog.check_stalled(raft.persisted_seq()) => {
                tracing::error!("the journal has completed no write for 10 s: check its storage");
                return Ok(Some(Input::PersistFailed(raft.persisted_seq() + 1)));
            }
            ReplicaMsg::Tick => {
                self.replacement.check(raft)?;
                // Connect to all members in advance: the leader may not know this node's address,
                // and an election needs all connections at once.
                let members = raft
                    .configuration()
                    .members()
                    .map(|(replica, _)| &replica.node);
                for other in members.filter(|node| **node != raft.id().node) {
                    self.peers.ensure_resolved(other);
                }
                self.resolve_initial_members(ctx)?;
                self.request_join(raft, ctx)?;
                return Ok(self.remove_expired_learners(raft));
            }
        }
        Ok(None)
    }

    fn before_outputs(&mut self, raft: &Raft<Bytes>) {
        self.logger.term = raft.term();
        self.stats.observe(raft);
    }

    // Not an `async fn`: its large future would be moved for every message, although few outputs
    // need to wait.
    fn handle_output(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> impl Future<Output = ActorResult> + Send {
        let future = match output {
            Output::Persist(write) => self.persist(write).boxed(),
            Output::RestoreSnapshot(snapshot) => {
                self.restore_snapshot(snapshot.last_included.index).boxed()
            }
            Output::Event(event) => self.handle_event(event).boxed(),
            output => return Either::Left(ready(self.handle_sync_output(output, ctx))),
        };
        Either::Right(future)
    }
}

impl<A: StateMachine> ReplicaHost<A> {
    /// Proposes a local client's command, forwarding it if another replica is the leader.
    pub(super) fn propose(
        &mut self,
        command: Bytes,
        reply: ProposeReply<A>,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        let Some(leader) = raft.leader().filter(|_| !raft.is_leader()) else {
            return Ok(Some(self.propose_local(command, reply)));
        };
        let reply = reply.adapt(|response: Result<Bytes, _>| decode_response::<A>(&response?));
        let rpc = ReplicaRpc::Propose(command, reply);
        if let Some(ReplicaRpc::Propose(_, reply)) = self.send(&leader.node, rpc, ctx)? {
            reply.send(Err(ProposeError::NoLeader));
        }
        Ok(None)
    }

    /// Validates and proposes a command that a follower has forwarded to this replica.
    fn propose_forwarded(
        &mut self,
        command: Bytes,
        reply: Reply<Result<Bytes, ProposeError>>,
    ) -> Option<Input<Bytes>> {
        match validate_command::<A>(&command) {
            Ok(()) => {
                let reply = reply.adapt(|response: Result<_, _>| encode_response::<A>(&response?));
                Some(self.propose_local(command, reply))
            }
            Err(error) => {
                reply.send(Err(error));
                None
            }
        }
    }

    /// Returns the input that proposes `command`. Raft rejects it unless this replica is the
    /// leader.
    fn propose_local(&mut self, command: Bytes, reply: ProposeReply<A>) -> Input<Bytes> {
        Input::Propose {
            id: self.pending.add(PendingRequest::Propose(reply)),
            size: command.len().try_into().unwrap_or(u32::MAX),
            command,
        }
    }
}

/// Checks that `command` is within the size limit and decodes. This must happen before it is
/// appended, because a committed command that does not decode halts every replica.
pub(super) fn validate_command<A: StateMachine>(command: &[u8]) -> Result<(), ProposeError> {
    if command.len() > MAX_COMMAND_SIZE {
        let (bytes, limit) = (command.len() as u64, MAX_COMMAND_SIZE as u64);
        return Err(ProposeError::TooLarge { bytes, limit });
    }
    decode_command::<A>(command).map_err(ProposeError::InvalidCommand)?;
    Ok(())
}

impl<A: StateMachine> ReplicaHost<A> {
    /// Starts a linearizable read. The leader serves it itself. A follower requests the leader's
    /// read index, and serves the read once it has applied that index (Raft thesis, 6.4).
    pub(super) fn read(
        &mut self,
        read: ReadCallback<A>,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        if raft.is_leader() {
            return Ok(Some(Input::Read(
                self.pending.add(PendingRequest::Read(read)),
            )));
        }
        if raft.configuration().kind_of(raft.id()) == Some(MemberKind::Witness) {
            read(Err(ProposeError::Witness));
            return Ok(None);
        }
        self.queued_reads.push(read);
        if !self.read_index_in_flight {
            self.request_read_index(raft, ctx)?;
        }
        Ok(None)
    }

    /// Sends one `ReadIndex` request to the leader for all queued reads.
    fn request_read_index(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> ActorResult {
        /// The timeout of a `ReadIndex` request. A leader that does not respond in time is presumed
        /// to be deposed.
        const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);
        let reads = std::mem::take(&mut self.queued_reads);
        let leader = raft.leader();
        let Some(channels) = leader.and_then(|leader| self.peers.get(&leader.node)) else {
            // No lookup is needed here: responding to the leader's messages schedules one.
            let reject = |read: ReadCallback<A>| read(Err(ProposeError::NoLeader));
            reads.into_iter().for_each(reject);
            return Ok(());
        };
        self.read_index_in_flight = true;
        let request = async move {
            channels
                .data
                .ask(ReplicaRpc::ReadIndex)
                .timeout(READ_INDEX_TIMEOUT)
                .await
        };
        ctx.pipe_to_self(request, |index| {
            let index = index.ok().and_then(Result::ok);
            DriverMsg::Host(ReplicaMsg::ReadIndexReceived(
                index.unwrap_or(Err(ProposeError::NoLeader)),
                reads,
            ))
        })?;
        Ok(())
    }

    /// Runs the linearizable `reads` once the log is applied up to the read index in `index`. If
    /// `index` is an error, fails them with it.
    fn on_read_index(&mut self, index: &Result<u64, ProposeError>, reads: Vec<ReadCallback<A>>) {
        for read in reads {
            match index {
                Ok(index) if *index <= self.applied_index => read(Ok(&self.state_machine)),
                Ok(index) => self.pending.read_when_applied(*index, read),
                Err(error) => read(Err(error.clone())),
            }
        }
    }
}

impl<A: StateMachine> ReplicaHost<A> {
    /// Proposes a configuration that retains only `members`. New nodes are added by
    /// [`handle_join`](Self::handle_join) instead.
    pub(super) fn change_membership(
        &mut self,
        members: &BTreeMap<NodeName, MemberKind>,
        reply: Reply<Result<(), ProposeError>>,
        raft: &Raft<Bytes>,
    ) -> Option<Input<Bytes>> {
        let current = raft.configuration();
        let is_known =
            |name: &NodeName| current.members().any(|(replica, _)| replica.node == *name);
        if let Some(name) = members.keys().find(|name| !is_known(name)) {
            // Ignoring a misspelled name would remove the member that was meant.
            let reason = format!("{name} is not a member of the log");
            reply.send(Err(ProposeError::MembershipChange(reason)));
            return None;
        }
        let retained = current.members();
        let retained = retained
            .filter_map(|(replica, _)| Some((replica.clone(), *members.get(&replica.node)?)));
        // A joint configuration lists retained members twice, so deduplicate them.
        match Configuration::new(retained.collect::<BTreeMap<_, _>>()) {
            Ok(members) => {
                let id = self.pending.add(PendingRequest::ChangeMembership(reply));
                Some(Input::ChangeMembership { id, members })
            }
            Err(error) => {
                reply.send(Err(ProposeError::MembershipChange(error.to_string())));
                None
            }
        }
    }

    /// Adds a new replica to the Raft group, replacing any earlier replica on the same node, such
    /// as one that lost its journal. A voter is first added as a staging member, which does not
    /// vote until it has caught up. The joiner retries until it is added.
    fn handle_join(
        &mut self,
        (joiner, requested_kind): &(ReplicaId, MemberKind),
        raft: &Raft<Bytes>,
    ) -> Option<Input<Bytes>> {
        let current = raft.configuration();
        if !raft.is_leader() || current.is_joint() || current.kind_of(joiner).is_some() {
            return None;
        }
        let kind = match requested_kind {
            MemberKind::Voter => MemberKind::Staging,
            kind => *kind,
        };
        let others = current
            .members()
            .filter(|(replica, _)| replica.node != joiner.node);
        let others = others.map(|(replica, kind)| (replica.clone(), kind));
        let members = Configuration::new(others.chain([(joiner.clone(), kind)])).ok()?;
        // No reply is needed: the joiner learns the result from the log.
        let ignore_result = PendingRequest::Read(Box::new(|_| {}));
        let id = self.pending.add(ignore_result);
        Some(Input::ChangeMembership { id, members })
    }

    /// Proposes a configuration without the learners that have been disconnected for too long.
    fn remove_expired_learners(&mut self, raft: &Raft<Bytes>) -> Option<Input<Bytes>> {
        let is_connected = |name: &NodeName| self.peers.get(name).is_some();
        let members = self.learners.as_mut()?.tick(raft, is_connected)?;
        // If the change is refused, the next tick proposes it again.
        let id = self.pending.add(PendingRequest::Read(Box::new(|_| {})));
        Some(Input::ChangeMembership { id, members })
    }

    /// Asks to join the group if this replica has never been a member. A removed replica does not
    /// rejoin, unless it is a learner that may have expired.
    fn request_join(&mut self, raft: &Raft<Bytes>, ctx: &mut ReplicaContext<A>) -> ActorResult {
        // A voter that was demoted can expire too, and must then rejoin as a learner.
        if raft.configuration().kind_of(raft.id()) == Some(MemberKind::Learner) {
            self.join_as.0 = MemberKind::Learner;
        }
        // The leader does not tell a learner that it was removed, but only stops sending to it.
        let may_have_expired = self.learners.as_mut().is_some_and(|learners| {
            !std::mem::take(&mut learners.has_received) && self.join_as.0 == MemberKind::Learner
        });
        if raft.is_awaiting_join() || may_have_expired {
            // The leader may have become a voter after this replica started.
            let mut names: BTreeSet<_> = self.join_as.1.iter().cloned().collect();
            let members = raft.configuration().members();
            let voters = members.filter(|(_, kind)| *kind == MemberKind::Voter);
            names.extend(voters.map(|(replica, _)| replica.node.clone()));
            names.remove(&raft.id().node);
            for name in names {
                let request = Opaque((raft.id().clone(), self.join_as.0));
                // Some peers may be unreachable. Only the leader needs to receive the request.
                let _ = self.send(&name, ReplicaRpc::Join(request), ctx)?;
            }
        }
        Ok(())
    }
}

/// The total size of commands that triggers a snapshot regardless of their number. It bounds
/// memory, because entries stay in memory until they are compacted.
const SNAPSHOT_THRESHOLD_BYTES: u64 = 32 << 20;

/// Decides when the next snapshot is due.
#[derive(Debug)]
pub(super) struct SnapshotTracker {
    /// The number of entries between snapshots.
    snapshot_every: u64,
    /// The index of the last entry in the latest snapshot.
    last_index: u64,
    /// The size of the latest snapshot in bytes.
    last_size: u64,
    /// The total size of the commands applied since the latest snapshot, in bytes.
    bytes_since: u64,
    /// The log index at which a snapshot was last attempted.
    last_attempt_index: u64,
    /// A weak reference that is alive only while a snapshot is being written. It prevents a
    /// concurrent second snapshot, which would delete the chunks of the first.
    write_in_flight: Weak<()>,
}

impl SnapshotTracker {
    pub(super) fn new(snapshot_every: u64, last_index: u64) -> Self {
        Self {
            snapshot_every,
            last_index,
            last_size: 0,
            bytes_since: 0,
            last_attempt_index: last_index,
            write_in_flight: Weak::new(),
        }
    }

    /// Returns whether to take a snapshot now. The byte threshold grows with the snapshot size, so
    /// that a few commands do not cause a large state to be rewritten.
    fn is_due(&self, applied: u64) -> bool {
        let is_due = applied - self.last_attempt_index >= self.snapshot_every
            || self.bytes_since >= self.last_size.max(SNAPSHOT_THRESHOLD_BYTES);
        is_due && self.write_in_flight.strong_count() == 0
    }
}

impl<A: StateMachine> ReplicaHost<A> {
    /// Serializes the state machine, and writes the snapshot to the journal in the background.
    pub(super) fn take_snapshot(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        let index = self.applied_index;
        let state = match codec::encode(A::STATE_VERSION, &self.state_machine) {
            Ok(state) => state,
            Err(error) => {
                // Halting would stop every replica at the same entry. The entries still hold all
                // data.
                tracing::error!(
                    replica = %ctx.myself().path(), index, %error,
                    "snapshot failed; the log is not compacted and grows until one succeeds"
                );
                (
                    self.snapshots.last_attempt_index,
                    self.snapshots.bytes_since,
                ) = (index, 0);
                return Ok(());
            }
        };
        let tracker = SnapshotTracker::new(self.snapshots.snapshot_every, index);
        let previous = std::mem::replace(&mut self.snapshots, tracker);
        self.snapshots.last_size = state.len() as u64;
        let write_guard = Arc::new(());
        self.snapshots.write_in_flight = Arc::downgrade(&write_guard);
        let (digest, write) = self
            .journal
            .save_snapshot(index, previous.last_index, state);
        let (logger, bytes) = (self.logger.clone(), self.snapshots.last_size);
        ctx.pipe_to_self(write, move |result| {
            drop(write_guard);
            DriverMsg::Input(match result {
                Ok(Ok(())) => {
                    logger.snapshot_taken(index, bytes);
                    Input::SnapshotTaken { index, digest }
                }
                _ => Input::PersistFailed(0),
            })
        })?;
        Ok(())
    }

    /// Reads a snapshot chunk in the background, to send it to a follower.
    fn load_snapshot_chunk(
        &self,
        request: SnapshotChunkRequest,
        ctx: &mut ReplicaContext<A>,
    ) -> ActorResult {
        let chunk = self.journal.read_snapshot_chunk(&request);
        ctx.pipe_to_self(chunk, move |chunk| {
            let chunk = chunk.map_err(|error| error.to_string());
            let chunk = chunk.and_then(|chunk| chunk.map_err(|error| error.to_string()));
            let chunk = chunk.unwrap_or_else(|error| {
                tracing::error!(error, "failed to read a Raft snapshot chunk for a follower");
                None
            });
            DriverMsg::Input(Input::SnapshotChunkLoaded(request, chunk))
        })?;
        Ok(())
    }

    /// Replaces the state machine with the snapshot received from the leader, which ends at
    /// `last_index`.
    pub(super) async fn restore_snapshot(&mut self, last_index: u64) -> ActorResult {
        self.state_machine = match self.journal.load_state_machine().await {
            Err(StartError::Snapshot(error)) => return Err(self.halt(error)),
            other => other?,
        };
        self.applied_index = last_index;
        self.logger.snapshot_installed(last_index);
        self.snapshots = SnapshotTracker::new(self.snapshots.snapshot_every, last_index);
        self.pending
            .on_applied(self.applied_index, &self.state_machine);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_stalled_after_ten_ticks_without_write_progress() {
        let mut watchdog = DiskWatchdog::default();
        assert!(
            !(0..20).any(|_| watchdog.check_stalled(0)),
            "an idle journal should not count as stalled"
        );
        watchdog.submitted_seq = 3;
        assert!(!(0..10).any(|_| watchdog.check_stalled(1)));
        assert!(
            !(0..10).any(|_| watchdog.check_stalled(2)),
            "slow progress should not count as stalled"
        );
        assert!(watchdog.check_stalled(2));
    }
}
