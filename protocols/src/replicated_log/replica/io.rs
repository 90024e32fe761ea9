//! [`ReplicaHost`]: the I/O side of a Raft replica. It connects the Raft core to the journal, the
//! peers, the user's state machine and the clients.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::mem::replace;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use futures::{FutureExt, TryFutureExt};
use greenroom::codec::CodecError;
use greenroom::{ActorRef, ActorResult, Context, Failure, Reply, Topic};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    self, CommittedEntries, Entry, Event, Input, MemberKind, Message, Output, Payload, Raft,
    SnapshotChunkRequest, StorageWrite,
};
use greenroom_resilience::logging;
use tokio::sync::Notify;

use super::clients::other_leader;
use super::entry_loader::EntryLoader;
use super::erasure::{BackupFork, PurgeRequest};
use super::event_logging::ReplicaLogger;
use super::learner_expiry::LearnerExpiry;
use super::pending_requests::{PendingRequest, PendingRequests, ProposeReply, ReadCallback};
use super::repair::{Repair, Verified, VerifyReply};
use super::shared_raft::{ReplicaCore, SharedRaft};
use super::stale_journal::StaleJournalDetector;
use super::waiting_learners::WaitingLearners;
use crate::compact_encoding::Opaque;
use crate::event_publisher::EventPublisher;
use crate::host::{Driver, DriverMsg, Host, are_descriptors_exhausted};
use crate::journal::WriteCompleted;
use crate::replicated_log::any_state::{AnyState, StateType};
use crate::replicated_log::error::{ProposeError, StartError};
use crate::replicated_log::leader::lease::LeaderLease;
use crate::replicated_log::offline::recovery::{raised_token_floor, with_original_scope};
use crate::replicated_log::raft::event::RaftEvent;
use crate::replicated_log::raft::heartbeats::SharedHeartbeats;
use crate::replicated_log::raft::journal::{MIN_EVICTED_SIZE, ReplicaJournal};
use crate::replicated_log::raft::rpc::{BootstrapState, ReplicaRpc};
use crate::replicated_log::raft::stats::{ReplicaInfo, ReplicaStats};
use crate::replicated_log::raft::transport::{Peers, Resolution};
use crate::replicated_log::snapshot::damage::Damage;
use crate::replicated_log::snapshot::progress::{MAX_BACKLOG, REQUEST_OVERHEAD, Snapshots};
use crate::replicated_log::snapshot::store::{Loaded, Saved};

/// A message for the replica's I/O side ([`ReplicaHost`]), as opposed to an input for the Raft
/// core.
pub(crate) enum ReplicaMsg {
    Rpc(ReplicaRpc),
    /// A command from a local client. It is known to decode, and to be within the size limit.
    Propose(Bytes, ProposeReply),
    /// A linearizable read from a local client.
    Read(ReadCallback),
    /// A read of the state as it is, from a local client.
    ReadLocal(ReadCallback),
    /// The leader's response to a `ReadIndex` request, and the reads that wait for it.
    ReadIndexReceived(Result<u64, ProposeError>, Vec<ReadCallback>),
    /// A request to reconfigure the log to these members.
    ChangeMembership(
        BTreeMap<NodeName, MemberKind>,
        Reply<Result<(), ProposeError>>,
    ),
    /// A request for the replica's state and statistics.
    Inspect(Reply<ReplicaInfo>),
    /// A request to verify the replica's files.
    Verify(VerifyReply),
    /// A request to take a snapshot as soon as an entry has been applied since the last one.
    TakeSnapshot,
    ForkForBackup(Reply<Result<Option<BackupFork>, ProposeError>>),
    Purge(PurgeRequest),
    /// A command could not be applied, because a file is damaged.
    Damaged,
    /// The periodic timer that checks the journal, reconnects to peers and requests to join.
    Tick,
    /// The health in the [`LeaderLease`] may have changed.
    HealthChanged,
    /// The result of looking up the replica on another node.
    PeerResolved(NodeName, Resolution),
    /// The local actor system has had a fatal error, so this replica must not remain the leader.
    SystemFailed,
    /// The result of a background task that reads or writes the journal.
    Background(Box<Background>),
}

