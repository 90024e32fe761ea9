//! [`Engine`], and its implementation for each storage engine.

use std::path::Path;
use std::sync::Arc;

use fjall::{KeyspaceCreateOptions, PersistMode};
use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree as _, AnyTree, Cache, Guard as _, SeqNo, SequenceNumberCounter};
use redb::{ReadableDatabase as _, TableDefinition};

use crate::BoxError;

pub type Key = [u8; 30];
pub type Record = (Key, [u8; 110]);

/// The size of each engine's cache, which is the default of fjall.
const CACHE_SIZE: u64 = 32 << 20;

pub trait Engine {
    /// Stores `batch`, which is sorted, atomically and durably.
    fn write(&self, batch: &[Record]) -> Result<(), BoxError>;

    /// Reads the records from `start` to before `end`, and returns their size.
    fn scan(&self, start: &[u8], end: &[u8]) -> Result<usize, BoxError>;
}

type Open = fn(&Path) -> Result<Box<dyn Engine>, BoxError>;

/// The name of each engine, and a function that creates or opens it in a directory.
pub const ENGINES: [(&str, Open); 4] = [
    ("redb", open_redb),
    ("fjall, write batches", |path| open_fjall(path, false)),
    ("fjall, ingestion", |path| open_fjall(path, true)),
    ("lsm-tree, ingestion", open_lsm_tree),
];

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("state");

fn open_redb(path: &Path) -> Result<Box<dyn Engine>, BoxError> {
    let mut builder = redb::Database::builder();
    builder.set_cache_size(CACHE_SIZE as usize);
    Ok(Box::new(builder.create(path.join("state.redb"))?))
}

impl Engine for redb::Database {
    fn write(&self, batch: &[Record]) -> Result<(), BoxError> {
        let mut transaction = self.begin_write()?;
        // Otherwise, a start after a crash reads the whole file.
        transaction.set_quick_repair(true);
        let mut table = transaction.open_table(TABLE)?;
        for (key, value) in batch {
            table.insert(&key[..], &value[..])?;
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Result<usize, BoxError> {
        let (table, mut size) = (self.begin_read()?.open_table(TABLE)?, 0);
        for record in table.range(start..end)? {
            let (key, value) = record?;
            size += key.value().len() + value.value().len();
        }
        Ok(size)
    }
}

struct Fjall {
    database: fjall::Database,
    keyspace: fjall::Keyspace,
    /// Whether a batch is written as a table, instead of to the journal and the memtable.
    ingests: bool,
}

fn open_fjall(path: &Path, ingests: bool) -> Result<Box<dyn Engine>, BoxError> {
    let builder = fjall::Database::builder(path);
    let database = builder.cache_size(CACHE_SIZE).open()?;
    Ok(Box::new(Fjall {
        keyspace: database.keyspace("state", KeyspaceCreateOptions::default)?,
        database,
        ingests,
    }))
}

impl Engine for Fjall {
    fn write(&self, batch: &[Record]) -> Result<(), BoxError> {
        if self.ingests {
            let mut ingestion = self.keyspace.start_ingestion()?;
            for (key, value) in batch {
                ingestion.write(&key[..], &value[..])?;
            }
            return Ok(ingestion.finish()?);
        }
        let mut writes = self.database.batch().durability(Some(PersistMode::SyncAll));
        for (key, value) in batch {
            writes.insert(&self.keyspace, &key[..], &value[..]);
        }
        Ok(writes.commit()?)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Result<usize, BoxError> {
        let records = self.keyspace.range(start..end).map(|it| it.into_inner());
        let sizes = records.map(|it| it.map(|(key, value)| key.len() + value.len()));
        Ok(sizes.sum::<Result<_, _>>()?)
    }
}

fn open_lsm_tree(path: &Path) -> Result<Box<dyn Engine>, BoxError> {
    let next = SequenceNumberCounter::default();
    let config = lsm_tree::Config::new(path, next.clone(), SequenceNumberCounter::default());
    let cache = Arc::new(Cache::with_capacity_bytes(CACHE_SIZE));
    let tree = config.use_cache(cache).open()?;
    next.set(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
    Ok(Box::new(tree))
}

impl Engine for AnyTree {
    fn write(&self, batch: &[Record]) -> Result<(), BoxError> {
        let mut ingestion = self.ingestion()?;
        for (key, value) in batch {
            ingestion.write(&key[..], &value[..])?;
        }
        ingestion.finish()?;
        // Each call does at most one compaction. No reader needs an older version.
        loop {
            let version = self.current_version().id();
            self.compact(Arc::new(Leveled::default()), SeqNo::MAX)?;
            if self.current_version().id() == version {
                return Ok(());
            }
        }
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Result<usize, BoxError> {
        let records = self.range(start..end, SeqNo::MAX, None);
        let sizes = records.map(|it| it.into_inner().map(|(key, value)| key.len() + value.len()));
        Ok(sizes.sum::<Result<_, _>>()?)
    }
}
