//! [`Cached`]: a disk that can lose its power.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use redb::StorageBackend;

/// A disk with a cache that is written to it by a sync.
#[derive(Debug, Clone)]
pub(crate) struct Cached(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    disk: Vec<u8>,
    seen: Vec<u8>,
    /// What was written since the last sync, by page.
    cache: BTreeSet<usize>,
    rng: ChaCha8Rng,
    /// After so many writes and syncs all fail.
    left: u64,
    /// So many bytes fit onto it.
    room: u64,
}

/// What a disk writes as a whole.
const SECTOR: usize = 512;

impl State {
    fn step(&mut self) -> Result<(), io::Error> {
        self.left = self.left.saturating_sub(1);
        match self.left {
            0 => Err(io::Error::other("there is no power")),
            _ => Ok(()),
        }
    }
}

impl Cached {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            disk: Vec::new(),
            seen: Vec::new(),
            cache: BTreeSet::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            left: u64::MAX,
            room: u64::MAX,
        })))
    }

    pub(crate) fn fail_soon(&self) {
        let mut state = self.0.lock();
        state.left = 5 + u64::from(state.rng.next_u32() % 200);
    }

    /// The process dies: it writes nothing more, and all that it was told to be durable is there.
    pub(crate) fn kill(&self) {
        self.0.lock().left = 0;
    }

    /// Another disk with the same on it but for one bit, of those that hold something.
    pub(crate) fn rotten(&self, seed: u64) -> Self {
        let mut disk = self.0.lock().disk.clone();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        loop {
            let at = rng.next_u64() as usize % disk.len();
            if disk[at] != 0 {
                disk[at] ^= 1 << (rng.next_u32() % 8);
                break;
            }
        }
        let rotten = Self::new(seed);
        rotten.0.lock().seen.clone_from(&disk);
        rotten.0.lock().disk = disk;
        rotten
    }

    /// Lets no more than so many bytes fit onto it.
    pub(crate) fn limit(&self, room: u64) {
        self.0.lock().room = room;
    }

    /// Some sectors were written by then, and others not.
    pub(crate) fn power_on(&self) {
        let state = &mut *self.0.lock();
        state.disk.resize(state.seen.len().max(state.disk.len()), 0);
        for sector in std::mem::take(&mut state.cache) {
            let end = (sector + SECTOR).min(state.seen.len());
            if sector < end && state.rng.next_u32().is_multiple_of(2) {
                state.disk[sector..end].copy_from_slice(&state.seen[sector..end]);
            }
        }
        state.seen.clone_from(&state.disk);
        state.left = u64::MAX;
    }
}

impl StorageBackend for Cached {
    fn len(&self) -> Result<u64, io::Error> {
        Ok(self.0.lock().seen.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), io::Error> {
        let (from, state) = (offset as usize, self.0.lock());
        out.copy_from_slice(&state.seen[from..from + out.len()]);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), io::Error> {
        let mut state = self.0.lock();
        state.step()?;
        if length > state.room {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.seen.resize(length as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), io::Error> {
        let mut state = self.0.lock();
        state.step()?;
        let State {
            disk, seen, cache, ..
        } = &mut *state;
        disk.clone_from(seen);
        cache.clear();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), io::Error> {
        let (from, mut state) = (offset as usize, self.0.lock());
        state.step()?;
        state.seen[from..from + data.len()].copy_from_slice(data);
        let first = from / SECTOR * SECTOR;
        let sectors = (first..from + data.len()).step_by(SECTOR);
        state.cache.extend(sectors);
        Ok(())
    }
}
