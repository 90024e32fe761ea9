//! [`SnapshotBackup`]: adds the snapshots that are in directories to a backup.
//!
//! # Design
//!
//! The backup gets them as the journal records that a follower would store, after the copy of the
//! journals. Its format therefore does not depend on where a snapshot was, it can be restored into
//! any storage, and the node's writes do not have to be buffered while the files are read.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::directory::{SnapshotDirectory, SnapshotId};
use super::file::corrupt;
use crate::journal::{OWNER_KEYSPACE, REPLICA_INDEX, RecordKey, StateDirectory, WriteOp};
use crate::replicated_log::raft::journal::{
    CHUNK_SIZE, HEADER, META_KEYSPACE, SNAPSHOTS_KEYSPACE, chunk_index, snapshot_in_header,
};

/// The bytes that are read at a time.
const PAGE_BYTES: u64 = 16 * CHUNK_SIZE as u64;

/// The part of a backup that is not in the journals.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no user sees this type")]
pub struct SnapshotBackup {
    directory: Arc<StateDirectory>,
    /// Keeps all snapshots until it is known which ones the copy of the journals refers to.
    all_retained: Option<Arc<Path>>,
    /// The latest snapshot of each journal whose first record looks like a replica's.
    latest: BTreeMap<u64, SnapshotId>,
    replicas: BTreeSet<u64>,
    /// The keys of the first chunks of the snapshots that are in the journals.
    first_chunks: BTreeSet<RecordKey>,
    pending: Vec<PendingSnapshot>,
}

struct PendingSnapshot {
    journal: u64,
    id: SnapshotId,
    files: SnapshotDirectory,
    offset: u64,
    _retained: Arc<Path>,
}

const fn chunk_key(journal: u64, snapshot: u64, offset: u64) -> RecordKey {
    RecordKey {
        journal,
        keyspace: SNAPSHOTS_KEYSPACE,
        index: chunk_index(snapshot, offset),
    }
}

impl SnapshotBackup {
    /// Must be called before the first journal is read.
    #[doc(hidden)]
    pub fn begin(directory: &Arc<StateDirectory>) -> Self {
        Self {
            directory: Arc::clone(directory),
            all_retained: Some(directory.retain(directory.path())),
            latest: BTreeMap::new(),
            replicas: BTreeSet::new(),
            first_chunks: BTreeSet::new(),
            pending: Vec::new(),
        }
    }

    /// Observes a change to the copy of the journals.
    #[doc(hidden)]
    pub fn observe(&mut self, op: &WriteOp) {
        let WriteOp::Put(key, record) = op else {
            return;
        };

        match (key.keyspace, key.index) {
            (META_KEYSPACE, HEADER) => {
                if let Some(id) = snapshot_in_header(record) {
                    self.latest.insert(key.journal, id);
                }
            }
            (OWNER_KEYSPACE, REPLICA_INDEX) => {
                self.replicas.insert(key.journal);
            }
            (SNAPSHOTS_KEYSPACE, index) if index.is_multiple_of(chunk_index(1, 0)) => {
                self.first_chunks.insert(*key);
            }
            _ => {}
        }
    }

    /// Returns the next records, or none at the end. Call it once the journals are copied. Blocks
    /// the calling thread.
    #[doc(hidden)]
    pub fn next_page(&mut self) -> io::Result<Vec<WriteOp>> {
        if let Some(_retained) = self.all_retained.take() {
            self.open_snapshots()?;
        }

        let is_done = |snapshot: &mut PendingSnapshot| snapshot.offset >= snapshot.id.digest.length;
        self.pending.pop_if(is_done);

        let Some(snapshot) = self.pending.last_mut() else {
            return Ok(Vec::new());
        };

        let start = snapshot.offset;
        snapshot.offset += PAGE_BYTES;
        let bytes = snapshot.files.read(start..snapshot.offset)?;

        let chunks = (start..).step_by(CHUNK_SIZE).zip(bytes.chunks(CHUNK_SIZE));
        let key = |offset| chunk_key(snapshot.journal, snapshot.id.index, offset);
        let put = |(offset, chunk): (u64, &[u8])| WriteOp::Put(key(offset), chunk.to_vec());
        Ok(chunks.map(put).collect())
    }

    fn open_snapshots(&mut self) -> io::Result<()> {
        for (&journal, &id) in &self.latest {
            if !self.replicas.contains(&journal) || id.digest.length == 0 {
                continue;
            }

            let root = self.directory.of_journal(journal);
            match SnapshotDirectory::open(Some(&root), id)? {
                Some(files) => self.pending.push(PendingSnapshot {
                    journal,
                    id,
                    files,
                    offset: 0,
                    _retained: self.directory.retain(&id.path(&root)),
                }),
                None if self.first_chunks.contains(&chunk_key(journal, id.index, 0)) => {}
                None => return Err(corrupt(&id.path(&root), 0, "the snapshot is missing")),
            }
        }

        Ok(())
    }
}
