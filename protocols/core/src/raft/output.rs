//! Outputs of the Raft state machine, and the queue that enforces persist-before-send.
//!
//! # Design
//!
//! Messages and writes are built only when the host polls for outputs, so that inputs that arrive
//! together are batched. By default one write is in flight at a time, and its entries go to each
//! follower in one message. If the followers commit them first, the next batch does not wait for
//! that write.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use super::entry::Entry;
use super::error::RequestError;
use super::id::{GroupId, ReplicaId};
#[cfg(doc)]
use super::input::Input;
use super::log::RaftLog;
use super::membership_config::Configuration;
use super::message::{Body, ImmediateMessage, Message, PersistedMessage};
use super::persistent_state::{Compaction, HardState, StorageWrite};
use super::snapshot::{SnapshotChunk, SnapshotMeta};
use crate::Epoch;

/// An output of [`Raft`](super::Raft): an action for the host to execute, or a notification.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<C> {
    /// Send the message to its recipient.
    Send(Message<C>),
    /// Replace each [evicted](super::Payload::Evicted) entry of this `AppendEntries` with the one
    /// in the journal, and send it. Drop the message if the entry has been compacted meanwhile.
    LoadAndSend(Message<C>),
    /// Write the batch to the journal after all earlier ones, and pass in [`Input::Persisted`] once
    /// it is durable.
    Persist(StorageWrite<C>),
    /// Apply the committed entries to the state machine.
    Apply(CommittedEntries<C>),
    /// Serve the reads with these request IDs. Every entry that they must observe was in an earlier
    /// [`Output::Apply`].
    ReadsReady(Vec<u64>),
    /// Read a snapshot chunk from storage and pass it in with [`Input::SnapshotChunkLoaded`].
    LoadSnapshotChunk(SnapshotChunkRequest),
    /// Replace the state machine's state with this snapshot, whose data arrived as the
    /// [`SnapshotChunk`]s of earlier writes.
    RestoreSnapshot(Arc<SnapshotMeta>),
    /// The request was refused and will never take effect.
    Refused {
        /// The request ID of the proposal, read or membership change.
        id: u64,
        /// The reason why the proposal, read or membership change was refused.
        reason: RequestError,
    },
    /// The outcome of the requests with these IDs is unknown, because the replica lost leadership.
    /// They may have taken effect, or may still do so.
    Unknown(Vec<u64>),
    /// A notification about a change in the replica's state.
    Event(Event),
}

// An output is moved several times. Above 128 bytes, each move is a call of `memcpy`.
const _: () = assert!(size_of::<Output<Vec<u8>>>() <= 128);

/// A batch of committed entries to apply. Committed entries are never rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CommittedEntries<C> {
    /// The entries in log order, continuing from the previous batch.
    pub entries: Vec<Arc<Entry<C>>>,
    /// The `(index, request ID)` pairs of the entries that complete requests made on this replica.
    pub proposals: Vec<(u64, u64)>,
}

/// A request to the host to load a snapshot chunk for a follower.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SnapshotChunkRequest {
    /// The follower that needs the chunk.
    pub to: ReplicaId,
    /// The snapshot to read from.
    pub snapshot: Arc<SnapshotMeta>,
    /// The byte offset of the chunk within the snapshot.
    pub offset: u64,
    /// The number of bytes to read. The host may return fewer, but at least one.
    pub length: usize,
}

/// A notification about a change in a replica's state.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// This replica became the leader. Attach the epoch to its actions as a fencing token, so that
    /// receivers can reject those of earlier leaders.
    BecameLeader(Epoch<GroupId>),
    /// The leader lease now ends at this time on the local clock; until then no other replica can
    /// become leader. Emitted on every renewal, and with the current time when a leadership
    /// transfer, or a change that makes another replica the sole voter, ends the lease early.
    LeaseExtended(Duration),
    /// This replica is no longer the leader.
    SteppedDown(StepDownReason),
    /// This replica now follows the given leader.
    LeaderChanged(ReplicaId),
    /// The leadership transfer to the given replica timed out or could not be started.
    TransferFailed(ReplicaId),
    /// The given leader reported that this replica is not a member: it was removed while
    /// unreachable, or replaced by another replica. It stays idle until it is added again.
    Removed(ReplicaId),
    /// A snapshot from the given leader failed its checksum although every chunk arrived intact, so
    /// the leader's copy is corrupt. The replica requests the snapshot again.
    CorruptSnapshot(ReplicaId),
    /// The replica stopped after a fatal error and ignores all further input. It can be reopened
    /// from its journal, if the journal is still readable.
    Halted(FatalError),
}

/// The reason why a leader stepped down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
pub enum StepDownReason {
    /// The leader received a message with a higher term.
    #[error("received a message with a higher term")]
    HigherTerm,
    /// No quorum acknowledged heartbeats in time, so another leader may exist (thesis, 6.2).
    #[error("no quorum acknowledged heartbeats within the election timeout")]
    QuorumLost,
}