/// The result of a task that a replica runs off its actor.
pub(crate) enum Background {
    /// The state machine returns, usually because a snapshot no longer needs it.
    Released(Box<dyn AnyState>),
    /// The snapshot at this index is durable, or could not be encoded.
    Saved(u64, Result<Saved, CodecError>),
    /// The leader's snapshot at this index has been decoded.
    Restored(u64, Result<Loaded, StartError>),
    /// The obsolete snapshots up to this index have been deleted.
    Cleaned(u64),
    /// The entries around this index have been read for a follower.
    EntriesRead(u64, Vec<Arc<Entry<Bytes>>>),
    /// A chunk for a follower could not be read from the files of a snapshot.
    ChunkDamaged(SnapshotChunkRequest, Damage),
    Verified(Verified),
    Failed(Failure),
}

impl Background {
    pub(super) fn into_message(result: Result<Self, Failure>) -> DriverMsg<ReplicaHost> {
        let result = result.unwrap_or_else(Self::Failed);
        DriverMsg::Host(ReplicaMsg::Background(Box::new(result)))
    }
}

/// Publishes this replica's inbox so that its peers can look it up.
type PublishFn = Box<dyn Fn(&ActorRef<ReplicaRpc>) + Send>;

/// The interval of [`ReplicaMsg::Tick`].
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Executes the outputs of a Raft replica and serves its clients.
pub(crate) struct ReplicaHost {
    pub(crate) journal: ReplicaJournal,
    /// The recipient of journal write results. Set when the actor starts.
    pub(crate) write_completions: Option<ActorRef<WriteCompleted>>,
    pub(crate) publish: PublishFn,
    /// The role, such as voter or learner, that this replica requests when it joins the Raft group.
    pub(crate) join_kind: MemberKind,
    /// The configured initial members, without this node.
    pub(crate) initial_peers: Vec<NodeName>,
    pub(crate) peers: Peers,
    pub(crate) state_type: StateType,
    /// `None` while a background task takes or restores a snapshot.
    pub(crate) state_machine: Option<Box<dyn AnyState>>,
    pub(crate) events: Topic<RaftEvent>,
    pub(crate) lease: Arc<LeaderLease>,
    pub(crate) halted: Arc<OnceLock<CodecError>>,
    pub(crate) core: Arc<ReplicaCore>,
    pub(crate) heartbeats: Option<SharedHeartbeats>,
    /// Notified when `applied_index` has passed `announced_index`, and when the replica stops.
    pub(crate) changed: Arc<Notify>,
    pub(crate) announced_index: u64,
    /// The index of the last applied entry.
    pub(crate) applied_index: u64,
    /// The index of the last entry that Raft has handed over. It is ahead of `applied_index` only
    /// while the state machine is away.
    pub(crate) committed_index: u64,
    pub(crate) snapshots: Snapshots,
    pub(crate) repair: Repair,
    pub(crate) entry_loader: EntryLoader,
    pub(crate) pending: PendingRequests,
    /// Follower reads that wait for the next `ReadIndex` request. Only one request is in flight at
    /// a time.
    pub(crate) queued_reads: Vec<ReadCallback>,
    pub(crate) read_index_in_flight: bool,
    /// Whether the journal records a longer election timeout than the configured one.
    pub(crate) has_lowered_timeout: bool,
    pub(crate) disk_watchdog: DiskWatchdog,
    pub(crate) replacement: StaleJournalDetector,
    /// `None` if learners stay members while they are not running.
    pub(crate) learners: Option<LearnerExpiry>,
    pub(crate) waiting_learners: WaitingLearners,
    pub(crate) publisher: Option<ActorRef<RaftEvent>>,
    pub(crate) logger: ReplicaLogger,
    pub(crate) stats: ReplicaStats,
    #[cfg(feature = "testkit")]
    pub(crate) on_apply: Option<ApplyObserver>,
}

