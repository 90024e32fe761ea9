//! [`OfflineStore`]: synchronous access to the journals of a stopped node.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use greenroom::Failure;

use super::record_format::{append_trailer, verify_and_strip_trailer};
use super::scan::verify_unnamed;
use super::state_directory::StateDirectory;
use super::storage::{RecordKey, Storage, StorageError, WriteOp};
use super::store::{JournalError, OWNER_KEYSPACE, READ_PAGE_BYTES, REPLICA_INDEX, WriteBatch};

/// The key of a record that exists only during a restore. It is the lowest key, so it is the record
/// that is read when a storage is opened.
#[doc(hidden)]
pub const RESTORE_MARKER: RecordKey = *RecordKey::ALL.start();

type Records = Vec<(RecordKey, Vec<u8>)>;

/// Returns an error if `first`, the first record of a storage, marks an unfinished restore.
pub(super) fn check_restore_finished(first: &Records) -> Result<(), StorageError> {
    match first.first() {
        Some((RESTORE_MARKER, _)) => Err(StorageError::new(
            "the storage holds an unfinished restore or import; delete it and restore the backup \
             again, or repeat `greenroom import`",
        )),
        _ => Ok(()),
    }
}

/// The methods of [`Storage`] as a trait object, so that recovery is compiled once.
trait DynStorage {
    fn write_ops(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError>;

    fn read_page(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Records, StorageError>;
}

impl<S: Storage> DynStorage for S {
    fn write_ops(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        self.write(ops)
    }

    fn read_page(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Records, StorageError> {
        self.read(keys, max_bytes)
    }
}

/// A storage that no [`JournalStore`](super::JournalStore) has open.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no user sees this type")]
pub struct OfflineStore<'a> {
    storage: &'a mut dyn DynStorage,
    directory: Option<Arc<StateDirectory>>,
    /// The changes that the next [`commit`](Self::commit) writes.
    staged: Vec<WriteOp>,
    staged_bytes: usize,
}

/// A journal that an [`OfflineStore`] contains.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no user sees this type")]
pub struct StoredJournal {
    pub id: u64,
    /// The journal's name and its owner's, if it was ever claimed.
    pub claim: Option<(String, String)>,
    /// Whether the replica of a log has claimed it.
    pub is_replica: bool,
}

const fn keyspace_range(journal: u64, keyspace: u8) -> RangeInclusive<RecordKey> {
    let first = RecordKey {
        journal,
        keyspace,
        index: 0,
    };
    let last = RecordKey {
        index: u64::MAX,
        ..first
    };
    first..=last
}

impl<'a> OfflineStore<'a> {
    /// Opens `storage`. Fails if it holds an unfinished restore.
    #[doc(hidden)]
    pub fn open(storage: &'a mut impl Storage) -> Result<Self, JournalError> {
        let first = storage.read(RecordKey::ALL, 0)?;
        check_restore_finished(&first)?;

        Ok(Self {
            directory: storage.directory().map(StateDirectory::new),
            storage,
            staged: Vec::new(),
            staged_bytes: 0,
        })
    }

    /// Returns the directory for the files of the journal `name`.
    pub(crate) fn directory(&self, name: &str) -> Option<PathBuf> {
        let id = RecordKey::new(name, 0, 0).journal;
        Some(self.directory.as_ref()?.of_journal(id))
    }

    /// Returns the lowest key from `from` on that has a record.
    fn first_key(&mut self, from: Option<RecordKey>) -> Result<Option<RecordKey>, JournalError> {
        let Some(from) = from else {
            return Ok(None);
        };
        let records = self.storage.read_page(from..=*RecordKey::ALL.end(), 0)?;
        Ok(records.first().map(|(key, _)| *key))
    }

    /// Returns the journal that follows the one with ID `after`. No journal has ID 0.
    #[doc(hidden)]
    pub fn next_journal(&mut self, after: u64) -> Result<Option<StoredJournal>, JournalError> {
        let from = keyspace_range(after, u8::MAX).end().next();
        let Some(key) = self.first_key(from)? else {
            return Ok(None);
        };

        let keys = keyspace_range(key.journal, OWNER_KEYSPACE);
        let mut texts = Vec::new();
        let mut is_replica = false;
        for (key, record) in self.storage.read_page(keys, READ_PAGE_BYTES)? {
            is_replica |= key.index == REPLICA_INDEX;
            let text = verify_unnamed(key, record)?;
            texts.push(String::from_utf8_lossy(&text).into_owned());
        }

        // The first two records are the name of the journal and that of its owner.
        let mut texts = texts.into_iter();
        Ok(Some(StoredJournal {
            id: key.journal,
            claim: texts.next().zip(texts.next()),
            is_replica,
        }))
    }

    /// Calls `visit` with each record at `indices` in `keyspace` of the journal `name`.
    pub(crate) fn for_each(
        &mut self,
        name: &str,
        keyspace: u8,
        indices: RangeInclusive<u64>,
        mut visit: impl FnMut(u64, Vec<u8>),
    ) -> Result<(), JournalError> {
        let (first, last) = indices.into_inner();
        let last = RecordKey::new(name, keyspace, last);
        let mut next = Some(RecordKey::new(name, keyspace, first));
        while let Some(first) = next.take().filter(|next| *next <= last) {
            for (key, record) in self.storage.read_page(first..=last, READ_PAGE_BYTES)? {
                visit(key.index, verify_and_strip_trailer(name, key, record)?);
                next = key.next();
            }
        }

        Ok(())
    }

    /// Calls `visit` with each record of the journal with ID `journal`, until it fails.
    #[doc(hidden)]
    pub fn try_for_each(
        &mut self,
        journal: u64,
        mut visit: impl FnMut(RecordKey, Vec<u8>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let last = *keyspace_range(journal, u8::MAX).end();
        let mut next = Some(*keyspace_range(journal, 0).start());
        while let Some(first) = next.take().filter(|next| *next <= last) {
            for (key, record) in self.storage.read_page(first..=last, READ_PAGE_BYTES)? {
                visit(key, verify_unnamed(key, record)?)?;
                next = key.next();
            }
        }

        Ok(())
    }

    /// Reads all records in `keyspace` of the journal `name`.
    #[doc(hidden)]
    pub fn read_all(
        &mut self,
        name: &str,
        keyspace: u8,
    ) -> Result<Vec<(u64, Vec<u8>)>, JournalError> {
        let mut records = Vec::new();
        self.for_each(name, keyspace, 0..=u64::MAX, |index, record| {
            records.push((index, record));
        })?;
        Ok(records)
    }

    fn push(&mut self, op: WriteOp) {
        self.staged_bytes += op.size() + size_of::<WriteOp>();
        self.staged.push(op);
    }

    /// Stages `op`, whose record has no trailer yet.
    #[doc(hidden)]
    pub fn stage(&mut self, op: WriteOp) {
        self.push(match op {
            WriteOp::Put(key, record) => WriteOp::Put(key, append_trailer(key, record)),
            delete @ WriteOp::DeleteRange(_) => delete,
        });
    }

    /// Stages `batch` for the journal with ID `journal`.
    #[doc(hidden)]
    pub fn stage_batch(&mut self, journal: u64, batch: WriteBatch) {
        for op in batch.into_ops(journal) {
            self.push(op);
        }
    }

    /// Stages the deletion of the journal with ID `journal`.
    #[doc(hidden)]
    pub fn stage_deletion(&mut self, journal: u64) -> Result<(), JournalError> {
        let mut next = Some(*keyspace_range(journal, 0).start());
        while let Some(key) = self.first_key(next)?.filter(|key| key.journal == journal) {
            let keys = keyspace_range(journal, key.keyspace);
            next = keys.end().next();
            self.push(WriteOp::DeleteRange(keys));
        }

        Ok(())
    }

    /// Stages the record that keeps the storage from being opened during a restore.
    #[doc(hidden)]
    pub fn stage_restore_marker(&mut self) {
        self.stage(WriteOp::Put(RESTORE_MARKER, Vec::new()));
    }

    /// Stages the removal of the [`RESTORE_MARKER`], which completes a restore.
    #[doc(hidden)]
    pub fn stage_restore_marker_removal(&mut self) {
        self.stage(WriteOp::DeleteRange(RESTORE_MARKER..=RESTORE_MARKER));
    }

    /// Commits the staged changes if they are large enough to be worth an fsync.
    #[doc(hidden)]
    pub fn commit_if_large(&mut self) -> Result<(), JournalError> {
        /// The same size as that of the largest group commit.
        const COMMIT_BYTES: usize = 8 << 20;

        if self.staged_bytes >= COMMIT_BYTES {
            self.commit()?;
        }
        Ok(())
    }

    /// Writes the staged changes atomically.
    #[doc(hidden)]
    pub fn commit(&mut self) -> Result<(), JournalError> {
        self.staged_bytes = 0;
        if !self.staged.is_empty() {
            self.storage.write_ops(std::mem::take(&mut self.staged))?;
        }
        Ok(())
    }
}
