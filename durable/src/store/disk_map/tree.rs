//! [`Tree`]: the files of a map, and the thread that compacts them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind::{InvalidData, NotFound};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::mpsc::{self, Receiver, SyncSender, TryRecvError};
use std::sync::{Arc, OnceLock, Weak};
use std::{fs, io, iter, thread};

use bytes::Bytes;
use greenroom::panic::catch_panic;
use greenroom_protocols::internal::{Damage, Reserve, SnapshotFile, with_descriptor};
use lsm_tree::compaction::Leveled;
use lsm_tree::config::PinningPolicy;
use lsm_tree::{
    AbstractTree, AnyTree, Cache, Config, DescriptorTable, Guard, IterGuardImpl, KvPair, SeqNo,
    SequenceNumberCounter, Slice, Table,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::purge::{Purge, PurgeStatus, Step, Target};
use super::reclaim::{MAX_STEP_SIZE, Reclamation};
use super::scratch::ScratchDirectory;
use super::versions::{all_keys, newest};

/// The size of the block cache. It holds the indexes, and the page cache of the operating system
/// serves the rest.
pub(crate) const CACHE_SIZE: u64 = 8 << 20;

const MAX_OPEN_FILES: usize = 128;

/// The size of a table that compaction writes. Each snapshot makes one link per table.
const TABLE_SIZE: u64 = 16 << 20;

/// The number of written buffers that wait for compaction at which the next one waits too. A scan
/// reads from each of them.
const MAX_UNCOMPACTED_RUNS: usize = 32;

/// The number of buffers that are written after a start before compaction begins. They cover the
/// entries since the snapshot, which clients wait for.
const REPLAYED_BUFFERS: usize = 8;

/// The size up to which a tree that is mostly tombstones is rewritten at once. Otherwise, scans
/// would pass over the remains of a queue until enough new data has arrived. A larger tree
/// would take so long that writes had to wait.
const MAX_FULL_COMPACTION_SIZE: u64 = 1 << 30;

/// About the space of a tombstone and of the key that it removes.
const TOMBSTONE_SIZE: u64 = 64;

/// On a full disk, the tree is rewritten once one of this many of its bytes has been removed.
const RECLAMATION_RATIO: u64 = 100;

/// Nothing reads an old version of the tree: a snapshot refers to its files instead.
const LATEST: SeqNo = SeqNo::MAX;

/// The file that names the tree's version file.
const CURRENT: &str = "current";

const TABLES: &str = "tables";

/// An LSM tree in a scratch directory.
pub(super) struct Tree {
    files: Arc<Files>,
    /// Wakes the thread that compacts, which ends when this is dropped.
    compactor: SyncSender<()>,
    /// The number of writes that do not wake that thread.
    quiet_writes: AtomicUsize,
}

struct Files {
    tree: AnyTree,
    /// The tables of a recent version, by ID.
    tables: Mutex<BTreeMap<u64, SnapshotFile>>,
    /// The checkpoint of the last write. It is locked during the next one.
    latest: Mutex<Weak<Mutex<Arc<Checkpoint>>>>,
    /// The first damage that was found. It names the file.
    damage: OnceLock<String>,
    /// The size of the values that have been removed since the last reclamation began.
    removed_size: AtomicU64,
    /// The same since the last full compaction, or since the tree was opened.
    garbage_size: AtomicU64,
    /// Whether the disk was reported as full since the last step of a reclamation.
    is_space_low: AtomicBool,
    /// A purge that the thread which compacts has not begun yet.
    requested_purge: Mutex<Option<RunningPurge>>,
    directory: ScratchDirectory,
    reserve: Arc<Reserve>,
}

/// The small files of one version of a tree, and the IDs of its tables.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Manifest {
    version: u64,
    version_file: Bytes,
    current_file: Bytes,
    tables: Vec<u64>,
}

