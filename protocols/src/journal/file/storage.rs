//! [`FileStorage`]: commits, reads and the reclamation of space.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use greenroom_resilience::logging;

use super::directory::{Access, Directory, LOCK, OsDirectory};
use super::frame::{self, Op, PUT_OVERHEAD, SECTOR};
use super::index::Index;
use super::log::{Log, bytes, parse_segment_name};
use super::manifest::MANIFEST;
use super::recovery::recover;
use crate::journal::private_files;
use crate::journal::storage::{RecordKey, Storage, StorageError, WriteOp};

/// The subdirectory that [`Storage::directory`] returns.
const STATE_DIRECTORY: &str = "state";

/// The size of a segment in bytes. Deleting one delays a commit, so it is small.
const SEGMENT_BYTES: u64 = 16 << 20;

/// The number of segments that fit on a disk of less than 1 GiB. Space is freed in whole segments.
const MIN_SEGMENTS_PER_DISK: u64 = 64;

/// The number of segments of garbage that are always tolerated. Most records of a Raft log are
/// deleted within that distance, and are then never copied.
const SPARE_SEGMENTS: u64 = 2;

/// The bytes that a commit may read and copy for compaction, per byte of its own. A live record is
/// charged for both, so compaction advances at least twice as fast as the log grows.
const COMPACTION_RATE: u64 = 4;

/// The fraction of a segment that each commit may also spend on compaction: 128 KiB by default.
const COMPACTION_STEPS: u64 = 128;

/// A [`Storage`] in a local directory. It appends to a log, with one sync per write.
///
/// Memory holds only the location of each record, which takes about 80 bytes. See
/// `docs/cluster/logs.md#file-storage` for crashes, corruption and disk space.
///
/// ```
/// use greenroom::System;
/// use greenroom::unstable::journal::{FileStorage, JournalStore};
///
/// # async fn example(system: &System) -> Result<(), Box<dyn std::error::Error>> {
/// let journals = JournalStore::open(system, "journals", FileStorage::open("journals")?).await?;
/// # Ok(()) }
/// ```
pub struct FileStorage {
    log: Log,
    index: Index,
    /// The sector up to which compaction has read the log.
    scanned: u64,
    /// The keys that compaction has read, but not yet copied or skipped.
    candidates: BTreeSet<RecordKey>,
    /// The sector before which all segments must be deleted, however little garbage they have.
    purge_end: u64,
    /// The error for all further writes, if the storage is read-only or a write has failed.
    refusal: Option<StorageError>,
    /// `None` with a custom [`Directory`], which has no subdirectories.
    state_directory: Option<PathBuf>,
}

/// Makes the files of the storage in `directory` private. An earlier release, a copy or the
/// `fsGroup` of a Pod may have left them open to others. Other files belong to the user.
fn restrict_files(directory: &Path) -> io::Result<()> {
    let mut result = Ok(());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();

        let is_segment = parse_segment_name(&name).is_some();
        if is_segment || [LOCK, MANIFEST, STATE_DIRECTORY].contains(&&*name) {
            // One file of another owner must not leave the rest open.
            let restricted = private_files::restrict(&entry.path());
            result = result.and(restricted);
        }
    }

    result
}

