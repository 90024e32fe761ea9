//! [`MemoryStorage`]: for tests, and for what need not outlive the process.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;

use super::storage::{RecordKey, Storage, StorageError, WriteOp};

/// A disk in memory. It outlives the storage that is on it, as a disk outlives a process, and tests
/// can let it fail.
///
/// ```
/// use greenroom_protocols::journal::{MemoryDisk, MemoryStorage};
///
/// let disk = MemoryDisk::default();
/// let storage = MemoryStorage::with_disk(&disk);
/// drop(storage); // The process has died.
/// let again = MemoryStorage::with_disk(&disk);
/// ```
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    records: BTreeMap<RecordKey, Vec<u8>>,
    /// Whether the next write fails, and is there all the same.
    next_write_fault: Option<bool>,
}

impl MemoryDisk {
    /// Lets the next write fail. What was to be written is there all the same, or is not.
    pub fn fail_next_write(&self, is_applied: bool) {
        self.0.lock().next_write_fault = Some(is_applied);
    }

    /// Forgets everything, as a disk that was replaced.
    pub fn wipe(&self) {
        self.0.lock().records.clear();
    }

    /// Replaces all records with those of `source`, to take or to restore a backup.
    ///
    /// ```
    /// # use greenroom_protocols::journal::MemoryDisk;
    /// let (disk, backup) = (MemoryDisk::default(), MemoryDisk::default());
    /// backup.copy_from(&disk);
    /// ```
    pub fn copy_from(&self, source: &Self) {
        let records = source.0.lock().records.clone();
        self.0.lock().records = records;
    }

    /// Changes a bit of a record, whichever comes first from this place on; false if there is none.
    #[must_use = "a record that is not there is not damaged"]
    pub fn flip_bit(&self, from: RecordKey) -> bool {
        let mut state = self.0.lock();
        let record = state.records.range_mut(from..).next();
        let first_byte = record.and_then(|(_, record)| record.first_mut());
        first_byte.map(|byte| *byte ^= 1).is_some()
    }

    /// Puts the record of one place to another one, as a disk that writes to the wrong place; false
    /// if there is none.
    #[must_use = "a record that is not there is not misplaced"]
    pub fn misdirect(&self, from: RecordKey, to: RecordKey) -> bool {
        let mut state = self.0.lock();
        let record = state.records.remove(&from);
        let record = record.map(|record| state.records.insert(to, record));
        record.is_some()
    }
}

/// Records in memory, on a [`Disk`].
#[derive(Debug, Default)]
pub struct MemoryStorage(MemoryDisk);

impl MemoryStorage {
    /// What is on this disk.
    #[must_use]
    pub fn with_disk(disk: &MemoryDisk) -> Self {
        Self(disk.clone())
    }
}

impl Storage for MemoryStorage {
    const BLOCKING: bool = false;

    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        let mut state = self.0.0.lock();
        let fault = state.next_write_fault.take();
        if fault == Some(false) {
            return Err(StorageError("the disk fails".to_owned()));
        }
        for op in ops {
            match op {
                WriteOp::Put(key, record) => {
                    state.records.insert(key, record);
                }
                WriteOp::DeleteRange(keys) => {
                    let deleted = state.records.range(keys);
                    let deleted: Vec<_> = deleted.map(|(key, _)| *key).collect();
                    deleted
                        .iter()
                        .for_each(|key| drop(state.records.remove(key)));
                }
            }
        }
        fault.map_or(Ok(()), |_| Err(StorageError("the disk fails".to_owned())))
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
}