/// One version of a tree. Its files exist until it or the tree is dropped.
pub(super) struct Checkpoint {
    pub(super) manifest: Manifest,
    pub(super) files: Vec<SnapshotFile>,
    tables: Vec<Table>,
}

/// A checkpoint that compaction replaces by one with the same entries, until the next write.
pub(super) type SharedCheckpoint = Arc<Mutex<Arc<Checkpoint>>>;

/// A reclamation that is in progress.
struct Pass {
    reclamation: Reclamation,
    /// The free bytes of the disk that it must leave.
    kept_space: u64,
}

struct RunningPurge {
    purge: Purge,
    /// The purge ends once nobody waits for it.
    status: Weak<Mutex<PurgeStatus>>,
    /// The free bytes of the disk that it must leave.
    kept_space: u64,
}

fn io_error(error: lsm_tree::Error) -> io::Error {
    match error {
        lsm_tree::Error::Io(error) => error,
        error => io::Error::new(InvalidData, format!("a table is corrupt ({error:?})")),
    }
}

/// Runs `work`, and returns a panic as an error.
pub(super) fn without_panic<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_panic(work).unwrap_or_else(|panic| Err(io::Error::other(format!("it {panic}"))))
}

impl Manifest {
    /// Writes the small files into `directory`, and returns the paths that the tables must get.
    pub(super) fn prepare(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        with_descriptor(|| fs::write(directory.join(CURRENT), &self.current_file))?;
        let version_file = directory.join(format!("v{}", self.version));
        with_descriptor(|| fs::write(&version_file, &self.version_file))?;

        fs::create_dir(directory.join(TABLES))?;
        let path = |id: &u64| directory.join(TABLES).join(id.to_string());
        Ok(self.tables.iter().map(path).collect())
    }

    /// Takes the files of the tables from `files`, and returns them by ID.
    pub(super) fn take_tables(
        &self,
        files: &mut impl Iterator<Item = SnapshotFile>,
    ) -> BTreeMap<u64, SnapshotFile> {
        self.tables.iter().copied().zip(files).collect()
    }
}

impl Checkpoint {
    /// Returns the entries of this version, in the order of their keys.
    pub(super) fn entries(&self) -> impl Iterator<Item = io::Result<KvPair>> {
        newest(&self.tables, &all_keys()).filter_map(|version| match version {
            Ok(version) if version.is_tombstone() => None,
            Ok(version) => Some(Ok((version.key.user_key, version.value))),
            Err(error) => Some(Err(self.locate(io_error(error)))),
        })
    }

    /// Adds the directory of the files to `error`, which does not say in which table it occurred.
    fn locate(&self, error: io::Error) -> io::Error {
        match self.files.first().and_then(|file| file.path().parent()) {
            Some(directory) => {
                io::Error::new(error.kind(), format!("in {}, {error}", directory.display()))
            }
            None => error,
        }
    }
}

