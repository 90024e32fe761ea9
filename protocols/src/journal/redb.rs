//! [`RedbStorage`]: journal storage in a local file.

use std::ops::RangeInclusive;
use std::path::Path;

use redb::{Database, ReadOnlyDatabase, ReadableDatabase, TableDefinition, WriteTransaction};

use super::record_format::check_format;
use super::storage::{RecordKey, Storage, StorageError, WriteOp};

/// All records, keyed by journal, keyspace and index.
const RECORDS: TableDefinition<'_, (u64, u8, u64), &[u8]> = TableDefinition::new("records");

type TableKey = (u64, u8, u64);

/// A [`Storage`] in one file of the embedded database [redb](https://www.redb.org). Only the
/// process that has the file open can read it.
#[derive(Debug)]
pub struct RedbStorage(Database);

impl RedbStorage {
    /// Opens or creates the file at `path`, and checks the integrity of all its data. The check
    /// takes about 1 s per gigabyte.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError`] if the file cannot be opened, is open in another process, is
    /// corrupt, or has an older format.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        // Opening for writing changes the file, so the format is checked first. If the file needs
        // crash recovery, it cannot be read this way, and `JournalStore::open` refuses it instead.
        if let Ok(database) = ReadOnlyDatabase::open(&path)
            && let Ok(records) = read(&database, &RecordKey::ALL, 0)
        {
            check_format(&records)?;
        }
        Self::from_database(Database::create(path).map_err(storage_error)?)
    }

    /// Uses a `database` that was opened with custom settings, after checking its integrity.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError`] if the database is corrupt.
    pub fn from_database(mut database: Database) -> Result<Self, StorageError> {
        if !database.check_integrity().map_err(storage_error)? {
            return Err(StorageError::new(
                "the redb file failed its integrity check".to_owned(),
            ));
        }
        let transaction = begin_write(&database)?;
        transaction.open_table(RECORDS).map_err(storage_error)?;
        transaction.commit().map_err(storage_error)?;
        Ok(Self(database))
    }
}

/// Starts a write transaction that commits in two phases, with one fsync each. With a single phase,
/// redb cannot distinguish a torn write from later corruption. It would roll back to the previous
/// commit and silently lose acknowledged writes.
fn begin_write(database: &Database) -> Result<WriteTransaction, StorageError> {
    let mut transaction = database.begin_write().map_err(storage_error)?;
    transaction.set_two_phase_commit(true);
    Ok(transaction)
}

fn storage_error(error: impl Into<redb::Error>) -> StorageError {
    StorageError::from_error(error.into())
}

const fn table_key(key: &RecordKey) -> TableKey {
    (key.journal, key.keyspace, key.index)
}

impl Storage for RedbStorage {
    const BLOCKING: bool = true;

    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        let transaction = begin_write(&self.0)?;
        let mut records = transaction.open_table(RECORDS).map_err(storage_error)?;
        for op in ops {
            match op {
                WriteOp::Put(key, record) => {
                    records
                        .insert(table_key(&key), &record[..])
                        .map_err(storage_error)?;
                }
                WriteOp::DeleteRange(key_range) => {
                    let keys = table_key(key_range.start())..=table_key(key_range.end());
                    records
                        .retain_in(keys, |_, _| false)
                        .map_err(storage_error)?;
                }
            }
        }
        drop(records);
        transaction.commit().map_err(storage_error)
    }

    fn read(
        &mut self,
        key_range: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        read(&self.0, &key_range, max_bytes)
    }
}

fn read(
    database: &impl ReadableDatabase,
    key_range: &RangeInclusive<RecordKey>,
    mut max_bytes: usize,
) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
    let transaction = database.begin_read().map_err(storage_error)?;
    let table = transaction.open_table(RECORDS).map_err(storage_error)?;
    let keys = table_key(key_range.start())..=table_key(key_range.end());
    let mut records = Vec::new();
    for record in table.range(keys).map_err(storage_error)? {
        let (stored_key, record) = record.map_err(storage_error)?;
        let (journal, keyspace, index) = stored_key.value();
        let key = RecordKey {
            journal,
            keyspace,
            index,
        };
        records.push((key, record.value().to_vec()));
        match max_bytes.checked_sub(record.value().len()) {
            Some(remaining) => max_bytes = remaining,
            None => break,
        }
    }
    Ok(records)
}