/// A function that receives the index, the term and the command of each applied entry.
#[cfg(feature = "testkit")]
pub(crate) struct ApplyObserver(pub(crate) Box<ApplyFn>);

#[cfg(feature = "testkit")]
type ApplyFn = dyn Fn(u64, u64, &[u8]) + Send + Sync;

#[cfg(feature = "testkit")]
impl ApplyObserver {
    fn observe(&self, entry: &Entry<Bytes>) {
        let command = match &entry.payload {
            Payload::Command(command) => &command[..],
            _ => &[],
        };
        self.0(entry.id.index, entry.id.term, command);
    }
}

#[cfg(feature = "testkit")]
impl std::fmt::Debug for ApplyObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApplyObserver").finish_non_exhaustive()
    }
}

/// Detects a journal that has stopped completing writes.
#[derive(Debug, Default)]
pub(crate) struct DiskWatchdog {
    /// The sequence number of the last submitted write.
    submitted_seq: u64,
    /// The sequence number of the last durable journal write at the previous watchdog check, used
    /// to detect a stalled disk.
    persisted_seq: u64,
    stalled_ticks: u32,
}

impl DiskWatchdog {
    /// Returns whether writes have been pending without progress for 10 ticks (10 s). The replica
    /// would otherwise look like a working voter, although it adds no copy of the entries.
    fn check_stalled(&mut self, persisted_seq: u64, is_excused: impl FnOnce() -> bool) -> bool {
        let made_progress =
            persisted_seq >= self.submitted_seq || persisted_seq > self.persisted_seq;
        self.stalled_ticks = if made_progress || is_excused() {
            0
        } else {
            self.stalled_ticks + 1
        };
        self.persisted_seq = persisted_seq;

        self.stalled_ticks >= 10
    }
}

pub(super) type ReplicaContext = Context<Driver<ReplicaHost>>;

impl ReplicaHost {
    /// Sends `rpc` to the replica on node `to`. Returns the RPC if it could not be sent.
    pub(super) fn send(
        &mut self,
        to: &NodeName,
        rpc: ReplicaRpc,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<ReplicaRpc>, Failure> {
        let unsent = self.peers.send(to, rpc).err().flatten();
        self.spawn_resolves(ctx)?;
        Ok(unsent)
    }

    pub(super) fn send_raft(
        &mut self,
        message: Message<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        let to = message.to.node.clone();
        let rpc = ReplicaRpc::Raft(Opaque(Box::new(message)));
        self.peers.send_or_hold(&to, rpc);
        self.spawn_resolves(ctx)
    }

    /// Starts a lookup for each initial member that is not yet resolved.
    fn resolve_initial_members(&mut self, ctx: &mut ReplicaContext) -> ActorResult {
        for name in &self.initial_peers {
            self.peers.ensure_resolved(name);
        }
        self.spawn_resolves(ctx)
    }

    /// Fails if most of the other initial members belong to a different Raft group. The journal is
    /// then from another cluster, and this replica could never commit anything.
    fn check_journal(&self) -> Result<(), StartError> {
        // Use the configured members: the membership in a suspect journal cannot be trusted.
        let names: Vec<_> = self
            .initial_peers
            .iter()
            .filter(|name| self.peers.group_mismatches.contains(name))
            .map(NodeName::as_str)
            .collect();
        if names.len() <= self.initial_peers.len() / 2 {
            return Ok(());
        }

        Err(StartError::journal_mismatch(format!(
            "peers {} belong to a different log with the same name; start this node with an empty \
             journal to join it",
            names.join(", ")
        )))
    }

    /// Spawns a task for each scheduled peer lookup.
    fn spawn_resolves(&mut self, ctx: &mut ReplicaContext) -> ActorResult {
        while let Some((name, resolve)) = self.peers.next_resolve(&ctx.system()) {
            ctx.pipe_until_stop(resolve, |result| {
                let resolution = result.unwrap_or(Resolution::Unreachable);
                DriverMsg::Host(ReplicaMsg::PeerResolved(name, resolution))
            })?;
        }

        Ok(())
    }

    /// Records why the replica is about to fail, so that its clients get the cause.
    pub(super) fn halt(&self, error: CodecError) -> Failure {
        self.halted.get_or_init(|| error).clone().into()
    }

    /// Submits `write`. Returns a future if that must wait.
    fn persist(&mut self, write: StorageWrite<Bytes>) -> Option<BoxFuture<'_, ActorResult>> {
        let notify = self
            .write_completions
            .clone()
            .expect("`started` sets the recipient");
        self.disk_watchdog.submitted_seq = write.seq;
        self.stats.write_submitted(write.seq);

        Some(self.journal.write(write, notify)?.err_into().boxed())
    }

