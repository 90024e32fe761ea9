//! [`Raft`]: one replica of a log.

use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng, Timers};
use rand_chacha::ChaCha8Rng;
use thiserror::Error;

use super::config::{RaftConfig, RaftConfigError};
use super::entry::EntryId;
use super::id::{GroupId, ReplicaId};
use super::input::Input;
use super::log::RaftLog;
use super::membership::{Configuration, MemberKind};
use super::message::{Body, ImmediateMessage, Message, PersistedMessage};
use super::output::{CommittedEntries, Event, FatalError, Output, OutputQueue, StepDownReason};
use super::role::Role;
use super::snapshot::{PartialSnapshot, SnapshotMeta};
use super::storage::{HardState, LogGapError, PersistentState};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    /// Nobody leads, and this replica wants to.
    Election,
    /// Until then it votes for nobody.
    LeaderLease,
    /// What it hears until then can be from before its start, and out of date.
    StartupGrace,
    /// The leader's next round of heartbeats.
    Heartbeat,
    /// Until then a heartbeat that was sent is worth something.
    HeartbeatRound(u64),
    /// Until then nobody else can have been elected.
    LeaseExpiry,
    /// The leader has not heard of a majority for too long.
    CheckQuorum,
    /// Nobody has taken over.
    Transfer,
}

/// One replica of a log.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Raft<C> {
    pub(super) local_id: ReplicaId,
    pub(super) group: GroupId,
    pub(super) config: RaftConfig,
    pub(super) rng: SeededRng,
    pub(super) hard_state: HardState,
    pub(super) log: RaftLog<C>,
    /// The last snapshot.
    pub(super) snapshot: Option<Arc<SnapshotMeta>>,
    /// The snapshot that is about to come.
    pub(super) partial_snapshot: Option<PartialSnapshot>,
    /// Up to here all entries are committed.
    pub(super) commit_index: u64,
    /// Up to here they were given out.
    pub(super) applied_index: u64,
    /// Who leads in this term.
    pub(super) leader: Option<ReplicaId>,
    /// Up to here the log is known to be the leader's.
    pub(super) received_index: u64,
    /// The last transfer that nobody may go on with, if the leader was heard on that.
    pub(super) revoked_transfer: Option<u64>,
    pub(super) role: Role,
    /// How often it has asked who would vote for it.
    pub(super) pre_vote_round: u64,
    pub(super) timers: Timers<Timer>,
    pub(super) outputs: OutputQueue<C>,
}

