//! [`DiskMap`]: buffers changes, writes them in the background, and records the first error.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::mem::take;
use std::ops::{Bound, ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::{io, iter, thread};

use greenroom_protocols::internal::{Damage, Reserve, SnapshotFile};
use parking_lot::Mutex;
use serde::Serialize;

use super::changes::Changes;
use super::purge::PurgeStatus;
use super::scratch::ScratchDirectory;
use super::tree::{SharedCheckpoint, Tree, without_panic};

/// The memory that a buffered change needs besides its key and value.
const CHANGE_OVERHEAD: usize = 128;

/// How many times the size of the buffer its removals may free before it is written.
const REMOVED_FACTOR: usize = 2;

/// The size of the changes that stay in the buffer, and so in each snapshot, on a full disk.
const MIN_RECLAIMED_BUFFER: usize = 64 << 10;

/// The file descriptors that a map holds back, for a write, a compaction and a few tables.
const SPARE_DESCRIPTORS: usize = 12;

/// Encodes a key or a value of a built-in state machine.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(value, Vec::with_capacity(64))
        .expect("the built-in types are serializable")
}

/// An ordered map of byte strings. The default one has no files, and keeps all entries in memory.
///
/// The methods for commands do not return errors, because a state machine could not handle them.
/// After an error the results are arbitrary, so call [`check`](Self::check) before using any. An
/// error of [`scan`](Self::scan) leaves the map as it is.
#[derive(Default)]
pub(crate) struct DiskMap {
    /// The newest changes, which override `flushing`.
    pub(super) buffer: Changes,
    /// The previous buffer, which may not have been written yet. It overrides the tree.
    flushing: Arc<Changes>,
    /// The tree with all changes except `buffer`, once they are written. It is `None` inside if
    /// that has failed.
    pub(super) checkpoint: Option<Arc<OnceLock<Option<SharedCheckpoint>>>>,
    buffer_size: usize,
    /// The size of the written values that `buffer` removes.
    removed_size: usize,
    /// The size of the buffered changes above which they are written.
    buffer_limit: usize,
    pub(super) role: Role,
    disk: Arc<Disk>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Owner,
    /// The tree belongs to another map, which goes on changing it.
    Fork,
    /// A fork whose snapshot has the entries instead of the tables, which hold removed ones too.
    Backup,
}

/// The purge of one map. It ends when this is dropped.
pub(crate) struct MapPurge {
    disk: Weak<Disk>,
    status: Arc<Mutex<PurgeStatus>>,
}

impl MapPurge {
    /// Returns how far it is, and lets it continue if it has lacked space.
    pub(crate) fn poll(&self) -> PurgeStatus {
        let status = self.status.lock().clone();
        if status == PurgeStatus::LacksSpace
            && let Some(disk) = self.disk.upgrade()
            && let Some(tree) = disk.tree.get()
        {
            tree.wake();
        }
        status
    }

    /// Returns whether it is that of `map`, which a snapshot of the leader may have replaced.
    pub(crate) fn is_of(&self, map: &DiskMap) -> bool {
        self.disk.as_ptr() == Arc::as_ptr(&map.disk)
    }
}

/// What a map shares with its forks and its threads.
#[derive(Default)]
struct Disk {
    scratch_directory: Option<PathBuf>,
    tree: OnceLock<Tree>,
    error: OnceLock<String>,
    reserve: Arc<Reserve>,
    /// The number of buffers that the map has begun to write.
    flushes: AtomicU64,
}

/// A range of a map at one moment, which another thread can read while the map changes.
pub(crate) struct Excerpt {
    /// Its buffer has only the changes in `keys`.
    map: DiskMap,
    keys: Range<Vec<u8>>,
    is_truncated: bool,
    flushes: u64,
}

impl Excerpt {
    pub(crate) const fn reads_files(&self) -> bool {
        self.map.checkpoint.is_some()
    }