impl FileStorage {
    /// Opens or creates the storage in `directory`, and locks it until the storage is dropped.
    /// Blocks while it reads and verifies all records.
    ///
    /// On Unix, only the owner can access its files. An existing `directory` keeps its mode.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError`] if the directory is inaccessible, or if a file is corrupt or
    /// missing. The error names the file and the offset, and no data is changed. Its source is an
    /// [`io::Error`](std::io::Error), of the kind [`InvalidData`](std::io::ErrorKind::InvalidData)
    /// for a corrupt or missing file, and [`ResourceBusy`](std::io::ErrorKind::ResourceBusy) if the
    /// storage is already open.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_path(directory.as_ref(), Access::ReadWrite)
    }

    /// Opens the storage in `directory` without changing any file. All writes fail. Several readers
    /// can have it open at once, but not together with a writer.
    ///
    /// # Errors
    ///
    /// As for [`open`](Self::open), and if `directory` holds no storage.
    pub fn open_read_only(directory: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_path(directory.as_ref(), Access::ReadOnly)
    }

    /// Opens or creates a storage in a custom `directory`, for example to simulate disk faults. A
    /// new segment begins after `segment_bytes`, which is up to 16 MiB with [`open`](Self::open).
    ///
    /// # Errors
    ///
    /// Returns [`StorageError`] if `directory` fails, or if a file is corrupt or missing.
    pub fn with_directory(
        directory: impl Directory,
        segment_bytes: u32,
    ) -> Result<Self, StorageError> {
        Self::new(Box::new(directory), segment_bytes.into(), Access::ReadWrite)
    }

    fn open_path(path: &Path, access: Access) -> Result<Self, StorageError> {
        let directory = OsDirectory::open(path, access).map_err(|error| {
            StorageError::new(format!("cannot open {}: {error}", path.display())).with_source(error)
        })?;
        let state_directory = directory.path().join(STATE_DIRECTORY);

        // Some file systems report no size.
        let capacity = fs4::total_space(path).ok().filter(|bytes| *bytes > 0);
        let share = capacity.map_or(u64::MAX, |capacity| capacity / MIN_SEGMENTS_PER_DISK);

        let mut this = Self::new(Box::new(directory), share.min(SEGMENT_BYTES), access)?;
        this.state_directory = Some(state_directory);

        if access == Access::ReadWrite
            && let Err(error) = restrict_files(path)
        {
            let directory = path;
            logging::warn!(?directory, %error, "cannot make the existing journal files private");
        }

        Ok(this)
    }

    fn new(
        directory: Box<dyn Directory>,
        segment_bytes: u64,
        access: Access,
    ) -> Result<Self, StorageError> {
        let segment_sectors = (segment_bytes / SECTOR as u64).max(1);
        let (log, index) = recover(directory, segment_sectors, access)?;
        let refusal = match access {
            Access::ReadOnly => Some(StorageError::new("the storage is read-only")),
            Access::ReadWrite => None,
        };

        Ok(Self {
            log,
            index,
            scanned: 0,
            candidates: BTreeSet::new(),
            purge_end: 0,
            refusal,
            state_directory: None,
        })
    }

    fn commit(&mut self, mut ops: Vec<WriteOp>) -> Result<(), StorageError> {
        let size = ops.iter().map(frame::op_size).sum::<usize>().max(SECTOR) as u64;
        let segment_bytes = bytes(self.log.segment_sectors);
        let budget = segment_bytes / COMPACTION_STEPS + COMPACTION_RATE * size;

        // The copies go first, so that `ops` override them.
        ops.splice(..0, self.records_to_copy(budget)?);
        if !ops.is_empty() {
            let frame = frame::encode(ops);
            let (segment, first) = self.log.append(&frame)?;
            let ops = frame::decode(&frame).expect("the frame was just encoded");
            self.index.apply(segment, first, ops);
        }

        // A large commit may delete several segments, as it may have copied from several.
        for _ in 0..=budget / segment_bytes {
            if self.is_oldest_dead() {
                self.log.remove_oldest()?;
            }
        }

        Ok(())
    }

    fn is_oldest_dead(&self) -> bool {
        let oldest = self.log.oldest_sealed();
        oldest.is_some_and(|oldest| !self.index.has_records_in(oldest.start))
    }

    /// Returns whether a purge is in progress, or more than half of the log is garbage. Copying all
    /// live records then writes less than it frees.
    fn needs_compaction(&self) -> bool {
        let tolerated = bytes(SPARE_SEGMENTS * self.log.segment_sectors);
        let size = bytes(self.log.end - self.log.first());
        self.is_purging() || size > 2 * self.index.live_bytes() + tolerated
    }

    /// Returns the oldest live records, if compaction is due. Stops after it has read `budget`
    /// bytes, which span several segments if the commit is large.
    fn records_to_copy(&mut self, mut budget: u64) -> Result<Vec<WriteOp>, StorageError> {
        let mut copies = Vec::new();
        if !self.needs_compaction() || self.is_oldest_dead() {
            return Ok(copies);
        }

        self.scanned = self.scanned.max(self.log.first());
        let mut copied = BTreeSet::new();
        while budget > 0 {
            if let Some(key) = self.candidates.pop_first() {
                // The record may have been deleted or rewritten since the key was read.
                if let Some(location) = self.index.get(key)
                    && location.anchor() < self.scanned
                    && !copied.contains(&key)
                {
                    copied.insert(key);
                    copies.push(WriteOp::Put(key, self.log.read_record(location)?));
                    budget = budget.saturating_sub((PUT_OVERHEAD + location.length) as u64);
                }
            } else if let Some(segment) = self.log.sealed_segment(self.scanned) {
                if !self.index.has_records_in(segment.start) {
                    // Deleting the segments up to here may free enough space.
                    break;
                }

                let (ops, end) = self
                    .log
                    .read_frame(self.scanned..segment.end)?
                    .map_err(|sector| self.log.corrupt(sector, "the checksum does not match"))?;
                self.candidates = ops.iter().filter_map(Op::put_key).collect();
                budget = budget.saturating_sub(bytes(end - self.scanned));
                self.scanned = end;
            } else {
                break;
            }
        }

        Ok(copies)
    }
}

impl Storage for FileStorage {
    const BLOCKING: bool = true;

    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        if self.refusal.is_none() {
            self.refusal = self.commit(ops).err();
        }
        self.refusal.clone().map_or(Ok(()), Err)
    }

    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        mut max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        let mut records = Vec::new();
        for (key, location) in self.index.range(keys) {
            records.push((*key, self.log.read_record(*location)?));
            match max_bytes.checked_sub(location.length) {
                Some(remaining) => max_bytes = remaining,
                None => break,
            }
        }

        Ok(records)
    }

    fn directory(&self) -> Option<PathBuf> {
        self.state_directory.clone()
    }

    fn has_garbage(&self) -> bool {
        let can_compact = self.needs_compaction() && self.log.oldest_sealed().is_some();
        self.refusal.is_none() && (can_compact || self.is_oldest_dead())
    }

    fn begin_purge(&mut self) -> Result<(), StorageError> {
        if self.refusal.is_none() {
            self.purge_end = self.log.end;
            self.refusal = self.log.seal().err();
        }
        self.refusal.clone().map_or(Ok(()), Err)
    }

    fn is_purging(&self) -> bool {
        self.log.first() < self.purge_end
    }
}

impl Drop for FileStorage {
    fn drop(&mut self) {
        if self.refusal.is_none() {
            // All commits are durable. A failure only leaves the manifest behind, as a crash does.
            drop(self.log.sync(MANIFEST));
        }
    }
}

impl fmt::Debug for FileStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStorage")
            .field("directory", &self.log.directory.path())
            .finish_non_exhaustive()
    }
}
