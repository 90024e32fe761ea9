//! [`MemoryStorage`]: in-memory storage for tests and for data that may be lost with the process.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::storage::{RecordKey, Storage, StorageError, WriteOp};

/// A simulated disk with fault injection. It outlives the [`MemoryStorage`] that uses it, as a real
/// disk outlives a process. Clones share the same data.
///
/// ```
/// use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
///
/// let disk = MemoryDisk::default();
/// let storage = MemoryStorage::with_disk(&disk);
/// drop(storage); // Simulates a process crash.
/// let reopened = MemoryStorage::with_disk(&disk);
/// ```
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    records: BTreeMap<RecordKey, Vec<u8>>,
    next_write_fault: Option<WriteFault>,
    latency: Duration,
    is_full: bool,
    refused_writes: u64,
}

/// What becomes of a write that returns an injected error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteFault {
    Lost,
    Applied,
}

impl MemoryDisk {
    /// Makes the next write return an error, and have no effect.
    pub fn fail_next_write(&self) {
        self.0.lock().next_write_fault = Some(WriteFault::Lost);
    }

    /// Makes the next write take effect and still return an error, as a failed sync can.
    pub fn fail_after_next_write(&self) {
        self.0.lock().next_write_fault = Some(WriteFault::Applied);
    }

    /// Sets the [time that a write takes](Storage::simulated_latency). Default: zero.
    pub fn set_latency(&self, latency: Duration) {
        self.0.lock().latency = latency;
    }

    /// Sets whether the disk is full. Writes to a full disk fail and have no effect.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// Returns how many writes have failed because the disk was [full](Self::set_full).
    #[must_use]
    pub fn refused_writes(&self) -> u64 {
        self.0.lock().refused_writes
    }

    /// Deletes all records, to simulate a replaced disk.
    pub fn wipe(&self) {
        self.0.lock().records.clear();
    }

    /// Replaces all records with those of `source`, to simulate a copy of a disk.
    ///
    /// ```
    /// # use greenroom::unstable::journal::MemoryDisk;
    /// let disk = MemoryDisk::default();
    /// let backup = MemoryDisk::default();
    /// backup.copy_from(&disk);
    /// ```
    pub fn copy_from(&self, source: &Self) {
        // Only one lock is held at a time, because `source` may be the same disk.
        let records = source.0.lock().records.clone();
        self.0.lock().records = records;
    }

    /// Flips one bit of the first record at or after the key `from`. Returns `false` if there is no
    /// such record.
    #[must_use = "nothing is corrupted if there is no such record"]
    pub fn flip_bit(&self, from: RecordKey) -> bool {
        let mut state = self.0.lock();
        let record = state.records.range_mut(from..).next();
        let Some(first_byte) = record.and_then(|(_, record)| record.first_mut()) else {
            return false;
        };

        *first_byte ^= 1;
        true
    }

    /// Moves the record at `from` to `to`, to simulate a misdirected write. Returns `false` if
    /// there is no record at `from`.
    #[must_use = "nothing is moved if there is no such record"]
    pub fn misdirect(&self, from: RecordKey, to: RecordKey) -> bool {
        let mut state = self.0.lock();
        let Some(record) = state.records.remove(&from) else {
            return false;
        };

        state.records.insert(to, record);
        true
    }
}

/// A [`Storage`] that holds its records in a [`MemoryDisk`].
#[derive(Debug, Default)]
pub struct MemoryStorage(MemoryDisk);

impl MemoryStorage {
    /// Creates an in-memory storage that reads and writes the records on the simulated `disk`.
    #[must_use]
    pub fn with_disk(disk: &MemoryDisk) -> Self {
        Self(disk.clone())
    }
}

impl Storage for MemoryStorage {
    const BLOCKING: bool = false;

    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        let mut state = self.0.0.lock();
        if state.is_full {
            state.refused_writes += 1;
            return Err(StorageError::new("no space left on the simulated disk"));
        }

        let fault = state.next_write_fault.take();
        if fault == Some(WriteFault::Lost) {
            return Err(StorageError::new("injected disk failure"));
        }

        for op in ops {
            match op {
                WriteOp::Put(key, record) => {
                    state.records.insert(key, record);
                }
                WriteOp::DeleteRange(keys) => {
                    let deleted: Vec<_> = state.records.range(keys).map(|(key, _)| *key).collect();
                    for key in deleted {
                        state.records.remove(&key);
                    }
                }
            }
        }

        if fault.is_some() {
            return Err(StorageError::new("injected disk failure"));
        }

        Ok(())
    }

    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        mut max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        let state = self.0.0.lock();
        let mut records = Vec::new();
        for (key, record) in state.records.range(keys) {
            records.push((*key, record.clone()));
            match max_bytes.checked_sub(record.len()) {
                Some(remaining) => max_bytes = remaining,
                None => break,
            }
        }

        Ok(records)
    }

    fn simulated_latency(&self) -> Duration {
        self.0.0.lock().latency
    }
}
