//! [`RedbStorage`]: a file.

use std::ops::RangeInclusive;
use std::path::Path;

use redb::{Database, ReadOnlyDatabase, ReadableDatabase, TableDefinition, WriteTransaction};

use super::record::check_format;
use super::storage::{Change, Place, Storage, StorageError};

/// By journal, shelf and index.
const RECORDS: TableDefinition<'_, (u64, u8, u64), &[u8]> = TableDefinition::new("records");

type Key = (u64, u8, u64);

/// Records in one file, by the embedded database [redb](https://www.redb.org). The node that has
/// the file is the only one that can read it.
#[derive(Debug)]
pub struct RedbStorage(Database);

impl RedbStorage {
    /// Opens the file, or makes it. All that is in it is checked, which takes about a second for
    /// each gigabyte.
    ///
    /// # Errors
    ///
    /// [`StorageError`]: it can't be opened, another process has it open, it is damaged, or
    /// it has an older format.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        // Opening for writing changes the file, so the format is checked first. If the file needs
        // crash recovery, it cannot be read this way, and `Journals::open` refuses it instead.
        if let Ok(database) = ReadOnlyDatabase::open(&path)
            && let Ok(records) = read(&database, &Place::ALL, 0)
        {
            check_format(&records)?;
        }
        Self::with(Database::create(path).map_err(failed)?)
    }

    /// Uses a database that was opened with settings of its own.
    ///
    /// # Errors
    ///
    /// [`StorageError`], if it is damaged.
    pub fn with(mut database: Database) -> Result<Self, StorageError> {
        if !database.check_integrity().map_err(failed)? {
            return Err(StorageError("the file is damaged".to_owned()));
        }
        let begun = begin(&database)?;
        begun.open_table(RECORDS).map_err(failed)?;
        begun.commit().map_err(failed)?;
        Ok(Self(database))
    }
}

/// Begins a write that is committed in two steps, each with a sync. With one step the database
/// can't tell a write that was torn from one that was damaged later: it would go back to the one
/// before, and what was acknowledged would be gone without a word.
fn begin(database: &Database) -> Result<WriteTransaction, StorageError> {
    let mut begun = database.begin_write().map_err(failed)?;
    begun.set_two_phase_commit(true);
    Ok(begun)
}

fn failed(error: impl Into<redb::Error>) -> StorageError {
    StorageError::of(&error.into())
}

const fn key(place: &Place) -> Key {
    (place.journal, place.shelf, place.index)
}

impl Storage for RedbStorage {
    const BLOCKS: bool = true;

    fn write(&mut self, changes: Vec<Change>) -> Result<(), StorageError> {
        let begun = begin(&self.0)?;
        let mut records = begun.open_table(RECORDS).map_err(failed)?;
        for change in changes {
            match change {
                Change::Put(place, record) => {
                    records.insert(key(&place), &record[..]).map_err(failed)?;
                }
                Change::Remove(places) => {
                    let keys = key(places.start())..=key(places.end());
                    records.retain_in(keys, |_, _| false).map_err(failed)?;
                }
            }
        }
        drop(records);
        begun.commit().map_err(failed)
    }

    fn read(
        &mut self,
        places: RangeInclusive<Place>,
        bytes: usize,
    ) -> Result<Vec<(Place, Vec<u8>)>, StorageError> {
        read(&self.0, &places, bytes)
    }
}

fn read(
    database: &impl ReadableDatabase,
    places: &RangeInclusive<Place>,
    mut bytes: usize,
) -> Result<Vec<(Place, Vec<u8>)>, StorageError> {
    let begun = database.begin_read().map_err(failed)?;
    let table = begun.open_table(RECORDS).map_err(failed)?;
    let keys = key(places.start())..=key(places.end());
    let mut records = Vec::new();
    for record in table.range(keys).map_err(failed)? {
        let (found, record) = record.map_err(failed)?;
        let (journal, shelf, index) = found.value();
        let place = Place {
            journal,
            shelf,
            index,
        };
        records.push((place, record.value().to_vec()));
        match bytes.checked_sub(record.value().len()) {
            Some(left) => bytes = left,
            None => break,
        }
    }
    Ok(records)
}