impl Tree {
    /// Opens the tree in `directory`, which has these `tables`, or creates one if it is empty.
    /// `fail` receives an error of the compaction, other than damage.
    pub(super) fn open(
        directory: ScratchDirectory,
        tables: BTreeMap<u64, SnapshotFile>,
        reserve: Arc<Reserve>,
        fail: impl FnOnce(io::Error) + Send + 'static,
    ) -> io::Result<Self> {
        let counter = SequenceNumberCounter::default();
        // With partitions, memory and the time to open a table do not depend on its size.
        let open = || {
            Config::new(directory.path(), counter.clone(), Default::default())
                .use_cache(Arc::new(Cache::with_capacity_bytes(CACHE_SIZE)))
                .use_descriptor_table(Some(Arc::new(DescriptorTable::new(MAX_OPEN_FILES))))
                .index_block_partitioning_policy(PinningPolicy::all(true))
                .filter_block_partitioning_policy(PinningPolicy::all(true))
                .open()
                .map_err(io_error)
        };
        let tree = without_panic(|| reserve.run(open))?;
        counter.set(tree.get_highest_seqno().map_or(1, |highest| highest + 1));

        let quiet_writes = if tables.is_empty() {
            0
        } else {
            REPLAYED_BUFFERS
        };

        // What the tombstones from before the start have removed is not known.
        let removed_size = tree.disk_space() * u64::from(tree.tombstone_count() > 0);
        let files = Arc::new(Files {
            damage: OnceLock::new(),
            removed_size: AtomicU64::new(removed_size),
            garbage_size: AtomicU64::new(0),
            is_space_low: AtomicBool::new(false),
            requested_purge: Mutex::default(),
            tree,
            tables: Mutex::new(tables),
            latest: Mutex::default(),
            directory,
            reserve,
        });

        let (compactor, wakeups) = mpsc::sync_channel(1);
        let compacted = Arc::clone(&files);
        let compact = move || {
            let Err(error) = without_panic(|| compacted.compact(&wakeups)) else {
                return;
            };
            let error = compacted.diagnose(error, (Bound::Unbounded, Bound::Unbounded));
            if compacted.damage.get().is_none() {
                fail(error);
            }
        };
        let thread = thread::Builder::new().name("greenroom-compaction".to_owned());
        thread.spawn(compact)?;

        Ok(Self {
            files,
            compactor,
            quiet_writes: quiet_writes.into(),
        })
    }

    /// Durably applies `changes`, which remove values of `removed_size` bytes, and returns the
    /// resulting version.
    pub(super) fn write(
        &self,
        changes: &Changes,
        removed_size: usize,
    ) -> io::Result<SharedCheckpoint> {
        let tree = &self.files.tree;
        while tree.l0_run_count() >= MAX_UNCOMPACTED_RUNS {
            // The thread takes one wakeup after each step.
            let woken = self.compactor.send(());
            woken.map_err(|_| io::Error::other("the compaction has failed"))?;
        }

        let mut latest = self.files.latest.lock();
        self.files.reserve.run(|| {
            let mut table = tree.ingestion().map_err(io_error)?;
            for (key, value) in changes {
                let written = match value {
                    Some(value) => table.write(key.bytes.clone(), value.clone()),
                    None => table.write_tombstone(key.bytes.clone()),
                };
                written.map_err(io_error)?;
            }
            table.finish().map_err(io_error)
        })?;

        let checkpoint = Arc::new(Mutex::new(self.files.checkpoint()?));
        *latest = Arc::downgrade(&checkpoint);

        let removed_size = removed_size as u64;
        self.files.removed_size.fetch_add(removed_size, Relaxed);
        self.files.garbage_size.fetch_add(removed_size, Relaxed);

        let count_down = |count: usize| count.checked_sub(1);
        let counted = self.quiet_writes.try_update(Relaxed, Relaxed, count_down);
        let is_quiet = counted.is_ok();
        if !is_quiet || self.files.is_sparse() {
            self.wake();
        }
        Ok(checkpoint)
    }

    /// Returns the version of a tree that has not been written to since it was opened.
    pub(super) fn checkpoint(&self) -> io::Result<SharedCheckpoint> {
        let checkpoint = Arc::new(Mutex::new(self.files.checkpoint()?));
        *self.files.latest.lock() = Arc::downgrade(&checkpoint);
        Ok(checkpoint)
    }

    /// Frees the space of removed entries in the background.
    pub(super) fn reclaim(&self) {
        self.files.is_space_low.store(true, Relaxed);
        self.wake();
    }

    /// Begins a [`Purge`] in the background, which leaves `kept_space` bytes of the disk free.
    pub(super) fn purge(&self, status: &Arc<Mutex<PurgeStatus>>, kept_space: u64) {
        *self.files.requested_purge.lock() = Some(RunningPurge {
            purge: Purge::default(),
            status: Arc::downgrade(status),
            kept_space,
        });
        self.wake();
    }

    /// Makes the thread that compacts look for work.
    pub(super) fn wake(&self) {
        _ = self.compactor.try_send(());
    }

