//! [`Write`] and [`Saved`]: what a replica writes to its journal, and what it finds there again.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::entry::{Entry, EntryId};
use super::id::{GroupId, ReplicaId};
use super::membership::Configuration;
use super::snapshot::{PartialSnapshot, SnapshotChunk, SnapshotMeta};

/// The term of a replica, and whom it has voted for in it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term that it knows of.
    pub term: u64,
    /// Whom it has voted for.
    pub voted_for: Option<ReplicaId>,
}

/// What is to be written to the journal: as a whole or not at all, and after those with lower
/// numbers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StorageWrite<C> {
    /// Counts the writes since the replica was opened, from 1.
    pub seq: u64,
    /// The ballot, if it has changed.
    pub hard_state: Option<HardState>,
    /// Parts of snapshots that come from others. The bytes are to be kept until the snapshot is
    /// complete and there is a later one, or another one begins.
    pub chunks: Vec<SnapshotChunk>,
    /// There is a new snapshot, and the log is cut.
    pub compaction: Option<Compaction>,
    /// New entries. They replace all that are there from the index of the first one on.
    pub entries: Vec<Arc<Entry<C>>>,
}

/// A snapshot is there for what the log began with.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Compaction {
    /// The snapshot.
    pub snapshot: Arc<SnapshotMeta>,
    /// The log goes on after this position. If it has something else there, all of it goes.
    pub compacted: EntryId,
    /// Who keeps the log at that position.
    pub configuration: Configuration,
}

/// What a journal holds: what all writes come to, one after the other.
///
/// Whoever keeps a journal folds its records with [`apply`](Self::apply) when it is opened.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PersistentState<C> {
    /// Which log it is.
    pub group: GroupId,
    /// Whose copy.
    pub replica: ReplicaId,
    /// The ballot.
    pub hard_state: HardState,
    /// The last snapshot: what the application begins with.
    pub snapshot: Option<Arc<SnapshotMeta>>,
    /// The snapshot that was about to come from another replica.
    pub partial_snapshot: Option<PartialSnapshot>,
    /// The position before the first entry.
    pub compacted: EntryId,
    /// Who keeps the log at that position.
    pub configuration: Configuration,
    /// The entries after it.
    pub entries: Vec<Arc<Entry<C>>>,
}

/// A journal that contradicts itself. Nothing can be concluded from it: what is missing may have
/// been a vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[error("the journal has nothing between {last} and {next}")]
pub struct LogGapError {
    /// The index of the last entry before the gap, or the bytes of a snapshot.
    pub last: u64,
    /// The index of the first one after it, or where more bytes begin.
    pub next: u64,
}

impl<C> StorageWrite<C> {
    /// One of this number with nothing in it yet, and room for so many entries.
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
    /// The journal of a log that begins with these members. Each of them begins with the same, or
    /// one alone, which lets the others join; never some of them with something else.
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

    /// The journal of a replica that waits for the leader of a log to find it, once that was told
    /// to [change the members](super::Input::Change).
    #[must_use]
    pub fn join(group: GroupId, replica: ReplicaId) -> Self {
        Self::bootstrap(group, replica, Configuration::empty())
    }

    /// What the journal holds after this write.
    ///
    /// # Errors
    ///
    /// [`Gap`], if the write does not go on where the last one has ended.
    pub fn apply(&mut self, write: StorageWrite<C>) -> Result<(), LogGapError> {
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
        for chunk in &write.chunks {
            let partial = self.partial_snapshot.take();
            let partial =
                partial.filter(|partial| partial.snapshot == chunk.snapshot && chunk.offset > 0);
            let mut partial =
                partial.unwrap_or_else(|| PartialSnapshot::new(Arc::clone(&chunk.snapshot)));
            if !partial.append(chunk) {
                let (last, next) = (partial.digest.length, chunk.offset);
                return Err(LogGapError { last, next });
            }
            self.partial_snapshot = Some(partial);
        }
        if let Some(compaction) = write.compaction {
            self.compact(compaction);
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

    /// Whether all entries follow each other.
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

    /// The position at this index, if it is known.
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
            compacted: base,
            configuration,
        } = compaction;
        match self.entry_id(base.index) {
            Some(id) if id == base => {
                let discarded = base.index - self.compacted.index;
                self.entries.drain(..discarded as usize);
            }
            _ => self.entries.clear(),
        }
        self.compacted = base;
        self.configuration = configuration;
        self.partial_snapshot = self
            .partial_snapshot
            .take()
            .filter(|partial| partial.snapshot != snapshot);
        self.snapshot = Some(snapshot);
    }
}
