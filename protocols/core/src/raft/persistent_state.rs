//! The persistent state of a replica, and the journal writes that update it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::entry::{Entry, EntryId};
use super::id::{GroupId, ReplicaId};
use super::membership_config::Configuration;
use super::snapshot::{PartialSnapshot, SnapshotChunk, SnapshotMeta};

/// The hard state of a replica: its current term and vote, which must survive restarts.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term that the replica has seen.
    pub term: u64,
    /// The candidate that the replica voted for in `term`, if any.
    pub voted_for: Option<ReplicaId>,
}

/// A batch of changes to write to the journal, atomically and in order of `seq`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StorageWrite<C> {
    /// The sequence number of the write. Starts at 1 each time the replica is opened.
    pub seq: u64,
    /// The new hard state, if it has changed.
    pub hard_state: Option<HardState>,
    /// Snapshot chunks received from the leader. The host must keep the data until the completed
    /// snapshot is superseded, or until the transfer of another snapshot starts.
    pub chunks: Vec<SnapshotChunk>,
    /// A new snapshot and the resulting log compaction, if any. Boxed to keep each output small.
    pub compaction: Option<Box<Compaction>>,
    /// The entries to append. They replace all existing entries from the first one's index onward.
    pub entries: Vec<Arc<Entry<C>>>,
}

/// A journal record stating that a snapshot replaces a prefix of the log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Compaction {
    /// The metadata of the snapshot that replaces the compacted log entries.
    pub snapshot: Arc<SnapshotMeta>,
    /// The new compaction point. Entries up to it are discarded; if the log does not contain this
    /// entry, the whole log is discarded.
    pub compacted: EntryId,
    /// The membership as of `compacted`.
    pub configuration: Configuration,
}

/// The persistent state of a replica: the result of applying all its journal writes in order.
///
/// On startup, the host rebuilds it by replaying the journal through [`apply`](Self::apply).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PersistentState<C> {
    /// The Raft group that the replica belongs to.
    pub group: GroupId,
    /// The replica that owns the journal.
    pub replica: ReplicaId,
    /// The current term and vote.
    pub hard_state: HardState,
    /// The latest snapshot, from which the host restores the state machine.
    pub snapshot: Option<Arc<SnapshotMeta>>,
    /// The snapshot that was being received from the leader, if any.
    pub partial_snapshot: Option<PartialSnapshot>,
    /// The compaction point: the ID of the entry just before the first one in `entries`.
    pub compacted: EntryId,
    /// The membership as of `compacted`.
    pub configuration: Configuration,
    /// The log entries after `compacted`.
    pub entries: Vec<Arc<Entry<C>>>,
}

/// The error returned when entries or snapshot bytes are missing from a journal. The journal must
/// not be used, because the lost write may also have contained a vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[error("corrupt journal: gap between log indexes or snapshot offsets {last} and {next}")]
pub struct LogGapError {
    /// The index of the last entry before the gap, or the number of snapshot bytes before it.
    pub last: u64,
    /// The index of the first entry after the gap, or the offset of the next snapshot chunk.
    pub next: u64,
}

impl<C> StorageWrite<C> {
    /// Creates an empty write with sequence number `seq` and space for `capacity` entries.
    pub(super) fn with_capacity(seq: u64, capacity: usize) -> Self {
        Self {
            seq,
            hard_state: None,
            chunks: Vec::new(),
            compaction: None,
            entries: Vec::with_capacity(capacity),
        }
    }
}

impl<C> PersistentState<C> {
    /// Creates the initial state of a replica in a new group that consists of `members`.
    ///
    /// Either bootstrap every initial member with the same `members`, or bootstrap a single member
    /// and let the others [`join`](Self::join). Never bootstrap replicas of one group with
    /// different configurations.
    #[must_use]
    pub const fn bootstrap(group: GroupId, replica: ReplicaId, members: Configuration) -> Self {
        Self {
            group,
            replica,
            hard_state: HardState {
                term: 0,
                voted_for: None,
            },
            snapshot: None,
            partial_snapshot: None,
            compacted: EntryId { term: 0, index: 0 },
            configuration: members,
            entries: Vec::new(),
        }
    }

    /// Creates the initial state of a replica that joins an existing group. The replica stays idle
    /// until the leader adds it through a [membership change](super::Input::ChangeMembership).
    #[must_use]
    pub fn join(group: GroupId, replica: ReplicaId) -> Self {
        Self::bootstrap(group, replica, Configuration::empty())
    }

    /// Applies `write` to this state.
    ///
    /// # Errors
    ///
    /// Returns [`LogGapError`] if the entries or snapshot chunks in `write` are not contiguous with
    /// the existing ones.
    pub fn apply(&mut self, write: StorageWrite<C>) -> Result<(), LogGapError> {
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }

        for chunk in &write.chunks {
            let mut partial = self
                .partial_snapshot
                .take()
                .filter(|partial| partial.snapshot == chunk.snapshot && chunk.offset > 0)
                .unwrap_or_else(|| PartialSnapshot::new(Arc::clone(&chunk.snapshot)));

            let is_appended = partial.append(chunk);
            if !is_appended {
                return Err(LogGapError {
                    last: partial.digest.length,
                    next: chunk.offset,
                });
            }

            self.partial_snapshot = Some(partial);
        }

        if let Some(compaction) = write.compaction {
            self.compact(*compaction);
        }

        if let Some(first) = write.entries.first() {
            let next = first.id.index;
            let last = self.compacted.index + self.entries.len() as u64;
            if next <= self.compacted.index || next > last + 1 {
                return Err(LogGapError { last, next });
            }

            self.entries
                .truncate((next - self.compacted.index - 1) as usize);
            self.entries.extend(write.entries);
        }

        Ok(())
    }

    /// Checks that the entry indexes are consecutive, starting after the compaction point.
    pub(super) fn validate(&self) -> Result<(), LogGapError> {
        let mut last = self.compacted.index;
        for entry in &self.entries {
            let next = entry.id.index;
            if next != last + 1 {
                return Err(LogGapError { last, next });
            }
            last = next;
        }

        Ok(())
    }

    /// Returns the entry ID at `index`, or `None` before the compaction point or past the end.
    #[must_use]
    pub fn entry_id(&self, index: u64) -> Option<EntryId> {
        match index.checked_sub(self.compacted.index + 1) {
            Some(offset) => Some(self.entries.get(usize::try_from(offset).ok()?)?.id),
            None => (index == self.compacted.index).then_some(self.compacted),
        }
    }

    fn compact(&mut self, compaction: Compaction) {
        let Compaction {
            snapshot,
            compacted,
            configuration,
        } = compaction;

        match self.entry_id(compacted.index) {
            Some(id) if id == compacted => {
                let discarded = compacted.index - self.compacted.index;
                self.entries.drain(..discarded as usize);
            }
            _ => self.entries.clear(),
        }

        self.compacted = compacted;
        self.configuration = configuration;
        self.partial_snapshot = self
            .partial_snapshot
            .take()
            .filter(|partial| partial.snapshot != snapshot);
        self.snapshot = Some(snapshot);
    }
}
