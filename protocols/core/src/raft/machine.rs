//! The Raft state machine: construction, accessors and input dispatch.

use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng, Timers};
use rand_chacha::ChaCha8Rng;
use thiserror::Error;

use super::config::RaftConfig;
use super::entry::EntryId;
use super::follower_progress::FollowerState;
use super::id::{GroupId, ReplicaId};
use super::input::Input;
use super::log::RaftLog;
use super::membership_config::Configuration;
use super::message::{Body, ImmediateMessage, Message, PersistedMessage};
use super::output::{CommittedEntries, Event, FatalError, Output, OutputQueue, StepDownReason};
use super::persistent_state::{HardState, LogGapError, PersistentState};
use super::repair::Integrity;
use super::role::Role;
use super::snapshot::{PartialSnapshot, SnapshotMeta};
use super::throttle::Throttle;
use crate::Health;
use crate::config_error::ConfigError;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    /// The election timeout. Starts a pre-vote when it fires.
    Election,
    /// The end of the period after contact with a leader in which vote requests are ignored.
    LeaderLease,
    /// The end of the period after startup in which received messages may predate the restart.
    StartupGrace,
    /// The time of the leader's next heartbeat round.
    Heartbeat,
    /// The time after which responses to this heartbeat round no longer extend any deadline.
    HeartbeatRound(u64),
    /// The end of this leader's lease, before which no other leader can be elected.
    LeaseExpiry,
    /// The time at which the leader steps down unless a quorum has responded.
    CheckQuorum,
    /// The time at which a leadership transfer is aborted.
    Transfer,
    /// The end of the pause between two windows of throttled proposals.
    Throttle,
}

/// One replica of a Raft group, as a sans-I/O state machine. `C` is the command type.
///
/// See the [module documentation](super) for an example.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Raft<C> {
    pub(super) local_id: ReplicaId,
    pub(super) group: GroupId,
    pub(super) config: RaftConfig,
    pub(super) rng: SeededRng,
    pub(super) hard_state: HardState,
    pub(super) log: RaftLog<C>,
    /// The latest snapshot.
    pub(super) snapshot: Option<Arc<SnapshotMeta>>,
    /// The snapshot being received from the leader.
    pub(super) partial_snapshot: Option<PartialSnapshot>,
    /// The highest index known to be committed.
    pub(super) commit_index: u64,
    /// The highest index handed to the host to apply.
    pub(super) applied_index: u64,
    pub(super) integrity: Integrity,
    /// The lowest index of a snapshot that can repair the state, while the replica waits for one.
    pub(super) repair_index: Option<u64>,
    /// The leader of the current term, if known.
    pub(super) leader: Option<ReplicaId>,
    /// The highest index up to which the log is known to match the current leader's.
    pub(super) received_index: u64,
    /// The sequence number of the last revoked leadership transfer, or `None` before the first
    /// heartbeat of this term.
    pub(super) revoked_transfer: Option<u64>,
    pub(super) role: Role,
    pub(super) health: Health,
    pub(super) throttle: Throttle<C>,
    /// The number of pre-votes started. Used to discard stale responses.
    pub(super) pre_vote_round: u64,
    pub(super) timers: Timers<Timer>,
    pub(super) outputs: OutputQueue<C>,
}

