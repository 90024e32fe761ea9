//! [`FaultyDisk`]: a simulated disk that can lose power, fill up or flip bits.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use redb::StorageBackend;

/// An in-memory redb backend with a volatile write cache that `sync_data` flushes.
#[derive(Debug, Clone)]
pub(crate) struct FaultyDisk(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    durable: Vec<u8>,
    visible: Vec<u8>,
    /// Byte offsets of the sectors written since the last sync.
    dirty_sectors: BTreeSet<usize>,
    rng: ChaCha8Rng,
    /// Countdown of writes, resizes and syncs. Once it reaches zero, all of them fail.
    ops_until_failure: u64,
    /// Maximum size in bytes.
    capacity: u64,
}

/// Unit of atomic writes, in bytes.
const SECTOR_SIZE: usize = 512;

impl State {
    fn count_operation(&mut self) -> Result<(), io::Error> {
        self.ops_until_failure = self.ops_until_failure.saturating_sub(1);
        match self.ops_until_failure {
            0 => Err(io::Error::other("simulated power loss")),
            _ => Ok(()),
        }
    }
}

impl FaultyDisk {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            durable: Vec::new(),
            visible: Vec::new(),
            dirty_sectors: BTreeSet::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            ops_until_failure: u64::MAX,
            capacity: u64::MAX,
        })))
    }

    pub(crate) fn schedule_power_loss(&self) {
        let mut state = self.0.lock();
        state.ops_until_failure = 5 + u64::from(state.rng.next_u32() % 200);
    }

    /// Simulates a process crash: further writes fail, and all synced data is preserved.
    pub(crate) fn kill(&self) {
        self.0.lock().ops_until_failure = 0;
    }

    /// Returns a copy of the durable contents with one random bit flipped in a nonzero byte.
    pub(crate) fn with_flipped_bit(&self, seed: u64) -> Self {
        let mut bytes = self.0.lock().durable.clone();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        loop {
            let offset = rng.next_u64() as usize % bytes.len();
            if bytes[offset] != 0 {
                bytes[offset] ^= 1 << (rng.next_u32() % 8);
                break;
            }
        }
        let corrupted = Self::new(seed);
        corrupted.0.lock().visible.clone_from(&bytes);
        corrupted.0.lock().durable = bytes;
        corrupted
    }

    /// Limits the disk to `capacity` bytes.
    pub(crate) fn set_capacity(&self, capacity: u64) {
        self.0.lock().capacity = capacity;
    }

    /// Restores power. Each unsynced sector is either persisted or lost, at random.
    pub(crate) fn power_on(&self) {
        let state = &mut *self.0.lock();
        state
            .durable
            .resize(state.visible.len().max(state.durable.len()), 0);
        for sector in std::mem::take(&mut state.dirty_sectors) {
            let end = (sector + SECTOR_SIZE).min(state.visible.len());
            if sector < end && state.rng.next_u32().is_multiple_of(2) {
                state.durable[sector..end].copy_from_slice(&state.visible[sector..end]);
            }
        }
        state.visible.clone_from(&state.durable);
        state.ops_until_failure = u64::MAX;
    }
}

impl StorageBackend for FaultyDisk {
    fn len(&self) -> Result<u64, io::Error> {
        Ok(self.0.lock().visible.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), io::Error> {
        let (start, state) = (offset as usize, self.0.lock());
        out.copy_from_slice(&state.visible[start..start + out.len()]);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), io::Error> {
        let mut state = self.0.lock();
        state.count_operation()?;
        if length > state.capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.visible.resize(length as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), io::Error> {
        let mut state = self.0.lock();
        state.count_operation()?;
        let State {
            durable,
            visible,
            dirty_sectors,
            ..
        } = &mut *state;
        durable.clone_from(visible);
        dirty_sectors.clear();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), io::Error> {
        let (start, mut state) = (offset as usize, self.0.lock());
        state.count_operation()?;
        state.visible[start..start + data.len()].copy_from_slice(data);
        let first_sector = start / SECTOR_SIZE * SECTOR_SIZE;
        let sectors = (first_sector..start + data.len()).step_by(SECTOR_SIZE);
        state.dirty_sectors.extend(sectors);
        Ok(())
    }
}
