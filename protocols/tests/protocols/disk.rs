//! [`FaultyDisk`]: a simulated disk that can lose power, fill up or corrupt files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use greenroom_protocols::journal::{Directory, FileStorage, StorageError};
use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// Unit of atomic writes, in bytes.
pub(crate) const SECTOR: usize = 512;

/// Small, so that short tests fill and compact many segments.
pub(crate) const SEGMENT_BYTES: u32 = 8 << 10;

/// The content of each file.
pub(crate) type Files = BTreeMap<String, Vec<u8>>;

/// An in-memory directory with a volatile write cache.
#[derive(Debug, Clone)]
pub(crate) struct FaultyDisk(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    visible: Files,
    /// The content of each file at its last sync.
    synced: Files,
    /// The files that existed at the last sync of the directory.
    linked: Vec<String>,
    rng: ChaCha8Rng,
    /// Countdown of changes and syncs. Once it reaches zero, all of them fail.
    ops_until_failure: u64,
    /// Maximum total size in bytes.
    capacity: usize,
    syncs: u64,
}

impl State {
    fn count_operation(&mut self) -> io::Result<()> {
        self.ops_until_failure = self.ops_until_failure.saturating_sub(1);
        match self.ops_until_failure {
            0 => Err(io::Error::other("simulated power loss")),
            _ => Ok(()),
        }
    }

    fn file(&mut self, name: &str) -> io::Result<&mut Vec<u8>> {
        let file = self.visible.get_mut(name);
        file.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl FaultyDisk {
    pub(crate) fn new(seed: u64) -> Self {
        Self::with_files(seed, Files::new())
    }

    pub(crate) fn with_files(seed: u64, files: Files) -> Self {
        Self(Arc::new(Mutex::new(State {
            linked: files.keys().cloned().collect(),
            synced: files.clone(),
            visible: files,
            rng: ChaCha8Rng::seed_from_u64(seed),
            ops_until_failure: u64::MAX,
            capacity: usize::MAX,
            syncs: 0,
        })))
    }

    pub(crate) fn open(&self) -> Result<FileStorage, StorageError> {
        FileStorage::with_directory(self.clone(), SEGMENT_BYTES)
    }

    pub(crate) fn files(&self) -> Files {
        self.0.lock().visible.clone()
    }

    /// Deletes all files, to simulate a replaced disk.
    pub(crate) fn wipe(&self) {
        let mut state = self.0.lock();
        state.visible.clear();
        state.synced.clear();
    }

    pub(crate) fn size(&self) -> usize {
        self.0.lock().visible.values().map(Vec::len).sum()
    }

    pub(crate) fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// Lets `count` more changes or syncs succeed, and fails all later ones.
    pub(crate) fn fail_after(&self, count: u64) {
        self.0.lock().ops_until_failure = count.saturating_add(1);
    }

    pub(crate) fn schedule_power_loss(&self) {
        let count = self.0.lock().rng.next_u64() % 150;
        self.fail_after(count);
    }

    /// Limits the disk to `capacity` bytes.
    pub(crate) fn set_capacity(&self, capacity: usize) {
        self.0.lock().capacity = capacity;
    }

    /// Restores power. Each unsynced sector, length, creation and deletion is either persisted or
    /// lost, at random.
    pub(crate) fn power_on(&self) {
        let state = &mut *self.0.lock();
        // A large write is rarely complete, or lost entirely, unless the odds vary.
        let odds = state.rng.next_u32() % 5;
        let mut is_persisted = || state.rng.next_u32() % 4 < odds;
        let mut files = Files::new();
        for (name, old) in &state.synced {
            let new = state.visible.get(name);
            let exists = match is_persisted() {
                true => new.is_some(),
                false => state.linked.contains(name),
            };

            let new = new.unwrap_or(old);
            let mut content = old.clone();
            if is_persisted() {
                content.resize(new.len(), 0);
            }

            for (sector, new) in content.chunks_mut(SECTOR).zip(new.chunks(SECTOR)) {
                if is_persisted() && sector.len() == new.len() {
                    sector.copy_from_slice(new);
                }
            }

            files.extend(exists.then(|| (name.clone(), content)));
        }

        state.linked = files.keys().cloned().collect();
        state.synced.clone_from(&files);
        state.visible = files;
        state.ops_until_failure = u64::MAX;
    }
}

impl Directory for FaultyDisk {
    fn path(&self) -> &Path {
        Path::new("disk")
    }

    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let state = self.0.lock();
        let files = state.visible.iter();
        let files = files.map(|(name, content)| (name.clone(), content.len() as u64));
        Ok(files.collect())
    }

    fn create(&mut self, file: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count_operation()?;
        assert!(!state.visible.contains_key(file), "{file} exists");

        state.visible.insert(file.to_owned(), Vec::new());
        state.synced.insert(file.to_owned(), Vec::new());
        Ok(())
    }

    fn remove(&mut self, file: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count_operation()?;
        state.visible.remove(file).expect("the file exists");
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.count_operation()?;
        state.syncs += 1;
        state.linked = state.visible.keys().cloned().collect();
        state.synced.retain(|name, _| state.linked.contains(name));

        Ok(())
    }

    fn read(&mut self, file: &str, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let start = offset as usize;
        let mut state = self.0.lock();
        let bytes = state.file(file)?.get(start..start + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write(&mut self, file: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        let used = self.size();
        let start = offset as usize;
        let mut state = self.0.lock();
        state.count_operation()?;

        let free = state.capacity.saturating_sub(used);
        let file = state.file(file)?;

        // A full disk still takes the part that fits.
        let end = (start + data.len()).min(file.len().saturating_add(free));
        file.extend_from_slice(&vec![0; end.saturating_sub(file.len())]);
        file[start..end].copy_from_slice(&data[..end - start]);

        match end == start + data.len() {
            true => Ok(()),
            false => Err(io::ErrorKind::StorageFull.into()),
        }
    }

    fn truncate(&mut self, file: &str, length: u64) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count_operation()?;
        state.file(file)?.truncate(length as usize);
        Ok(())
    }

    fn sync(&mut self, file: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count_operation()?;
        state.syncs += 1;

        let content = state.file(file)?.clone();
        state.synced.insert(file.to_owned(), content);
        Ok(())
    }
}