/// The error that caused a replica to halt.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
pub enum FatalError {
    /// The journal write with this sequence number failed.
    #[error("failed to persist journal write {0}")]
    PersistFailed(u64),
    /// The latest snapshot cannot be read, so the replica could not recover after a restart.
    #[error("failed to read the replica's latest snapshot")]
    SnapshotUnreadable,
    /// The given replica acted as a second leader in one term, or tried to overwrite a committed
    /// entry. This means that some replica has lost a persisted vote or entry.
    #[error(
        "safety violation: replica {0} tried to overwrite a committed entry, or is a second \
         leader in its term"
    )]
    SafetyViolation(ReplicaId),
    /// The journal lacks the entry at this index, which the replica has acknowledged. It may have
    /// lost votes too, so it must not be used again.
    #[error(
        "the journal has lost acknowledged entry {0}: it was restored from an old copy, or the \
         disk dropped synced writes; start this node with an empty journal to rejoin the log"
    )]
    JournalRolledBack(u64),
}

/// The queue through which all outputs of a replica pass. It also batches journal writes.
///
/// The message type enforces persist-before-send: an [`ImmediateMessage`] is queued at once, and a
/// [`PersistedMessage`] only when everything staged before it is durable.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct OutputQueue<C> {
    group: GroupId,
    local_id: ReplicaId,
    queue: VecDeque<Output<C>>,
    /// The messages that must not be sent yet, each with the sequence number of the journal write
    /// that must become durable first.
    awaiting_persist: VecDeque<(u64, Message<C>)>,
    /// The changes accumulated for the next write.
    staged: StorageWrite<C>,
    /// The sequence number of each in-flight write, with the last log index that it makes durable.
    inflight_writes: VecDeque<(u64, u64)>,
    /// The sequence number of the last durable write.
    persisted_seq: u64,
    /// The sequence number of the write that completes the last snapshot from the leader.
    installed_seq: u64,
    /// The highest index up to which the journal matches the in-memory log.
    persisted_index: u64,
    /// The last log index, including staged entries.
    last_index: u64,
}

impl<C> OutputQueue<C> {
    /// Creates the queue of all outputs of a replica whose journal ends at `persisted_index`.
    pub(super) fn new(group: GroupId, local_id: ReplicaId, persisted_index: u64) -> Self {
        Self {
            group,
            local_id,
            queue: VecDeque::new(),
            awaiting_persist: VecDeque::new(),
            staged: StorageWrite::with_capacity(1, 0),
            inflight_writes: VecDeque::new(),
            persisted_seq: 0,
            installed_seq: 0,
            persisted_index,
            last_index: persisted_index,
        }
    }

    fn message(&self, term: u64, to: &ReplicaId, body: Body<C>) -> Message<C> {
        Message {
            group: self.group,
            from: self.local_id.clone(),
            to: to.clone(),
            term,
            body,
        }
    }

    pub(super) fn send(&mut self, term: u64, to: &ReplicaId, body: ImmediateMessage<C>) {
        let message = self.message(term, to, Body::Immediate(body));
        self.queue.push_back(if message.has_evicted_entries() {
            Output::LoadAndSend(message)
        } else {
            Output::Send(message)
        });
    }

    pub(super) fn send_after_persist(&mut self, term: u64, to: &ReplicaId, body: PersistedMessage) {
        let message = self.message(term, to, Body::AfterPersist(body));
        let write_seq = self.last_write_seq();
        if write_seq <= self.persisted_seq {
            self.queue.push_back(Output::Send(message));
        } else {
            self.awaiting_persist.push_back((write_seq, message));
        }
    }

    pub(super) fn emit(&mut self, event: Event) {
        self.queue.push_back(Output::Event(event));
    }

    pub(super) fn apply(&mut self, committed: CommittedEntries<C>) {
        self.queue.push_back(Output::Apply(committed));
    }

    pub(super) fn load_snapshot_chunk(&mut self, request: SnapshotChunkRequest) {
        self.queue.push_back(Output::LoadSnapshotChunk(request));
    }

    pub(super) fn restore_snapshot(&mut self, snapshot: Arc<SnapshotMeta>) {
        self.queue.push_back(Output::RestoreSnapshot(snapshot));
    }

    pub(super) fn reads_ready(&mut self, reads: Vec<u64>) {
        self.queue.push_back(Output::ReadsReady(reads));
    }

    pub(super) fn refuse(&mut self, id: u64, reason: RequestError) {
        self.queue.push_back(Output::Refused { id, reason });
    }

    pub(super) fn report_unknown(&mut self, ids: Vec<u64>) {
        if !ids.is_empty() {
            self.queue.push_back(Output::Unknown(ids));
        }
    }

    pub(super) fn poll(&mut self) -> Option<Output<C>> {
        self.queue.pop_front()
    }

    pub(super) fn write_hard_state(&mut self, hard_state: &HardState) {
        self.staged.hard_state = Some(hard_state.clone());
    }