/// A replica that can't begin.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RaftOpenError {
    /// The settings can't work.
    #[error(transparent)]
    InvalidConfig(#[from] RaftConfigError),
    /// The journal lacks entries.
    #[error(transparent)]
    LogGap(#[from] LogGapError),
    /// The journal is another log's.
    #[error("this is a journal of {found}, not of {expected}")]
    GroupMismatch {
        /// Whose it is.
        found: GroupId,
        /// Whose it was to be.
        expected: GroupId,
    },
}

impl<C> Raft<C> {
    /// Begins with what the journal holds. For a while it votes for nobody, since it may have
    /// forgotten that it hears a leader, and what that has said.
    ///
    /// # Errors
    ///
    /// [`RaftOpenError`], if the settings can't work, or the journal is another log's or not whole.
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
        state.entries.into_iter().for_each(|entry| log.push(entry));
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
            leader: None,
            received_index: 0,
            revoked_transfer: None,
            role: Role::Follower,
            pre_vote_round: 0,
            timers: Timers::new(),
        };
        raft.reset_leader_lease(now);
        let deadline = now.saturating_add(raft.config.election_timeout_min);
        raft.timers.set(Timer::StartupGrace, deadline);
        Ok(raft)
    }

    /// Who it is.
    #[must_use]
    pub const fn id(&self) -> &ReplicaId {
        &self.local_id
    }

    /// The latest term that it knows of.
    #[must_use]
    pub const fn term(&self) -> u64 {
        self.hard_state.term
    }

    /// Who leads, as far as it knows.
    #[must_use]
    pub const fn leader(&self) -> Option<&ReplicaId> {
        self.leader.as_ref()
    }

    /// Whether it leads. It may not know yet that it does no more.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether it knows of no time at which it kept the log: it waits to be
    /// [taken in](super::Input::Change).
    #[must_use]
    pub fn is_awaiting_join(&self) -> bool {
        let mut configurations = self.log.configurations();
        configurations.all(|configuration| configuration.kind_of(&self.local_id).is_none())
    }

    /// Whether it has [stopped](Event::Fenced).
    #[must_use]
    pub const fn is_halted(&self) -> bool {
        matches!(self.role, Role::Halted)
    }

    /// The position of its last entry.
    #[must_use]
    pub fn last_entry_id(&self) -> EntryId {
        self.log.last_entry_id()
    }

    /// The number of the last entry of which it knows that it is committed.
    #[must_use]
    pub const fn commit_index(&self) -> u64 {
        self.commit_index
    }

    /// The number of the last write that is durable.
    #[must_use]
    pub const fn persisted_seq(&self) -> u64 {
        self.outputs.persisted_seq()
    }

    /// Who keeps the log, by its last entry on that.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    pub(super) fn is_witness(&self) -> bool {
        self.log.configuration().kind_of(&self.local_id) == Some(MemberKind::Witness)
    }

    /// Whether it is a witness or was one, and so nobody here knows what the log has come to.
    pub(super) fn lacks_state_machine(&self) -> bool {
        let snapshot = self.snapshot.as_ref();
        let mut configurations = self.log.configurations();
        snapshot.is_some_and(|snapshot| snapshot.digest.is_none())
            || configurations.any(|configuration| {
                configuration.kind_of(&self.local_id) == Some(MemberKind::Witness)
            })
    }

    pub(super) fn send(&mut self, to: &ReplicaId, message: ImmediateMessage<C>) {
        self.outputs.send(self.hard_state.term, to, message);
    }

    /// The replica stops, before it says anything that it can't stand by.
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
        // Who hears a leader does not even listen to who wants to be one, unless the leader has
        // asked for that (thesis, 4.2.3).
        let is_transfer_vote = matches!(
            body,
            Body::AfterPersist(PersistedMessage::RequestVote { transfer_seq: Some(transfer_seq), .. })
                if term == self.hard_state.term + 1 && self.is_transfer_valid(now, transfer_seq)
        );
        let should_ignore = is_vote_request && !is_transfer_vote && self.in_leader_lease(now);
        if should_ignore {
            return self.reject_non_member(&from);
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
            ImmediateMessage::PreVote {
                round: ask,
                last_entry,
            } => self.handle_pre_vote(&from, ask, last_entry),
            ImmediateMessage::PreVoteGranted(round) => {
                self.handle_pre_vote_response(now, from, round)
            }
            ImmediateMessage::AppendEntries {
                prev,
                entries,
                leader_commit: commit,
            } => self.handle_append_entries(now, from, prev, entries, commit),
            ImmediateMessage::AppendRejected { prev, hint } => {
                self.handle_append_rejected(&from, prev, hint)
            }
            ImmediateMessage::Heartbeat(heartbeat) => self.handle_heartbeat(now, &from, &heartbeat),
            ImmediateMessage::InstallSnapshot(chunk) => {
                self.handle_install_snapshot(now, &from, chunk)
            }
            ImmediateMessage::HeartbeatResponse {
                round,
                received_index: received,
            } => self.handle_heartbeat_response(now, &from, round, received),
            ImmediateMessage::TimeoutNow(transfer_seq) => {
                self.handle_timeout_now(now, &from, transfer_seq)
            }
            ImmediateMessage::NotAMember => self.handle_not_a_member(from),
            // Its term was all there was to say.
            ImmediateMessage::StaleTerm => {}
        }
    }

    /// Lets entries go: to the others, to the journal, and to the application. Not before somebody
    /// asks for what is to be done, so that all that has come by then goes together.
    fn flush(&mut self) {
        if !matches!(self.role, Role::Halted) {
            self.replicate();
            self.outputs.flush(self.config.max_inflight_writes);
            self.apply_committed();
        }
    }

    /// Gives out what is committed. Only what is in the own journal too: what the application has
    /// seen of the log, it finds there again.
    fn apply_committed(&mut self) {
        let applicable_index = self.commit_index.min(self.outputs.persisted_index());
        let compacted_index = self.log.compacted().index;
        if self.applied_index < compacted_index
            && compacted_index <= applicable_index
            && let Some(snapshot) = &self.snapshot
        {
            self.applied_index = compacted_index;
            self.outputs.restore_snapshot(Arc::clone(snapshot));
        }
        if applicable_index > self.applied_index {
            let kind = self
                .log
                .configuration_at(applicable_index)
                .kind_of(&self.local_id);
            if kind.is_some_and(|kind| kind != MemberKind::Witness) && self.lacks_state_machine() {
                return self.halt(FatalError::WitnessPromoted);
            }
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
            // There is nothing in it that a leader has to act on by now.
            Input::Propose { id, size, command } => return self.propose(id, size, command),
            Input::Read(id) => self.handle_read(now, id),
            Input::ChangeMembership { id, members } => self.change_membership(id, members),
            Input::TransferLeader(to) => self.transfer_leader(now, to),
            Input::SnapshotTaken {
                index,
                digest: content,
            } => self.compact(index, content),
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
                Timer::StartupGrace | Timer::HeartbeatRound(_) | Timer::LeaseExpiry => {}
            }
        }
        self.advance_leader(now);
    }

    fn poll_output(&mut self) -> Option<Output<C>> {
        self.outputs.poll().or_else(|| {
            self.flush();
            self.outputs.poll()
        })
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
