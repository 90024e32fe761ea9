//! [`Outbox`]: what a replica wants done, and what has to wait for the journal.

use std::collections::VecDeque;
use std::sync::Arc;

use super::entry::Entry;
use super::error::RequestError;
use super::id::{GroupId, ReplicaId};
use super::log::RaftLog;
use super::membership::Configuration;
use super::message::{Body, ImmediateMessage, Message, PersistedMessage};
use super::output::{CommittedEntries, Event, Output, SnapshotChunkRequest};
use super::snapshot::{SnapshotChunk, SnapshotMeta};
use super::storage::{Compaction, HardState, StorageWrite};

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
