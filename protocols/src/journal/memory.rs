//! [`MemoryStorage`]: for tests, and for what need not outlive the process.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;

use super::storage::{Change, Place, Storage, StorageError};

/// A disk in memory. It outlives the storage that is on it, as a disk outlives a process, and tests
/// can let it fail.
///
/// ```
/// use greenroom_protocols::journal::{Disk, MemoryStorage};
///
/// let disk = Disk::default();
/// let storage = MemoryStorage::on(&disk);
/// drop(storage); // The process has died.
/// let again = MemoryStorage::on(&disk);
/// ```
#[derive(Debug, Clone, Default)]
pub struct Disk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    records: BTreeMap<Place, Vec<u8>>,
    /// Whether the next write fails, and is there all the same.
    fails: Option<bool>,
}

impl Disk {
    /// Lets the next write fail. What was to be written is there all the same, or is not.
    pub fn fail(&self, is_there: bool) {
        self.0.lock().fails = Some(is_there);
    }

    /// Forgets everything, as a disk that was replaced.
    pub fn wipe(&self) {
        self.0.lock().records.clear();
    }

    /// Replaces all records with those of `source`, to take or to restore a backup.
    ///
    /// ```
    /// # use greenroom_protocols::journal::Disk;
    /// let (disk, backup) = (Disk::default(), Disk::default());
    /// backup.copy_from(&disk);
    /// ```
    pub fn copy_from(&self, source: &Self) {
        let records = source.0.lock().records.clone();
        self.0.lock().records = records;
    }

    /// Changes a bit of a record, whichever comes first from this place on; false if there is none.
    #[must_use = "a record that is not there is not damaged"]
    pub fn rot(&self, from: Place) -> bool {
        let mut state = self.0.lock();
        let record = state.records.range_mut(from..).next();
        let bit = record.and_then(|(_, record)| record.first_mut());
        bit.map(|byte| *byte ^= 1).is_some()
    }

    /// Puts the record of one place to another one, as a disk that writes to the wrong place; false
    /// if there is none.
    #[must_use = "a record that is not there is not misplaced"]
    pub fn misplace(&self, from: Place, to: Place) -> bool {
        let mut state = self.0.lock();
        let record = state.records.remove(&from);
        let record = record.map(|record| state.records.insert(to, record));
        record.is_some()
    }
}

/// Records in memory, on a [`Disk`].
#[derive(Debug, Default)]
pub struct MemoryStorage(Disk);

impl MemoryStorage {
    /// What is on this disk.
    #[must_use]
    pub fn on(disk: &Disk) -> Self {
        Self(disk.clone())
    }
}

impl Storage for MemoryStorage {
    const BLOCKS: bool = false;

    fn write(&mut self, changes: Vec<Change>) -> Result<(), StorageError> {
        let mut state = self.0.0.lock();
        let fails = state.fails.take();
        if fails == Some(false) {
            return Err(StorageError("the disk fails".to_owned()));
        }
        for change in changes {
            match change {
                Change::Put(place, record) => {
                    state.records.insert(place, record);
                }
                Change::Remove(places) => {
                    let gone = state.records.range(places);
                    let gone: Vec<_> = gone.map(|(place, _)| *place).collect();
                    gone.iter()
                        .for_each(|place| drop(state.records.remove(place)));
                }
            }
        }
        fails.map_or(Ok(()), |_| Err(StorageError("the disk fails".to_owned())))
    }

    fn read(
        &mut self,
        places: RangeInclusive<Place>,
        mut bytes: usize,
    ) -> Result<Vec<(Place, Vec<u8>)>, StorageError> {
        let state = self.0.0.lock();
        let mut records = Vec::new();
        for (place, record) in state.records.range(places) {
            records.push((*place, record.clone()));
            match bytes.checked_sub(record.len()) {
                Some(left) => bytes = left,
                None => break,
            }
        }
        Ok(records)
    }
}