    /// Returns whether it ends before the requested range does.
    pub(crate) const fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Returns whether the scans so far cannot have seen later changes, which the tree gets only
    /// with the next buffer.
    pub(crate) fn is_current(&self) -> bool {
        !self.reads_files() || self.map.disk.flushes.load(Ordering::SeqCst) == self.flushes
    }

    /// Like [`DiskMap::scan`], for the entries from `first` on.
    pub(crate) fn scan(
        &self,
        first: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let first = first.max(&self.keys.start);
        self.map.scan(first, Bound::Excluded(&self.keys.end), visit)
    }
}

impl Disk {
    /// Records `error`, unless there was an earlier one.
    fn fail(&self, error: impl Display) {
        let directory = self.scratch_directory.clone().unwrap_or_default();
        self.error.get_or_init(|| {
            format!(
                "cannot use the files of the state machine in {}: {error}; check the disk and its \
                 free space, and restart the node",
                directory.display()
            )
        });
    }

    fn open(
        self: &Arc<Self>,
        directory: ScratchDirectory,
        tables: BTreeMap<u64, SnapshotFile>,
    ) -> io::Result<&Tree> {
        let disk = Arc::downgrade(self);
        let fail = move |error| {
            if let Some(disk) = disk.upgrade() {
                disk.fail(error);
            }
        };

        let tree = Tree::open(directory, tables, Arc::clone(&self.reserve), fail)?;
        Ok(self.tree.get_or_init(|| tree))
    }

    fn write(
        self: &Arc<Self>,
        parent: &Path,
        changes: &Changes,
        removed_size: usize,
    ) -> io::Result<SharedCheckpoint> {
        let tree = match self.tree.get() {
            Some(tree) => tree,
            None => {
                let directory = self.reserve.run(|| ScratchDirectory::create(parent))?;
                self.open(directory, BTreeMap::new())?
            }
        };

        tree.write(changes, removed_size)
    }
}

impl DiskMap {
    /// Returns an empty map, which creates its files in `scratch_directory` once it outgrows a
    /// buffer of `size` bytes.
    pub(crate) fn new(scratch_directory: &Path, size: usize) -> Self {
        let disk = Disk {
            scratch_directory: Some(scratch_directory.to_owned()),
            reserve: Arc::new(Reserve::new(SPARE_DESCRIPTORS)),
            ..Disk::default()
        };
        Self {
            buffer_limit: size,
            disk: Arc::new(disk),
            ..Self::default()
        }
    }

    /// Makes this empty map use the tree in `directory`, which has these `tables`.
    pub(super) fn open(
        &mut self,
        directory: ScratchDirectory,
        tables: BTreeMap<u64, SnapshotFile>,
    ) -> io::Result<()> {
        let checkpoint = self.disk.open(directory, tables)?.checkpoint()?;
        self.checkpoint = Some(Arc::new(Some(checkpoint).into()));
        Ok(())
    }

    /// Returns a copy from which a snapshot can be written. Until it is dropped, the tables that
    /// compaction replaces stay on disk.
    pub(crate) fn fork(&self) -> Self {
        Self {
            buffer: self.buffer.clone(),
            flushing: Arc::default(),
            checkpoint: self.checkpoint.clone(),
            role: Role::Fork,
            disk: Arc::clone(&self.disk),
            ..*self
        }
    }

    /// Makes the snapshot of this fork omit all that has been removed or replaced.
    pub(crate) fn omit_stale_values(&mut self) {
        debug_assert!(self.role == Role::Fork, "the map is not a fork");
        self.role = Role::Backup;
    }

    /// Starts to write the buffer if it can override anything in the tables.
    pub(crate) fn flush_overrides(&mut self) {
        if self.checkpoint.is_some() && !self.buffer.is_empty() {
            self.flush();
        }
    }