    /// Returns the tables of a recent version.
    pub(super) fn files(&self) -> Vec<SnapshotFile> {
        self.files.tables.lock().values().cloned().collect()
    }

    pub(super) fn damage(&self) -> Option<Damage> {
        self.files.damage.get().cloned().map(Damage::of_file)
    }

    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<Slice>> {
        let Files { tree, reserve, .. } = &*self.files;
        let get = || tree.get(key, LATEST).map_err(io_error);
        // The first attempt is outside of the reserve, which takes a lock.
        let value = get().or_else(|_| reserve.run(get));

        let keys = (Bound::Included(key), Bound::Included(key));
        value.map_err(|error| self.files.diagnose(error, keys))
    }

    pub(super) fn range(
        &self,
        keys: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl Iterator<Item = io::Result<KvPair>> {
        let Files { tree, reserve, .. } = &*self.files;
        let next = |entries: &mut dyn Iterator<Item = IterGuardImpl>| {
            let entry = entries.next().map(Guard::into_inner);
            entry.transpose().map_err(io_error)
        };

        let (start, end) = keys;
        let mut entries = tree.range::<&[u8], _>(keys, LATEST, None);
        let mut last = None::<Slice>;
        iter::from_fn(move || {
            // An iterator cannot continue after an error, so another one starts after the last key.
            let entry = next(&mut entries).or_else(|_| {
                reserve.run(|| {
                    let start = last.as_deref().map_or(start, Bound::Excluded);
                    entries = tree.range::<&[u8], _>((start, end), LATEST, None);
                    next(&mut entries)
                })
            });

            let rest = (last.as_deref().map_or(start, Bound::Excluded), end);
            let entry = entry.map_err(|error| self.files.diagnose(error, rest));
            let entry = entry.transpose()?;
            last = entry.as_ref().ok().map(|(key, _)| key.clone());
            Some(entry)
        })
    }
}

impl Files {
    fn checkpoint(&self) -> io::Result<Arc<Checkpoint>> {
        self.reserve.run(|| self.read_checkpoint())
    }

    fn read_checkpoint(&self) -> io::Result<Arc<Checkpoint>> {
        let Self {
            tree, directory, ..
        } = self;
        let read = |name: &str| fs::read(directory.path().join(name)).map(Bytes::from);
        loop {
            let version = tree.current_version();
            let current_file = read(CURRENT);
            let version_file = read(&format!("v{}", version.id()));

            // A compaction replaces both files. This call waits for one that is doing so.
            if tree.current_version().id() != version.id() {
                continue;
            }

            let tables: Vec<_> = version.iter_tables().cloned().collect();
            return Ok(Arc::new(Checkpoint {
                manifest: Manifest {
                    version: version.id(),
                    version_file: version_file?,
                    current_file: current_file?,
                    tables: tables.iter().map(Table::id).collect(),
                },
                files: self.describe(&tables)?,
                tables,
            }));
        }
    }

    /// Finds the table that has caused `error` in a read of `keys`, because `lsm-tree` does not
    /// name it. Returns the damage, or `error` if there is none.
    fn diagnose(&self, error: io::Error, keys: (Bound<&[u8]>, Bound<&[u8]>)) -> io::Error {
        let search = || {
            let checkpoint = self.checkpoint().ok()?;
            let mut files = checkpoint.tables.iter().zip(&checkpoint.files);
            files.find_map(|(table, file)| {
                if !table.metadata.key_range.overlaps_with_bounds(&keys) {
                    return None;
                }

                let error = file.verify().err()?;
                let is_damage = matches!(error.kind(), InvalidData | NotFound);
                is_damage.then(|| error.to_string())
            })
        };

        let reason = match self.damage.get().cloned().or_else(search) {
            Some(reason) => reason,
            // The checksums of the files do not cover damage from before they were computed.
            None if error.kind() == InvalidData => {
                format!("{error} in {}", self.directory.path().display())
            }
            None => return error,
        };
        Damage::of_file(self.damage.get_or_init(|| reason).clone()).into()
    }