    /// Applies `committed`, or defers it while the state machine is away.
    pub(super) fn apply(
        &mut self,
        mut committed: CommittedEntries<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        if self.state_machine.is_some()
            && let Some(rest) = split_long_batch(&mut committed)
        {
            self.apply_batch(replace(&mut committed, rest), ctx)?;

            // Sending the state machine through the mailbox lets heartbeats pass.
            if let Some(state_machine) = self.state_machine.take() {
                let released = Background::Released(state_machine);
                ctx.pipe_until_stop(ready(released), Background::into_message)?;
            }
        }

        self.apply_batch(committed, ctx)
    }

    /// Like [`apply`](Self::apply), but never splits `committed`.
    fn apply_batch(
        &mut self,
        committed: CommittedEntries<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        let bytes = committed
            .entries
            .iter()
            .map(|entry| u64::from(entry.command_size))
            .sum();
        let Some(state_machine) = self.state_machine.as_deref_mut() else {
            self.snapshots.backlog += bytes + committed.entries.len() as u64 * REQUEST_OVERHEAD;
            self.snapshots.deferred.push_back(Output::Apply(committed));
            return Ok(());
        };

        let mut proposals = committed.proposals.into_iter().peekable();
        if self.repair.is_state_lost() {
            // The snapshot that repairs the state includes these entries.
            self.pending.abandon(proposals.map(|(_, id)| id));
            return Ok(());
        }

        for entry in committed.entries {
            let index = entry.id.index;
            debug_assert_eq!(index, self.applied_index + 1, "each entry is applied once");

            let proposal = proposals.next_if(|(proposal_index, _)| *proposal_index == index);
            let request = proposal.and_then(|(_, id)| self.pending.take(id));

            if let Some(floor) = raised_token_floor(&entry) {
                state_machine.raise_tokens(floor);
            }

            let response = match &entry.payload {
                Payload::Command(command) => {
                    let response = match state_machine.apply(command, request.is_some()) {
                        Ok(response) => response,
                        Err(error) => {
                            let entry = format!("log {:?}: entry {index}", self.logger.group);
                            return Err(self.halt(error.in_record(entry)));
                        }
                    };

                    self.repair.check(state_machine)?;
                    if self.repair.is_state_lost() {
                        if let Some(request) = request {
                            request.reject(ProposeError::Unknown);
                        }
                        self.pending.abandon(proposals.map(|(_, id)| id));
                        self.reject_waiting_reads();

                        // If the mailbox is full, the next tick does the same.
                        _ = ctx.myself().try_tell(DriverMsg::Host(ReplicaMsg::Damaged));
                        return Ok(());
                    }

                    response
                }
                Payload::Configuration(configuration) => {
                    self.logger.membership_changed(entry.id, configuration);
                    None
                }
                _ => None,
            };

            #[cfg(feature = "testkit")]
            if let Some(observer) = &self.on_apply {
                observer.observe(&entry);
            }

            self.applied_index = index;
            self.snapshots.schedule.record_applied(entry.command_size);

            match (request, response) {
                (Some(PendingRequest::Propose(reply)), Some(response)) => reply.send(Ok(response)),
                (Some(PendingRequest::ChangeMembership(reply)), _) => reply.send(Ok(())),
                _ => {}
            }
        }

        self.pending.on_applied(self.applied_index, state_machine);
        self.evict_if_due(bytes, ctx);
        self.snapshot_if_due(ctx)
    }