    /// Begins to rewrite the tables with values that the written changes have removed or replaced.
    /// It leaves `kept_space` bytes free. Returns `None` while a buffer is being written.
    pub(crate) fn purge(&self, kept_space: u64) -> Option<MapPurge> {
        if let Some(checkpoint) = &self.checkpoint {
            checkpoint.get()?;
        }

        let status = Arc::new(Mutex::new(PurgeStatus::Rewriting));
        match self.disk.tree.get() {
            Some(tree) => tree.purge(&status, kept_space),
            None => *status.lock() = PurgeStatus::Rewritten(Vec::new()),
        }

        let disk = Arc::downgrade(&self.disk);
        Some(MapPurge { disk, status })
    }

    /// Returns the first error of the files, if there was one. It is shared with forks, so that an
    /// error during a snapshot stops the replica too.
    pub(crate) fn check(&self) -> io::Result<()> {
        let Some(error) = self.disk.error.get() else {
            return Ok(());
        };
        let Some(mut damage) = self.damage() else {
            return Err(io::Error::other(error.clone()));
        };

        damage.is_state_valid = false;
        Err(damage.into())
    }

    /// Returns the damage that a read or a compaction has found, even if the map is still valid.
    pub(crate) fn damage(&self) -> Option<Damage> {
        self.disk.tree.get()?.damage()
    }

    /// Returns the tables. Compaction may delete them at any time.
    pub(crate) fn files(&self) -> Vec<SnapshotFile> {
        self.disk.tree.get().map(Tree::files).unwrap_or_default()
    }

    /// Starts to free the space of the entries that have been removed, because the disk is full.
    /// That takes several calls, with a snapshot after each.
    pub(crate) fn reclaim(&mut self) {
        if let Some(tree) = self.disk.tree.get() {
            tree.reclaim();
        }

        // A snapshot links a table, but would have a further copy of the buffer.
        if self.buffer_size.max(self.removed_size) > MIN_RECLAIMED_BUFFER {
            self.flush();
        }
    }

    pub(super) fn fail(&self, error: impl Display) {
        self.disk.fail(error);
    }

    /// Returns the tree, unless all entries are in the buffers.
    fn tree(&self) -> io::Result<Option<&Tree>> {
        match (&self.checkpoint, self.role) {
            (None, _) => Ok(None),
            (Some(_), Role::Owner) => Ok(self.disk.tree.get()),
            (Some(_), _) => Err(io::Error::other("a fork can only write a snapshot")),
        }
    }

    fn read<T>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> io::Result<Option<T>> {
        match self.buffer.get(key) {
            Some(change) => Ok(change.as_deref().map(read)),
            None => self.read_written(key, read),
        }
    }

    /// Reads the value that `key` has without the changes in the buffer.
    fn read_written<T>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> io::Result<Option<T>> {
        if let Some(change) = self.flushing.get(key) {
            return Ok(change.as_deref().map(read));
        }

        let value = self.tree()?.map(|tree| tree.get(key)).transpose()?;
        Ok(value.flatten().as_deref().map(read))
    }

    /// Returns what a scan of `keys` for up to `limit` entries needs, without reading a file.
    ///
    /// It ends early once it has taken `budget` bytes of the buffer. For an entry, `jump` can
    /// return a greater key at which the scan will continue.
    pub(crate) fn excerpt(
        &self,
        mut keys: Range<Vec<u8>>,
        limit: usize,
        budget: &mut usize,
        jump: impl Fn(&[u8], &[u8]) -> Option<Vec<u8>>,
    ) -> io::Result<Excerpt> {
        // A fork must not read the tree.
        self.tree()?;

        let from = |key: &[u8]| {
            self.buffer
                .range::<[u8], _>((Bound::Included(key), Bound::Unbounded))
        };
        let mut changes = from(&keys.start);
        let mut buffer = Changes::new();
        let mut count = 0;
        let mut is_truncated = false;
        while let Some((key, value)) = changes.next().filter(|(key, _)| key[..] < keys.end[..]) {
            let exceeds_limit = count == limit && value.is_some();
            if *budget == 0 || exceeds_limit {
                keys.end = key.to_vec();
                is_truncated = true;
                break;
            }

            buffer.insert(key.clone(), value.clone());
            if let Some(value) = value {
                count += 1;
                *budget = budget.saturating_sub(key.len() + value.len());
                if let Some(next) = jump(key, value).filter(|next| next[..] > key[..]) {
                    changes = from(&next);
                }
            }
        }

        let map = Self {
            buffer,
            flushing: Arc::clone(&self.flushing),
            checkpoint: self.checkpoint.clone(),
            disk: Arc::clone(&self.disk),
            ..*self
        };
        let flushes = self.disk.flushes.load(Ordering::SeqCst);
        Ok(Excerpt {
            map,
            keys,
            is_truncated,
            flushes,
        })
    }

