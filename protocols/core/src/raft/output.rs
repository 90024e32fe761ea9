//! [`Output`]: what a replica wants done or known.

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
use super::membership::Configuration;
use super::message::{Body, ImmediateMessage, Message, PersistedMessage};
use super::snapshot::{SnapshotChunk, SnapshotMeta};
use super::storage::{Compaction, HardState, StorageWrite};
use crate::Epoch;

/// What a [`Raft`](super::Raft) wants done or known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<C> {
    /// To send this.
    Send(Message<C>),
    /// To write this to the journal, after those before it, and to say when it is durable.
    Persist(StorageWrite<C>),
    /// To apply these.
    Apply(CommittedEntries<C>),
    /// Who wanted to read may do so now: all that they have to see was in a [`Output::Commit`].
    ReadsReady(Vec<u64>),
    /// To read a part of a snapshot, and to hand it in by [`Input::SnapshotChunkLoaded`].
    LoadSnapshotChunk(SnapshotChunkRequest),
    /// To forget all that the application has come to, and to go on from this snapshot, which has
    /// come in the [`Chunk`](super::Chunk)s of earlier writes.
    RestoreSnapshot(Arc<SnapshotMeta>),
    /// This was not done, and will not be.
    Refused {
        /// Of the proposal or the read.
        id: u64,
        /// Why not.
        reason: RequestError,
    },
    /// These may have been done, or will be, or not: the replica leads no more.
    Unknown(Vec<u64>),
    /// To know this.
    Event(Event),
}

/// Entries that are committed: nothing takes them back.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CommittedEntries<C> {
    /// Those after the ones before, in their order.
    pub entries: Vec<Arc<Entry<C>>>,
    /// Which of them answer proposals of this replica: index and id.
    pub proposals: Vec<(u64, u64)>,
}

/// A part of a snapshot that another replica needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SnapshotChunkRequest {
    /// Who needs it.
    pub to: ReplicaId,
    /// The snapshot.
    pub snapshot: Arc<SnapshotMeta>,
    /// How many bytes are before the part.
    pub offset: u64,
    /// How many are wanted; fewer are as well, but not none.
    pub length: usize,
}

/// What has changed at a replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// It leads. What it does as leader has to bear this epoch, so that who is told refuses what
    /// comes from an earlier one.
    BecameLeader(Epoch<GroupId>),
    /// Until then, by its own clock, nobody else leads. To be told again and again.
    LeaseExtended(Duration),
    /// It leads no more, for this reason.
    SteppedDown(StepDownReason),
    /// It follows this one.
    LeaderChanged(ReplicaId),
    /// This one did not take over, or can't.
    TransferFailed(ReplicaId),
    /// This leader does not know it: it was taken out while it was away, or another replica has
    /// come in its place. It does nothing until it is taken in again.
    Removed(ReplicaId),
    /// All parts of a snapshot came as this leader has sent them, and the whole is not what it
    /// should be: it is damaged there. It is asked for again.
    CorruptSnapshot(ReplicaId),
    /// It has stopped, for this reason, and does nothing more. A new machine can begin with what
    /// the journal holds, if that can be read.
    Halted(FatalError),
}

/// Why a leader leads no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
pub enum StepDownReason {
    /// Others have come further.
    #[error("there is a later term")]
    HigherTerm,
    /// It can't tell whether the others have another leader (thesis, 6.2).
    #[error("no majority answers")]
    QuorumLost,
}

/// Why a replica has stopped.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
pub enum FatalError {
    /// Its journal has failed.
    #[error("write {0} to the journal has failed")]
    PersistFailed(u64),
    /// Its last snapshot can't be read: nobody could begin with its journal again.
    #[error("its last snapshot can't be read")]
    SnapshotUnreadable,
    /// It was a witness, and is to be something else. For that it has to begin with a new journal:
    /// what entries have done that it has no more, it does not know.
    #[error("a witness can't become anything else")]
    WitnessPromoted,
    /// Two lead in one term, or what was committed is to be replaced: somebody has forgotten what
    /// they have promised.
    #[error("{0} contradicts what was committed, or another leader of its term")]
    SafetyViolation(ReplicaId),
    /// The journal lacks the entry at this index, which the replica has acknowledged. It may have
    /// lost votes too, so it must not be used again.
    #[error(
        "the journal has lost acknowledged entry {0}: it was restored from an old copy, or the disk \
         dropped synced writes; start this node with an empty journal to rejoin the log"
    )]
    JournalRolledBack(u64),
}