/// The error returned by [`Raft::open`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RaftOpenError {
    /// The [`RaftConfig`] is invalid.
    #[error(transparent)]
    InvalidConfig(#[from] ConfigError),
    /// Entries are missing from the journal.
    #[error(transparent)]
    LogGap(#[from] LogGapError),
    /// The journal belongs to a different Raft group.
    #[error("cannot open replica: the journal belongs to Raft {found}, not to {expected}")]
    GroupMismatch {
        /// The ID of the Raft group that the journal belongs to.
        found: GroupId,
        /// The ID of the Raft group that was passed to [`Raft::open`].
        expected: GroupId,
    },
}

impl<C> Raft<C> {
    /// Creates a replica of `group` from the `state` recovered from its journal.
    ///
    /// The replica starts as a follower and ignores vote requests for `election_timeout_min`. It
    /// may have acknowledged a heartbeat just before the restart, and the leader's lease depends on
    /// that acknowledgment. If it had a longer timeout then, call
    /// [`extend_startup_grace`](Self::extend_startup_grace). No lease depends on a sole voter,
    /// so it campaigns at once.
    ///
    /// # Errors
    ///
    /// Returns [`RaftOpenError`] if `config` is invalid, or if `state` belongs to another group or
    /// has a gap in its log.
    pub fn open(
        now: Duration,
        group: GroupId,
        state: PersistentState<C>,
        config: RaftConfig,
        rng: ChaCha8Rng,
    ) -> Result<Self, RaftOpenError> {
        config.validate()?;
        if state.group != group {
            return Err(RaftOpenError::GroupMismatch {
                found: state.group,
                expected: group,
            });
        }

        state.validate()?;

        let mut log = RaftLog::new(state.compacted, Arc::new(state.configuration));
        for entry in state.entries {
            log.push(entry);
        }

        let applied_index = state
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.last_included.index);

        let mut raft = Self {
            outputs: OutputQueue::new(group, state.replica.clone(), log.last_entry_id().index),
            local_id: state.replica,
            group,
            config,
            rng: rng.into(),
            hard_state: state.hard_state,
            commit_index: applied_index,
            applied_index,
            log,
            snapshot: state.snapshot,
            partial_snapshot: state.partial_snapshot,
            integrity: Integrity::Intact,
            repair_index: None,
            leader: None,
            received_index: 0,
            revoked_transfer: None,
            role: Role::Follower,
            health: Health::Healthy,
            throttle: Throttle::new(),
            pre_vote_round: 0,
            timers: Timers::new(),
        };

        raft.extend_startup_grace(now, Duration::ZERO);
        Ok(raft)
    }

    /// Makes a replica that was just opened ignore vote requests for `previous_timeout`, the
    /// longest `election_timeout_min` with which it may have acknowledged a heartbeat.
    pub fn extend_startup_grace(&mut self, now: Duration, previous_timeout: Duration) {
        if self.is_only_possible_leader() {
            self.timers.set(Timer::Election, now);
            return;
        }

        let grace = previous_timeout.max(self.config.election_timeout_min);
        self.timers
            .set(Timer::StartupGrace, now.saturating_add(grace));
        self.reset_leader_lease(now);
    }

    /// Returns whether the replica still keeps a promise that it may have made before its start.
    #[must_use]
    pub fn is_starting(&self, now: Duration) -> bool {
        let deadline = self.timers.get(&Timer::StartupGrace);
        deadline.is_some_and(|deadline| now < deadline)
    }

    /// Returns the health that was last [set](Input::SetHealth).
    #[must_use]
    pub const fn health(&self) -> Health {
        self.health
    }

    /// Returns the timeouts and limits of this replica.
    #[must_use]
    pub const fn config(&self) -> &RaftConfig {
        &self.config
    }

    /// Returns the highest index that is durable in this replica's journal. On the leader, it can
    /// be below the commit index.
    #[must_use]
    pub const fn persisted_index(&self) -> u64 {
        self.outputs.persisted_index()
    }

    /// Returns the ID of this replica.
    #[must_use]
    pub const fn id(&self) -> &ReplicaId {
        &self.local_id
    }

    /// Returns the current term.
    #[must_use]
    pub const fn term(&self) -> u64 {
        self.hard_state.term
    }

    /// Returns the leader of the current term, if known.
    #[must_use]
    pub const fn leader(&self) -> Option<&ReplicaId> {
        self.leader.as_ref()
    }

    /// Returns whether this replica considers itself the leader. A newer leader may already exist.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Returns whether no configuration in the log includes this replica, which means that it is
    /// waiting to be [added to the group](super::Input::ChangeMembership).
    #[must_use]
    pub fn is_awaiting_join(&self) -> bool {
        let mut configurations = self.log.configurations();
        configurations.all(|configuration| configuration.kind_of(&self.local_id).is_none())
    }

    /// Returns whether the configuration is not joint, and is known to be committed.
    #[must_use]
    pub fn is_configuration_committed(&self) -> bool {
        !self.log.configuration().is_joint() && self.commit_index >= self.log.configuration_index()
    }

    /// Returns whether the replica has [halted](Event::Halted) after a fatal error.
    #[must_use]
    pub const fn is_halted(&self) -> bool {
        matches!(self.role, Role::Halted)
    }

    /// Returns the ID of the last log entry.
    #[must_use]
    pub fn last_entry_id(&self) -> EntryId {
        self.log.last_entry_id()
    }

    /// Returns the commit index: the highest log index known to be committed.
    #[must_use]
    pub const fn commit_index(&self) -> u64 {
        self.commit_index
    }

    /// Returns each other member with the highest index that it is known to have persisted. Empty
    /// unless this replica is the leader.
    pub fn match_indices(&self) -> impl Iterator<Item = (&ReplicaId, u64)> {
        let peers = match &self.role {
            Role::Leader(leader) => Some(&leader.peers),
            _ => None,
        };

        peers
            .into_iter()
            .flatten()
            .map(|(id, progress)| (id, progress.match_index))
    }

    /// Returns the sequence number of the last durable journal write. This is not a log index.
    #[must_use]
    pub const fn persisted_seq(&self) -> u64 {
        self.outputs.persisted_seq()
    }

    /// Returns the latest membership configuration in the log, whether or not it is committed.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    pub(super) fn send(&mut self, to: &ReplicaId, message: ImmediateMessage<C>) {
        self.outputs.send(self.hard_state.term, to, message);
    }

    /// Stops the replica permanently, so that it cannot send messages that would violate safety.
    pub(super) fn halt(&mut self, error: FatalError) {
        self.role = Role::Halted;
        self.timers = Timers::new();
        self.outputs.emit(Event::Halted(error));
    }

    fn handle_message(&mut self, now: Duration, message: Message<C>) {
        if message.group != self.group || message.to != self.local_id || !message.is_valid() {
            return;
        }

        let Message {
            from, term, body, ..
        } = message;
        let is_vote_request = matches!(
            body,
            Body::Immediate(ImmediateMessage::PreVote { .. })
                | Body::AfterPersist(PersistedMessage::RequestVote { .. })
        );

        // A replica with a live leader ignores vote requests and their terms, unless the election
        // is part of a leadership transfer (thesis, 4.2.3).
        let is_transfer_vote = matches!(
            body,
            Body::AfterPersist(PersistedMessage::RequestVote { transfer_seq: Some(seq), .. })
                if term == self.hard_state.term + 1 && self.is_transfer_valid(now, seq)
        );

        let should_ignore = is_vote_request && !is_transfer_vote && self.in_leader_lease(now);
        if should_ignore {
            self.reject_non_member(&from);
            return;
        }

        if term > self.hard_state.term {
            self.become_follower(now, term);
        } else if term < self.hard_state.term {
            let is_from_leader = matches!(
                body,
                Body::Immediate(
                    ImmediateMessage::AppendEntries { .. }
                        | ImmediateMessage::Heartbeat(_)
                        | ImmediateMessage::InstallSnapshot(_)
                )
            );

            if is_vote_request || is_from_leader {
                self.send(&from, ImmediateMessage::StaleTerm);
            }

            return;
        }

        match body {
            Body::Immediate(message) => self.handle_immediate(now, from, message),
            Body::AfterPersist(PersistedMessage::RequestVote { last_entry, .. }) => {
                self.handle_request_vote(now, &from, last_entry)
            }
            Body::AfterPersist(PersistedMessage::VoteGranted) => {
                self.handle_vote_response(now, from)
            }
            Body::AfterPersist(PersistedMessage::AppendAccepted(index)) => {
                self.handle_append_accepted(&from, index)
            }
            Body::AfterPersist(PersistedMessage::InstallSnapshotResponse {
                last_included,
                length,
                has_gap,
            }) => {
                self.handle_snapshot_response(&from, last_included, length, has_gap);
            }
        }
    }

    fn handle_immediate(&mut self, now: Duration, from: ReplicaId, message: ImmediateMessage<C>) {
        match message {
            ImmediateMessage::PreVote { round, last_entry } => {
                self.handle_pre_vote(&from, round, last_entry)
            }
            ImmediateMessage::PreVoteGranted(round) => {
                self.handle_pre_vote_response(now, from, round)
            }
            ImmediateMessage::AppendEntries {
                prev,
                entries,
                leader_commit,
            } => self.handle_append_entries(now, from, prev, entries, leader_commit),
            ImmediateMessage::AppendRejected { prev, hint } => {
                self.handle_append_rejected(&from, prev, hint)
            }
            ImmediateMessage::Heartbeat(heartbeat) => self.handle_heartbeat(now, &from, &heartbeat),
            ImmediateMessage::InstallSnapshot(chunk) => {
                self.handle_install_snapshot(now, &from, chunk)
            }
            ImmediateMessage::HeartbeatResponse {
                round,
                received_index,
                health,
                election_timeout,
                is_damaged,
                repair_index,
            } => {
                let state = FollowerState {
                    health,
                    election_timeout,
                    is_damaged,
                    repair_index,
                };
                self.handle_heartbeat_response(now, &from, round, received_index, state);
            }
            ImmediateMessage::TimeoutNow(transfer_seq) => {
                self.handle_timeout_now(now, &from, transfer_seq)
            }
            ImmediateMessage::NotAMember => self.handle_not_a_member(from),
            // Carries only a term, which `handle_message` has already processed.
            ImmediateMessage::StaleTerm => {}
        }
    }

    /// Replicates, persists and applies pending entries. Runs only when the host polls for output,
    /// so that all inputs since the last poll are batched.
    fn flush(&mut self) {
        if !matches!(self.role, Role::Halted) {
            self.replicate();
            self.outputs.flush(self.config.max_inflight_writes);
            self.apply_committed();
        }
    }

    /// Returns the index up to which entries can be applied. A leader does not wait for its own
    /// disk (thesis, 10.2.1), until that is so far behind that it must hold up proposals.
    fn applicable_index(&self) -> u64 {
        let persisted = self.outputs.persisted_index();
        let committed = self.commit_index;
        let limit = self.config.max_uncommitted_size;
        let is_ahead = self.is_leader()
            && committed > self.applied_index.max(persisted)
            && self.log.is_range_within(persisted, committed, limit);

        if is_ahead {
            committed
        } else {
            committed.min(persisted)
        }
    }

    /// Emits the committed entries and the reads that are ready.
    fn apply_committed(&mut self) {
        if self.repair_index.is_some() || !self.outputs.is_installation_durable() {
            return;
        }

        let applicable_index = self.applicable_index();
        let compacted_index = self.log.compacted().index;
        if self.applied_index < compacted_index
            && let Some(snapshot) = &self.snapshot
        {
            self.applied_index = compacted_index;
            self.outputs.restore_snapshot(Arc::clone(snapshot));
        }

        if applicable_index > self.applied_index {
            let entries = self
                .log
                .range(self.applied_index + 1, applicable_index, usize::MAX);
            self.applied_index = applicable_index;

            let proposals = match &mut self.role {
                Role::Leader(leader) => leader.proposals.take_committed(applicable_index),
                _ => Vec::new(),
            };
            self.outputs.apply(CommittedEntries { entries, proposals });
        }

        if let Role::Leader(leader) = &mut self.role {
            let ready_reads = leader.reads.take_ready(self.applied_index);
            if !ready_reads.is_empty() {
                self.outputs.reads_ready(ready_reads);
            }
        }
    }
}