    /// Returns whether a full compaction would free much, and is possible.
    fn is_sparse(&self) -> bool {
        let tombstones = self.tree.tombstone_count();
        // By their number alone, small records would cause the rewriting of large ones.
        let freed = self.garbage_size.load(Relaxed) + tombstones * TOMBSTONE_SIZE;

        tombstones * 4 > self.tree.approximate_len() as u64
            && freed * 4 > self.tree.disk_space()
            && self.can_compact_at_once()
    }

    /// Returns whether a full compaction would not take long, and has room for its tables.
    fn can_compact_at_once(&self) -> bool {
        let size = self.tree.disk_space();
        let has_room = |available: u64| size + size / 2 <= available;
        size <= MAX_FULL_COMPACTION_SIZE && self.available_space().is_none_or(has_room)
    }

    /// Returns the free bytes of the disk, if the file system reports them.
    fn available_space(&self) -> Option<u64> {
        fs4::available_space(self.directory.path()).ok()
    }

    /// Takes the next step toward freeing removed entries, if the disk is full. `pass` is the one
    /// in progress. Returns whether there was a step.
    fn reclaim(&self, pass: &mut Option<Pass>) -> io::Result<bool> {
        let is_space_low = self.is_space_low.swap(false, Relaxed);
        let is_due = is_space_low
            && self.removed_size.load(Relaxed) > self.tree.disk_space() / RECLAMATION_RATIO;
        if is_due && pass.is_none() {
            self.removed_size.store(0, Relaxed);
            if self.can_compact_at_once() {
                let compact = || {
                    self.tree
                        .major_compact(TABLE_SIZE, LATEST)
                        .map_err(io_error)
                };
                self.reserve.run(compact)?;
                return Ok(true);
            }

            let half_of_available = self.available_space().map_or(0, |available| available / 2);
            *pass = Some(Pass {
                reclamation: Reclamation::default(),
                kept_space: half_of_available.max(MAX_STEP_SIZE as u64),
            });
        }

        let Some(Pass {
            reclamation,
            kept_space,
        }) = pass.as_mut()
        else {
            return Ok(false);
        };

        // The last snapshot keeps the old tables, so the pass waits for the next one.
        let available = self.available_space();
        if available.is_some_and(|available| available <= *kept_space) {
            return Ok(false);
        }

        let _no_writes = self.latest.lock();
        let step = || reclamation.step(&self.tree).map_err(io_error);
        let has_stepped = self.reserve.run(step)?;
        if !has_stepped {
            *pass = None;
        }
        Ok(true)
    }

    /// Takes the next step of the `running` purge or a newer one. Returns whether there was one.
    fn purge(&self, running: &mut Option<RunningPurge>) -> io::Result<bool> {
        let requested = self.requested_purge.lock().take();
        let Some(mut current) = requested.or_else(|| running.take()) else {
            return Ok(false);
        };
        let Some(status) = current.status.upgrade() else {
            return Ok(false);
        };

        // Half of the space above the reserve is left to the writes in the meantime.
        let available = self.available_space().unwrap_or(u64::MAX);
        let target = Target {
            tree: &self.tree,
            writes: &self.latest,
            room: available.saturating_sub(current.kept_space) / 2,
            table_size: TABLE_SIZE,
        };
        let step = self
            .reserve
            .run(|| current.purge.step(&target).map_err(io_error))?;

        // `lsm-tree` keeps dropped tables for its earlier versions, which nothing here reads.
        let mut history = self.tree.get_version_history_lock();
        let released = history.maintenance(self.directory.path(), LATEST);
        drop(history);
        released.map_err(io_error)?;

        let next = match step {
            Step::Taken => PurgeStatus::Rewriting,
            Step::LacksSpace => PurgeStatus::LacksSpace,
            Step::Done => PurgeStatus::Rewritten(self.reserve.run(|| self.replaced_tables())?),
        };
        *status.lock() = next;
        *running = (step != Step::Done).then_some(current);
        Ok(step == Step::Taken)
    }