    /// Calls `visit` with the entries from `first` to `last`, in key order, until it breaks.
    pub(crate) fn scan(
        &self,
        first: &[u8],
        last: Bound<&[u8]>,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let is_single_key = match last {
            Bound::Included(last) | Bound::Excluded(last) if last < first => return Ok(()),
            Bound::Included(key) | Bound::Excluded([key @ .., 0]) => key == first,
            _ => false,
        };

        if is_single_key {
            // The filters of the tables save most reads.
            self.read(first, |value| visit(first, value)).map(drop)
        } else {
            self.merge((Bound::Included(first), last), visit)
        }
    }

    /// Calls `visit` with the entries of the buffers and the tree in `keys`, until it breaks.
    fn merge(
        &self,
        keys: (Bound<&[u8]>, Bound<&[u8]>),
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut newer = self.buffer.range::<[u8], _>(keys).peekable();
        let mut older = self.flushing.range::<[u8], _>(keys).peekable();
        let mut changes = iter::from_fn(|| {
            let Some(&(key, _)) = newer.peek() else {
                return older.next();
            };

            // The newer change of a key overrides the older one.
            older.next_if(|(older, _)| *older == key);
            let change = older.next_if(|(older, _)| *older < key);
            change.or_else(|| newer.next())
        })
        .peekable();

        let mut stops_at = |key: &[u8], value: Option<&[u8]>| {
            value.is_some_and(|value| visit(key, value).is_break())
        };

        let stored = self.tree()?.map(|tree| tree.range(keys));
        for entry in stored.into_iter().flatten() {
            let (key, value) = entry?;
            let mut value = Some(&value[..]);
            while let Some((changed, change)) = changes.next_if(|(next, _)| next[..] <= *key) {
                if changed[..] == *key {
                    value = change.as_deref();
                } else if stops_at(changed, change.as_deref()) {
                    return Ok(());
                }
            }

            if stops_at(&key, value) {
                return Ok(());
            }
        }

        // These keys follow the last one of the tree.
        for (key, change) in changes {
            if stops_at(key, change.as_deref()) {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        // Scans pass over tombstones, so a record that was never written must not leave one.
        // One that cannot be read may exist, and a needless tombstone does no harm.
        if let Some(size) = self.read_written(key, <[u8]>::len).unwrap_or(Some(0)) {
            self.removed_size += size;
            self.change(key, None);
        } else if let Some(previous) = self.buffer.remove(key) {
            self.buffer_size -= change_size(key, previous.as_deref());
        }
    }

    /// Removes the entries from `first` to `last`.
    pub(crate) fn remove_range(&mut self, first: &[u8], last: Bound<&[u8]>) {
        /// The number of keys that are held in memory at a time.
        const PAGE_LEN: usize = 1_000;

        let mut next = Some(first.to_vec());
        while let Some(first) = next.take() {
            let mut keys = Vec::new();
            let scanned = self.scan(&first, last, |key, _| {
                if keys.len() == PAGE_LEN {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                keys.push(key.to_vec());
                ControlFlow::Continue(())
            });
            if let Err(error) = scanned {
                self.fail(error);
            }

            for key in &keys {
                self.remove(key);
            }
        }
    }

    /// Buffers a new `value` or a tombstone for `key`.
    pub(super) fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.disk.error.get().is_some() {
            return;
        }

        self.buffer_size += change_size(key, value);
        if let Some(previous) = self.buffer.insert(key.into(), value.map(Into::into)) {
            self.buffer_size -= change_size(key, previous.as_deref());
        }

        // A few tombstones can stand for much space, which only their compaction frees.
        let size = self.buffer_size.max(self.removed_size / REMOVED_FACTOR);
        if size > self.buffer_limit && self.role == Role::Owner {
            self.flush();
        }
    }

    /// Waits until the previous buffer is written, and starts to write the current one.
    fn flush(&mut self) {
        let Some(parent) = self.disk.scratch_directory.clone() else {
            return;
        };

        if let Some(previous) = &self.checkpoint
            && previous.wait().is_none()
        {
            return;
        }

        self.disk.flushes.fetch_add(1, Ordering::SeqCst);
        self.flushing = Arc::new(take(&mut self.buffer));
        self.buffer_size = 0;
        let removed_size = take(&mut self.removed_size);

        let disk = Arc::clone(&self.disk);
        let changes = Arc::clone(&self.flushing);
        let checkpoint = Arc::clone(self.checkpoint.insert(Arc::default()));
        let result = Arc::clone(&checkpoint);
        let write = move || {
            let written = without_panic(|| disk.write(&parent, &changes, removed_size));
            _ = result.set(written.map_err(|error| disk.fail(error)).ok());
        };

        // A blocking task of tokio could be queued behind tasks that wait for the replica.
        let thread = thread::Builder::new().name("greenroom-state".to_owned());
        if let Err(error) = thread.spawn(write) {
            self.fail(error);
            _ = checkpoint.set(None);
        }
    }
}

fn change_size(key: &[u8], value: Option<&[u8]>) -> usize {
    CHANGE_OVERHEAD + key.len() + value.map_or(0, <[u8]>::len)
}

impl fmt::Debug for DiskMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskMap")
            .field("directory", &self.disk.scratch_directory)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use greenroom_protocols::replicated_log::{SnapshotReader, SnapshotWriter};
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn entries(map: &DiskMap, first: &[u8], last: Bound<&[u8]>, limit: usize) -> Model {
        let mut entries = Model::new();
        map.scan(first, last, |key, value| {
            assert!(
                entries
                    .keys()
                    .next_back()
                    .is_none_or(|previous| previous[..] < *key)
            );
            entries.insert(key.to_vec(), value.to_vec());
            if entries.len() < limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })
        .unwrap();
        entries
    }

    const BUFFER_SIZE: usize = 512 << 10;

    fn copy_through_snapshot(map: &DiskMap, directory: &Path) -> DiskMap {
        let mut bytes = Vec::new();
        let mut sink = |block| {
            bytes.extend(block);
            Ok(())
        };
        let mut writer = SnapshotWriter::new(&mut sink);
        DiskMap::write_snapshot(&[map], &mut writer).unwrap();
        writer.flush().unwrap();

        let mut source = &bytes[..];
        let mut copy = DiskMap::new(directory, BUFFER_SIZE);
        let mut reader = SnapshotReader::new(&mut source, bytes.len() as u64, directory);
        DiskMap::read_snapshot(&mut [&mut copy], &mut reader).unwrap();
        assert!(reader.is_at_end());
        copy
    }

    /// Checks that `excerpt` still has the entries of its time, unless it says otherwise.
    fn check_excerpt(excerpt: &Excerpt, expected: &[(Vec<u8>, Vec<u8>)]) {
        let mut found = Vec::new();
        let scanned = excerpt.scan(&[], |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        });
        scanned.unwrap();

        let is_start = excerpt.is_truncated() && !found.is_empty() && expected.starts_with(&found);
        assert!(found == expected || is_start || !excerpt.is_current());
    }