    /// Stages `entry`, replacing any existing entries from its index onward.
    pub(super) fn write_entry(&mut self, entry: Arc<Entry<C>>) {
        let prev_index = entry.id.index - 1;
        if prev_index < self.last_index {
            let first = self.staged.entries.first();
            let retained = first.map_or(0, |first| prev_index.saturating_sub(first.id.index - 1));
            self.staged.entries.truncate(retained as usize);
            self.persisted_index = self.persisted_index.min(prev_index);

            for (_, last_index) in &mut self.inflight_writes {
                *last_index = prev_index.min(*last_index);
            }
        }

        self.last_index = entry.id.index;
        self.staged.entries.push(entry);
    }

    pub(super) fn write_chunk(&mut self, chunk: SnapshotChunk) {
        self.staged.chunks.push(chunk);
    }

    /// Stages the metadata of a new snapshot and the compaction point of `log`.
    pub(super) fn write_snapshot(&mut self, snapshot: &Arc<SnapshotMeta>, log: &RaftLog<C>) {
        let compacted = log.compacted();
        self.staged.compaction = Some(Box::new(Compaction {
            snapshot: Arc::clone(snapshot),
            compacted,
            configuration: Configuration::clone(log.configuration_at(compacted.index)),
        }));
    }

    /// Records that the journal has none of the entries of the log, which is being replaced.
    pub(super) fn discard_log(&mut self) {
        self.staged.entries.clear();
        self.persisted_index = 0;
        for (_, last_index) in &mut self.inflight_writes {
            *last_index = 0;
        }
    }

    /// Stages a snapshot received from the leader, after which `log` is what remains.
    pub(super) fn install_snapshot(&mut self, snapshot: &Arc<SnapshotMeta>, log: &RaftLog<C>) {
        // A write applies its compaction before its entries.
        self.staged
            .entries
            .retain(|entry| entry.id.index > log.compacted().index);

        self.last_index = log.last_entry_id().index;
        self.installed_seq = self.staged.seq;
        self.write_snapshot(snapshot, log);
    }

    /// Returns whether the last snapshot from the leader is durable.
    pub(super) const fn is_installation_durable(&self) -> bool {
        self.installed_seq <= self.persisted_seq
    }

    fn has_staged(&self) -> bool {
        let StorageWrite {
            hard_state,
            chunks,
            compaction,
            entries,
            ..
        } = &self.staged;

        hard_state.is_some() || compaction.is_some() || !chunks.is_empty() || !entries.is_empty()
    }

    /// Returns the sequence number of the write that contains the most recent change.
    pub(super) fn last_write_seq(&self) -> u64 {
        if self.has_staged() {
            self.staged.seq
        } else {
            self.staged.seq - 1
        }
    }

    /// Returns whether the staged write can start. At the in-flight limit, changes keep
    /// accumulating into one batch (thesis, 10.2.2).
    fn can_flush(&self, max_inflight_writes: usize) -> bool {
        self.has_staged() && self.inflight_writes.len() < max_inflight_writes
    }

    /// Returns the last log index that will be durable after the in-flight writes, and after the
    /// staged write if it can start now.
    pub(super) fn submitted_index(&self, max_inflight_writes: usize) -> u64 {
        if self.can_flush(max_inflight_writes) {
            return self.last_index;
        }

        match self.inflight_writes.back() {
            Some((_, last_index)) => *last_index,
            None => self.persisted_index,
        }
    }

    /// Emits the staged write if it can start.
    pub(super) fn flush(&mut self, max_inflight_writes: usize) {
        if !self.can_flush(max_inflight_writes) {
            return;
        }

        // Assume that the next batch will be about the same size.
        let next = StorageWrite::with_capacity(self.staged.seq + 1, self.staged.entries.len());
        let write = std::mem::replace(&mut self.staged, next);
        self.inflight_writes.push_back((write.seq, self.last_index));
        self.queue.push_back(Output::Persist(write));
    }

    /// Marks the writes up to `seq` as durable and releases the messages that waited for them.
    pub(super) fn handle_persisted(&mut self, seq: u64) {
        while let Some((write_seq, last_index)) = self.inflight_writes.front()
            && *write_seq <= seq
        {
            self.persisted_seq = *write_seq;
            self.persisted_index = *last_index;
            self.inflight_writes.pop_front();
        }

        while let Some((write_seq, _)) = self.awaiting_persist.front()
            && *write_seq <= self.persisted_seq
            && let Some((_, message)) = self.awaiting_persist.pop_front()
        {
            self.queue.push_back(Output::Send(message));
        }
    }

    /// Returns the sequence number of the last durable write.
    pub(super) const fn persisted_seq(&self) -> u64 {
        self.persisted_seq
    }

    /// Returns the highest index up to which the journal matches the in-memory log.
    pub(super) const fn persisted_index(&self) -> u64 {
        self.persisted_index
    }
}