/// What a replica wants done.
///
/// It is the only way out, and the type of what is said decides which door it takes: a
/// [`Statement`] leaves at once, a [`Promise`] once all is in the journal that was written before
/// it was made.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct OutputQueue<C> {
    group: GroupId,
    local_id: ReplicaId,
    queue: VecDeque<Output<C>>,
    /// Promises, each with the number of the write that it rests on.
    awaiting_persist: VecDeque<(u64, Message<C>)>,
    /// The next write, as far as it is known.
    staged: StorageWrite<C>,
    /// Those under way, each with the last index that the journal has after it.
    inflight_writes: VecDeque<(u64, u64)>,
    /// The last write that is durable.
    persisted_seq: u64,
    /// The last index in the journal, and the one after the staged write.
    persisted_index: u64,
    last_index: u64,
}

impl<C> OutputQueue<C> {
    /// That of a replica whose journal ends at this index.
    pub(super) fn new(group: GroupId, local_id: ReplicaId, persisted_index: u64) -> Self {
        Self {
            group,
            local_id,
            queue: VecDeque::new(),
            awaiting_persist: VecDeque::new(),
            staged: StorageWrite::with_capacity(1, 0),
            inflight_writes: VecDeque::new(),
            persisted_seq: 0,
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
        self.queue.push_back(Output::Send(message));
    }

    pub(super) fn send_after_persist(&mut self, term: u64, to: &ReplicaId, body: PersistedMessage) {
        let message = self.message(term, to, Body::AfterPersist(body));
        match self.last_write_seq() {
            write_seq if write_seq <= self.persisted_seq => {
                self.queue.push_back(Output::Send(message))
            }
            write_seq => self.awaiting_persist.push_back((write_seq, message)),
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

    /// Writes an entry, in place of all that are there from its index on.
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

    /// There is a snapshot, and the log was cut.
    pub(super) fn write_snapshot(&mut self, snapshot: &Arc<SnapshotMeta>, log: &RaftLog<C>) {
        let compacted = log.compacted();
        self.staged.compaction = Some(Compaction {
            snapshot: Arc::clone(snapshot),
            compacted,
            configuration: Configuration::clone(log.configuration_at(compacted.index)),
        });
    }

    /// This log begins anew after this snapshot.
    pub(super) fn install_snapshot(&mut self, snapshot: &Arc<SnapshotMeta>, log: &RaftLog<C>) {
        self.staged.entries.clear();
        self.persisted_index = 0;
        self.inflight_writes
            .iter_mut()
            .for_each(|(_, last_index)| *last_index = 0);
        self.last_index = log.compacted().index;
        self.write_snapshot(snapshot, log);
    }

    fn has_staged(&self) -> bool {
        let StorageWrite {
            hard_state: ballot,
            chunks,
            compaction,
            entries,
            ..
        } = &self.staged;
        let is_empty = chunks.is_empty() && entries.is_empty();
        ballot.is_some() || compaction.is_some() || !is_empty
    }

    /// The number of the last write that there is anything for.
    pub(super) fn last_write_seq(&self) -> u64 {
        match self.has_staged() {
            true => self.staged.seq,
            false => self.staged.seq - 1,
        }
    }

    /// Whether the next write can begin: not while so many are under way, so that what comes
    /// meanwhile goes together (thesis, 10.2.2).
    fn can_flush(&self, max_inflight_writes: usize) -> bool {
        self.has_staged() && self.inflight_writes.len() < max_inflight_writes
    }

    /// The last index that the journal has, or will have after the writes that are under way and
    /// the one that can begin.
    pub(super) fn submitted_index(&self, max_inflight_writes: usize) -> u64 {
        match self.inflight_writes.back() {
            _ if self.can_flush(max_inflight_writes) => self.last_index,
            Some((_, last_index)) => *last_index,
            None => self.persisted_index,
        }
    }

    /// Lets the next write begin, if it can.
    pub(super) fn flush(&mut self, max_inflight_writes: usize) {
        if !self.can_flush(max_inflight_writes) {
            return;
        }
        // The next one has about as many.
        let next = StorageWrite::with_capacity(self.staged.seq + 1, self.staged.entries.len());
        let write = std::mem::replace(&mut self.staged, next);
        self.inflight_writes.push_back((write.seq, self.last_index));
        self.queue.push_back(Output::Persist(write));
    }

    /// All writes up to this one are durable, and what rests on them can be said.
    pub(super) fn handle_persisted(&mut self, seq: u64) {
        while let Some((write_seq, last_index)) = self.inflight_writes.front()
            && *write_seq <= seq
        {
            (self.persisted_seq, self.persisted_index) = (*write_seq, *last_index);
            self.inflight_writes.pop_front();
        }
        while let Some((write_seq, _)) = self.awaiting_persist.front()
            && *write_seq <= self.persisted_seq
            && let Some((_, message)) = self.awaiting_persist.pop_front()
        {
            self.queue.push_back(Output::Send(message));
        }
    }

    /// The last write that is durable.
    pub(super) const fn persisted_seq(&self) -> u64 {
        self.persisted_seq
    }

    /// The last index up to which the log is in the journal as it is in memory.
    pub(super) const fn persisted_index(&self) -> u64 {
        self.persisted_index
    }
}