    #[test]
    fn map_and_the_snapshots_of_its_forks_match_a_btree_map() {
        let directory = tempfile::tempdir().unwrap();
        let mut map = DiskMap::new(directory.path(), BUFFER_SIZE);
        let mut model = Model::new();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut forks = Vec::new();
        let mut excerpts = std::collections::VecDeque::new();

        for step in 0..6_000_u32 {
            let number = rng.next_u32() % 600;
            let key = number.to_be_bytes();
            let last = (number + 5).to_be_bytes();
            match rng.next_u32() % 16 {
                0 => {
                    map.remove_range(&key, Bound::Included(&last));
                    model.retain(|stored, _| stored[..] < key[..] || stored[..] > last[..]);
                }
                1..4 => {
                    map.remove(&key);
                    model.remove(&key[..]);
                }
                _ => {
                    let value = step.to_be_bytes().repeat(rng.next_u32() as usize % 2_000);
                    map.insert(&key, &value);
                    model.insert(key.to_vec(), value);
                }
            }

            assert_eq!(
                map.read(&last, |_| ()).unwrap().is_some(),
                model.contains_key(&last[..])
            );
            let expected = model.range(key.to_vec()..=last.to_vec()).take(4);
            assert!(
                entries(&map, &key, Bound::Included(&last), 4)
                    .iter()
                    .eq(expected)
            );

            let excerpt = map.excerpt(key.to_vec()..last.to_vec(), 2, &mut 6_000, |_, _| None);
            let expected = model.range(key.to_vec()..last.to_vec());
            let expected: Vec<_> = expected
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect();
            excerpts.push_back((excerpt.unwrap(), expected));
            if step >= 50
                && let Some((excerpt, expected)) = excerpts.pop_front()
            {
                check_excerpt(&excerpt, &expected);
            }

            if step % 1_000 == 0 {
                let mut for_backup = map.fork();
                for_backup.omit_stale_values();
                forks.extend([map.fork(), for_backup].map(|fork| (fork, model.clone())));
            } else if step % 1_900 == 0 {
                map = copy_through_snapshot(&map, directory.path());
            }
        }

        assert!(map.checkpoint.is_some());
        drop(map);
        for (fork, model) in forks {
            let copy = copy_through_snapshot(&fork, directory.path());
            assert!(entries(&copy, &[], Bound::Unbounded, usize::MAX) == model);
            fork.check().unwrap();
            copy.check().unwrap();
        }
    }