    /// Records that commands of `bytes` bytes were applied, which may free older ones.
    fn evict_if_due(&mut self, bytes: u64, ctx: &ReplicaContext) {
        if let Some(index) = self.journal.record_applied(self.applied_index, bytes) {
            let min_size = MIN_EVICTED_SIZE;
            let evict = DriverMsg::Input(Input::EvictCommands { index, min_size });
            // If the mailbox is full, the next eviction includes these commands.
            let _ = ctx.myself().try_tell(evict);
        }
    }

    /// Executes the outputs of the Raft core that need no `await`.
    fn handle_sync_output(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        match output {
            Output::Send(message) if !self.entry_loader.would_overtake(&message) => {
                self.send_raft(message, ctx)?;
            }
            Output::Send(message) | Output::LoadAndSend(message) => {
                self.entry_loader.push(message);
                self.advance_entry_loader(ctx)?;
            }
            Output::Apply(committed) => {
                if let Some(last) = committed.entries.last() {
                    self.committed_index = last.id.index;
                }
                self.apply(committed, ctx)?;
            }
            Output::RestoreSnapshot(snapshot) => {
                self.committed_index = snapshot.last_included.index;
                self.snapshots.is_restoring = true;
                self.restore_snapshot(snapshot, ctx)?;
            }
            Output::ReadsReady(ids) => {
                for id in ids {
                    match self.pending.take(id) {
                        Some(PendingRequest::Read(read)) => {
                            self.read_at(self.committed_index, read)
                        }
                        Some(PendingRequest::ReadIndex(reply)) => {
                            reply.send(Ok(self.committed_index))
                        }
                        None => {}
                        _ => unreachable!("`ReadsReady` contains only the IDs of reads"),
                    }
                }
            }
            Output::LoadSnapshotChunk(request) => self.load_snapshot_chunk(request, ctx)?,
            Output::Refused { id, reason } => {
                if let Some(request) = self.pending.take(id) {
                    request.reject(reason.into());
                }
            }
            Output::Unknown(ids) => self.pending.abandon(ids),
            Output::Persist(_) | Output::Event(_) => {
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
            Event::BecameLeader(epoch) => self.lease.on_elected(*epoch),
            Event::SteppedDown(_) | Event::Halted(_) => self.lease.revoke(),
            _ => {}
        }

        if matches!(&event, Event::BecameLeader(_) | Event::LeaderChanged(_)) {
            self.lease.notify_leader_changed();
        }

        match &event {
            Event::Removed(_) => logging::warn!(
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

            let halted = RaftEvent::Halted(reason.to_string());
            self.events.publish(halted).await;
            return Err(reason.into());
        }

        if let Some(event) = RaftEvent::from_machine(event)
            && let Some(publisher) = &self.publisher
        {
            // If about a thousand events are already queued, this one becomes a dead letter.
            let _ = publisher.try_tell(event);
        }

        Ok(())
    }

    /// Handles an RPC from a peer, and returns the resulting input for the Raft core, if any.
    fn handle_rpc(&mut self, rpc: ReplicaRpc, raft: &Raft<Bytes>) -> Option<Input<Bytes>> {
        match rpc {
            ReplicaRpc::Raft(Opaque(message)) => {
                if message.group == self.journal.state().group {
                    self.replacement.observe(&message, raft);
                    if let Some(learners) = &mut self.learners {
                        learners.has_received = true;
                    }
                }

                let is_accepted = self.snapshots.accepts(&message, self.repair.lacks_room);
                is_accepted.then_some(Input::Received(*message))
            }
            ReplicaRpc::Propose(command, reply) => self.propose_forwarded(command, reply),
            ReplicaRpc::ReadIndex(reply) => {
                let id = self.pending.add(PendingRequest::ReadIndex(reply));
                Some(Input::Read(id))
            }
            ReplicaRpc::Identify(reply) => {
                let initial_members = self.journal.initial_members().clone();
                let group = self.journal.state().group;
                let info = Opaque((group, initial_members));
                reply.send(BootstrapState::Initialized(info));
                None
            }
            ReplicaRpc::Join(request) => match other_leader(raft) {
                // The sender may not know a leader that became a voter later. It retries on loss.
                Some(leader) => {
                    let _ = self.peers.send(&leader.node, ReplicaRpc::Join(request));
                    None
                }
                None => self.handle_join(&request.0, raft),
            },
        }
    }

    fn update_health(&self, raft: &Raft<Bytes>) -> Option<Input<Bytes>> {
        let health = self.lease.health();
        (health != raft.health()).then_some(Input::SetHealth(health))
    }

    /// Records a shorter election timeout, once no lease relies on the previous one.
    fn lower_recorded_timeout(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        if self.has_lowered_timeout && !raft.is_starting(self.core.uptime()) {
            self.has_lowered_timeout = false;
            let timeout = raft.config().values().election_timeout_min;
            // A failed write ends the node by itself.
            ctx.spawn_task(self.journal.record_election_timeout(timeout).map(drop))?;
        }
        Ok(())
    }

    pub(super) fn take_snapshot(&mut self, ctx: &mut ReplicaContext) -> ActorResult {
        self.snapshots.schedule.expedite();
        self.snapshot_if_due(ctx)
    }

    fn tick(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        // A journal that waits for a file descriptor is excused, because failing it would stop all
        // replicas at the same entry.
        let is_stalled = self
            .disk_watchdog
            .check_stalled(raft.persisted_seq(), are_descriptors_exhausted);
        if is_stalled {
            logging::error!("the journal has completed no write for 10 s: check its storage");
            return Ok(Some(Input::PersistFailed(raft.persisted_seq() + 1)));
        }

        self.replacement.check(raft)?;
        if let Some(state_machine) = self.state_machine.as_deref() {
            self.repair.check(state_machine)?;
        }

        self.observe_repair(raft);
        self.verify_if_due(ctx)?;

        // Not after each entry, which would repeat a snapshot that fails without a pause.
        if raft.is_snapshot_requested() && self.snapshots.save.is_none() {
            self.take_snapshot(ctx)?;
        }

        self.entry_loader.shrink();
        self.lower_recorded_timeout(raft, ctx)?;
        self.remove_obsolete_snapshots(raft, ctx)?;

        // Connect to all members in advance: the leader may not know this node's address, and an
        // election needs all connections at once.
        for (member, _) in raft.configuration().members() {
            if member.node != raft.id().node {
                self.peers.ensure_resolved(&member.node);
            }
        }

        self.resolve_initial_members(ctx)?;
        self.request_join(raft, ctx)?;

        // This also checks the health, because `HealthChanged` is dropped if the mailbox is full.
        let input = self
            .report_damage(raft)?
            .or_else(|| self.update_health(raft))
            .or_else(|| self.remove_expired_learners(raft));
        Ok(input)
    }

    fn dispatch(
        &mut self,
        message: ReplicaMsg,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        match message {
            ReplicaMsg::Rpc(rpc) => return Ok(self.handle_rpc(rpc, raft)),
            ReplicaMsg::Propose(command, reply) => return self.propose(command, reply, raft, ctx),
            ReplicaMsg::Read(read) => return self.read(read, raft, ctx),
            ReplicaMsg::ReadLocal(read) => self.read_local(read),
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
            ReplicaMsg::Inspect(reply) => {
                reply.send(self.stats.info(raft, self.applied_index, &self.repair));
            }
            ReplicaMsg::Verify(reply) => self.verify(Some(reply), ctx)?,
            ReplicaMsg::TakeSnapshot => self.take_snapshot(ctx)?,
            ReplicaMsg::ForkForBackup(reply) => reply.send(self.fork_for_backup(raft)),
            ReplicaMsg::Purge(request) => return self.purge(request, raft, ctx),
            ReplicaMsg::Damaged => return self.report_damage(raft),
            ReplicaMsg::SystemFailed => ctx.drain(),
            ReplicaMsg::Background(result) => return self.handle_background(*result, raft, ctx),
            ReplicaMsg::HealthChanged => return Ok(self.update_health(raft)),
            ReplicaMsg::Tick => return self.tick(raft, ctx),
        }

        Ok(None)
    }
}

impl Drop for ReplicaHost {
    fn drop(&mut self) {
        self.lease.close();
        self.changed.notify_waiters();
    }
}

impl Host for ReplicaHost {
    type Machine = SharedRaft;
    type Message = ReplicaMsg;

    async fn started(&mut self, ctx: &mut ReplicaContext) -> ActorResult {
        let from_rpc = |rpc| DriverMsg::Host(ReplicaMsg::Rpc(rpc));
        (self.publish)(&ctx.adapt(from_rpc)?);

        if let Some(heartbeats) = &self.heartbeats {
            heartbeats.register(self.journal.state().group, &self.core, ctx.myself());
        }

        let events = self.events.clone();
        let publisher = ctx.spawn("event-publisher", move || EventPublisher(events.clone()));
        self.publisher = Some(publisher.await?);

        ctx.pipe_until_stop(ctx.system().failed(), |_| {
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

        ctx.set_interval("tick", TICK_INTERVAL, || DriverMsg::Host(ReplicaMsg::Tick))?;
        Ok(())
    }

    async fn handle_message(
        &mut self,
        message: ReplicaMsg,
        raft: &SharedRaft,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        if let ReplicaMsg::PeerResolved(name, resolution) = &message {
            self.core.set_peer(name, resolution.channels());
        }
        self.dispatch(message, &raft.lock(), ctx)
    }

    fn after_outputs(&mut self) {
        self.assert_invariants();

        if self.announced_index != self.applied_index {
            self.announced_index = self.applied_index;
            self.changed.notify_waiters();
        }

        if let Some(heartbeats) = &self.heartbeats {
            heartbeats.adopt_if_idle(&self.core);
        }
    }

    fn before_outputs(&mut self, raft: &SharedRaft) {
        let raft = &*raft.lock();
        self.logger.term = raft.term();
        self.stats.observe(raft);
        self.snapshots.observe(raft);
        self.observe_repair(raft);
    }

    // Not an `async fn`: its large future would be moved for every message, although few outputs
    // need to wait.
    fn handle_output(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> impl Future<Output = ActorResult> + Send {
        match output {
            Output::Persist(write) => match self.persist(write) {
                Some(wait) => Either::Right(wait),
                None => Either::Left(ready(Ok(()))),
            },
            Output::Event(event) => Either::Right(self.handle_event(event).boxed()),
            output => Either::Left(ready(self.handle_sync_output(output, ctx))),
        }
    }
}

/// Keeps the entries of `committed` that can be applied without delaying a heartbeat, and returns
/// the others, if any. After a restart, the whole log since the snapshot arrives as one batch.
fn split_long_batch(committed: &mut CommittedEntries<Bytes>) -> Option<CommittedEntries<Bytes>> {
    let mut size = 0;
    let count = committed.entries.iter().position(|entry| {
        let is_full = size >= MAX_BACKLOG / 4;
        size += u64::from(entry.command_size) + REQUEST_OVERHEAD;
        is_full
    })?;

    let entries = committed.entries.split_off(count);
    let first_index = entries[0].id.index;
    let kept = committed
        .proposals
        .partition_point(|(index, _)| *index < first_index);
    let proposals = committed.proposals.split_off(kept);
    Some(CommittedEntries { entries, proposals })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_stalled_after_ten_ticks_without_write_progress() {
        let mut watchdog = DiskWatchdog::default();
        assert!(
            !(0..20).any(|_| watchdog.check_stalled(0, || false)),
            "an idle journal should not count as stalled"
        );

        watchdog.submitted_seq = 3;
        assert!(!(0..10).any(|_| watchdog.check_stalled(1, || false)));
        assert!(
            !(0..10).any(|_| watchdog.check_stalled(2, || false)),
            "slow progress should not count as stalled"
        );
        assert!(watchdog.check_stalled(2, || false));
        assert!(!(0..20).any(|_| watchdog.check_stalled(2, || true)));
    }
}