    /// Returns the files of the tables that are no longer in the tree, but are still in use.
    fn replaced_tables(&self) -> io::Result<Vec<PathBuf>> {
        let _no_writes = self.latest.lock();
        let version = self.tree.current_version();
        let current: BTreeSet<_> = version.iter_tables().map(Table::id).collect();

        let mut replaced = Vec::new();
        for entry in fs::read_dir(self.directory.path().join(TABLES))? {
            let entry = entry?;
            let id = entry.file_name().to_string_lossy().parse::<u64>();
            if id.is_ok_and(|id| !current.contains(&id)) {
                replaced.push(entry.path());
            }
        }
        Ok(replaced)
    }

    /// Returns the files of `tables`. Reads the new ones to compute their checksums.
    fn describe(&self, tables: &[Table]) -> io::Result<Vec<SnapshotFile>> {
        let mut known = self.tables.lock();
        let describe = |table: &Table| match known.get(&table.id()) {
            Some(file) => Ok(file.clone()),
            None => SnapshotFile::read(&table.path),
        };
        let files = tables
            .iter()
            .map(describe)
            .collect::<io::Result<Vec<_>>>()?;

        *known = tables.iter().map(Table::id).zip(files.clone()).collect();
        Ok(files)
    }

    fn compact(&self, wakeups: &Receiver<()>) -> io::Result<()> {
        let strategy = Arc::new(Leveled::default().with_table_target_size(TABLE_SIZE));
        let tree = &self.tree;
        let mut is_idle = true;
        let mut pass = None;
        let mut purge = None;

        loop {
            let is_open = match wakeups.try_recv() {
                Err(TryRecvError::Disconnected) => false,
                Err(TryRecvError::Empty) if is_idle => wakeups.recv().is_ok(),
                _ => true,
            };
            if !is_open {
                return Ok(());
            }

            let before = tree.current_version().id();
            let compact = || {
                if self.is_sparse() {
                    self.garbage_size.store(0, Relaxed);
                    tree.major_compact(TABLE_SIZE, LATEST)
                } else {
                    tree.compact(strategy.clone(), LATEST)
                }
            };
            self.reserve.run(|| compact().map_err(io_error))?;

            is_idle = tree.current_version().id() == before;
            if is_idle {
                let has_reclaimed = self.reclaim(&mut pass)?;
                let has_purged = self.purge(&mut purge)?;
                is_idle = !has_reclaimed && !has_purged;
            }

            // This frees the replaced tables. It also computes the checksums of the new ones, which
            // could otherwise cover damage that occurs before the next write.
            let latest = self.latest.lock();
            if !is_idle && let Some(shared) = latest.upgrade() {
                let checkpoint = self.checkpoint()?;
                *shared.lock() = checkpoint;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tombstones_of_small_records_do_not_cause_the_rewriting_of_large_ones() {
        let parent = tempfile::tempdir().unwrap();
        let directory = ScratchDirectory::create(parent.path()).unwrap();
        let mut tree = Tree::open(directory, BTreeMap::new(), Arc::default(), drop).unwrap();
        // Ends the compaction, which would race with the checks.
        tree.compactor = mpsc::sync_channel(1).0;

        let write = |keys: std::ops::Range<u32>, len: Option<usize>, removed_size| {
            let change = |key: u32| {
                (
                    key.to_be_bytes()[..].into(),
                    len.map(|len| vec![1; len].into()),
                )
            };
            tree.write(&keys.map(change).collect(), removed_size)
                .unwrap();
            tree.files.is_sparse()
        };

        assert!(!write(0..50, Some(100_000), 0));
        assert!(!write(50..3_050, Some(20), 0));
        assert!(!write(50..3_050, None, 3_000 * 20));
        assert!(write(0..25, None, 25 * 100_000));
    }
}