impl<C> Machine for Raft<C> {
    type Input = Input<C>;
    type Output = Output<C>;

    fn handle(&mut self, now: Duration, input: Input<C>) {
        if matches!(self.role, Role::Halted) {
            return;
        }

        match input {
            Input::Received(message) => self.handle_message(now, message),
            Input::Persisted(seq) => {
                self.outputs.handle_persisted(seq);
                self.handle_persisted(now);
            }
            Input::PersistFailed(seq) => self.halt(FatalError::PersistFailed(seq)),
            // A proposal creates no work for `advance_leader`.
            Input::Propose { id, size, command } => {
                self.propose(now, id, size, command);
                return;
            }
            Input::Read(id) => self.handle_read(now, id),
            Input::ChangeMembership { id, members } => self.change_membership(id, members),
            Input::TransferLeader(to) => self.transfer_leader(now, to),
            Input::SetHealth(health) => self.health = health,
            Input::SnapshotTaken { index, digest } => self.compact(index, digest),
            Input::Compact(index) => self.compact_through(index),
            Input::SetIntegrity(integrity) => self.set_integrity(integrity),
            Input::EvictCommands { index, min_size } => {
                let in_journal = self.applied_index.min(self.outputs.persisted_index());
                self.log.evict(index.min(in_journal), min_size);
            }
            Input::SnapshotChunkLoaded(request, bytes) => self.handle_chunk_loaded(request, bytes),
        }

        self.advance_leader(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(timer) = self.timers.pop_expired(now) {
            match timer {
                Timer::Election => self.become_pre_candidate(now),
                Timer::Heartbeat => self.tick_heartbeat(now),
                Timer::CheckQuorum => self.step_down(now, StepDownReason::QuorumLost),
                Timer::Transfer => self.abort_transfer(),
                Timer::LeaderLease => self.reset_election_timer(now),
                Timer::StartupGrace
                | Timer::HeartbeatRound(_)
                | Timer::LeaseExpiry
                | Timer::Throttle => {}
            }
        }

        self.advance_leader(now);
    }

    fn poll_output(&mut self) -> Option<Output<C>> {
        if let Some(output) = self.outputs.poll() {
            return Some(output);
        }

        self.flush();
        self.outputs.poll()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