    /// Takes all free descriptors and releases them, over and over, until `is_done`.
    #[cfg(unix)]
    #[expect(clippy::disallowed_methods, reason = "the files are real")]
    fn compete_for_descriptors(is_done: impl Fn() -> bool) {
        while !is_done() {
            let taken: Vec<_> = (0..2_000)
                .filter_map(|_| std::fs::File::open("/").ok())
                .collect();
            drop(taken);
            thread::sleep(std::time::Duration::from_millis(3));
        }
    }

    #[test]
    #[cfg(unix)]
    fn map_survives_a_lack_of_file_descriptors() {
        // The limit applies to a whole process, so the test runs itself in another one.
        if std::env::var_os("IS_LIMITED").is_none() {
            let script = r#"ulimit -n 200 && IS_LIMITED=1 exec "$0" map_survives_a_lack"#;
            let mut command = std::process::Command::new("sh");
            let command = command
                .args(["-c", script])
                .arg(std::env::current_exe().unwrap());
            let output = command.output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(text.contains(" 1 passed"), "{text}");
            return;
        }

        let directory = tempfile::tempdir().unwrap();
        let mut map = DiskMap::new(directory.path(), 4_096);
        let mut model = Model::new();

        thread::scope(|scope| {
            let worker = scope.spawn(|| {
                for number in 0..400_u32 {
                    let key = (number * 7 % 150).to_be_bytes();
                    let value = [number as u8; 300];
                    map.insert(&key, &value);
                    model.insert(key.to_vec(), value.to_vec());

                    if number % 40 == 39 {
                        assert!(entries(&map, &[], Bound::Unbounded, usize::MAX) == model);
                    }
                    if number == 200 {
                        map = copy_through_snapshot(&map, directory.path());
                        map.buffer_limit = 4_096;
                    }
                    map.check().unwrap();
                }
            });
            compete_for_descriptors(|| worker.is_finished());
        });
    }

    /// The bits are spread over the blocks of data, the index and the filter.
    #[test]
    fn flipped_bit_fails_only_reads_and_names_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let mut map = DiskMap::new(directory.path(), BUFFER_SIZE);
        let model: Model = (0..80).map(|key| (vec![key], vec![key; 1_000])).collect();
        for (key, value) in &model {
            map.insert(key, value);
        }
        map.reclaim();

        let length = copy_through_snapshot(&map, directory.path()).files()[0].length() as usize;
        let offsets = (0..length)
            .step_by(1_999)
            .chain((80_000..length).step_by(37));
        let mut detected = 0;
        for offset in offsets {
            let mut copy = copy_through_snapshot(&map, directory.path());
            let path = copy.files()[0].path().to_owned();
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[offset] ^= 1 << (offset % 8);
            std::fs::write(&path, bytes).unwrap();

            for (key, value) in &model {
                match copy.read(key, <[u8]>::to_vec) {
                    Ok(read) => assert_eq!(read.as_ref(), Some(value)),
                    Err(error) => assert!(error.to_string().contains(path.to_str().unwrap())),
                }
            }
            copy.check().unwrap();

            if copy.damage().is_some() && offset < 80_000 {
                detected += 1;
                copy.remove_range(&[], Bound::Unbounded);
                let damage: Damage = copy.check().unwrap_err().downcast().unwrap();
                assert!(!damage.is_state_valid);
            }
        }

        assert!(detected >= 40);
    }

    #[test]
    fn record_that_was_never_written_leaves_no_tombstone() {
        let directory = tempfile::tempdir().unwrap();
        let mut map = DiskMap::new(directory.path(), BUFFER_SIZE);
        map.insert(b"written", &vec![0; BUFFER_SIZE]);
        map.insert(b"buffered", &[]);
        map.remove_range(&[], Bound::Unbounded);
        assert_eq!(map.buffer, Changes::from([(b"written"[..].into(), None)]));
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "compaction runs in real time")]
    fn removed_values_leave_the_next_snapshot_without_further_writes() {
        let directory = tempfile::tempdir().unwrap();
        let mut map = DiskMap::new(directory.path(), BUFFER_SIZE);
        for key in 0..u8::MAX {
            map.insert(&[key], &vec![key; BUFFER_SIZE / 16]);
        }

        let mut map = copy_through_snapshot(&map, directory.path());
        map.remove_range(&[], Bound::Unbounded);

        let is_reclaimed = |_| {
            thread::sleep(std::time::Duration::from_millis(20));
            let checkpoint = map.checkpoint.as_ref().unwrap().wait().as_ref().unwrap();
            let files = checkpoint.lock().files.clone();
            files.iter().map(SnapshotFile::length).sum::<u64>() < 4 * BUFFER_SIZE as u64
        };
        assert!((0..1_500).any(is_reclaimed));
    }

    #[test]
    fn large_range_is_removed_and_reversed_range_is_empty() {
        let mut map = DiskMap::default();
        for key in 0..2_500_u32 {
            map.insert(&key.to_be_bytes(), &[]);
        }

        map.remove_range(&[1], Bound::Included(&[0]));
        map.remove_range(
            &1_u32.to_be_bytes(),
            Bound::Excluded(&2_499_u32.to_be_bytes()),
        );

        let keys = entries(&map, &[], Bound::Unbounded, usize::MAX).into_keys();
        assert!(keys.eq([0_u32, 2_499].map(u32::to_be_bytes)));
    }
}
