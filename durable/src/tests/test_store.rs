//! [`TestStore`]: the entity store of the tests, whose [`Hooks`] delay, fail or record its calls.
//!
//! The package `tests` includes this file too, which shows that the public API suffices for a
//! store.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::ready;
use std::sync::Arc;

use greenroom_durable::store::{
    EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture,
};
use greenroom_protocols::journal::StorageError;
use parking_lot::Mutex;

/// A call to a store.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StoreCall<'a> {
    Claim(&'a [(u32, Owner)]),
    Write(&'a [Arc<ShardWrite>]),
    Read(&'a [Scan]),
}

/// What a [`TestStore`] does besides storing.
pub(crate) trait Hooks: Debug + Send + Sync + 'static {
    const MAX_WRITE_SIZE: Option<usize> = None;
    const MAX_CONCURRENT_WRITES: Option<usize> = None;

    fn can_pipeline(&self) -> bool {
        false
    }

    fn partition_of(&self, _shard: u32) -> usize {
        0
    }

    /// Runs before `call`. After an error, the call has no effect.
    fn before(
        &self,
        _call: StoreCall<'_>,
    ) -> impl Future<Output = Result<(), StorageError>> + Send {
        ready(Ok(()))
    }

    /// Runs when `call` has taken effect. `pages` is the answer to a read, and otherwise empty.
    fn after(
        &self,
        _call: StoreCall<'_>,
        _pages: &mut [Page],
    ) -> impl Future<Output = Result<(), StorageError>> + Send {
        ready(Ok(()))
    }
}

/// Runs `hooks` around each call to another store.
#[derive(Debug)]
pub(crate) struct TestStore<H> {
    store: Arc<dyn EntityStore>,
    pub(crate) hooks: H,
}

impl<H: Hooks> TestStore<H> {
    pub(crate) fn new(store: Arc<dyn EntityStore>, hooks: H) -> Self {
        Self { store, hooks }
    }

    pub(crate) fn in_memory(hooks: H) -> Self {
        Self::new(Arc::new(MemoryStore::default()), hooks)
    }
}

impl<H: Hooks> EntityStore for TestStore<H> {
    fn max_write_size(&self) -> usize {
        H::MAX_WRITE_SIZE.unwrap_or_else(|| self.store.max_write_size())
    }

    fn max_concurrent_writes(&self) -> usize {
        H::MAX_CONCURRENT_WRITES.unwrap_or_else(|| self.store.max_concurrent_writes())
    }

    fn can_pipeline(&self) -> bool {
        self.hooks.can_pipeline()
    }

    fn partition_of(&self, shard: u32) -> usize {
        self.hooks.partition_of(shard)
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        Box::pin(async move {
            self.hooks.before(StoreCall::Claim(claims)).await?;
            let results = self.store.claim(entity_type, shard_count, claims).await?;
            self.hooks.after(StoreCall::Claim(claims), &mut []).await?;
            Ok(results)
        })
    }

    fn write<'a>(
        &'a self,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        Box::pin(async move {
            self.hooks.before(StoreCall::Write(writes)).await?;
            let results = self.store.write(writes).await?;
            self.hooks.after(StoreCall::Write(writes), &mut []).await?;
            Ok(results)
        })
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        Box::pin(async move {
            self.hooks.before(StoreCall::Read(scans)).await?;
            let mut pages = self.store.read(entity_type, scans).await?;
            self.hooks.after(StoreCall::Read(scans), &mut pages).await?;
            Ok(pages)
        })
    }
}

/// An entity store in memory, which answers at once.
#[derive(Debug, Default)]
pub(crate) struct MemoryStore {
    pub(crate) types: Mutex<BTreeMap<String, StoredType>>,
}

/// The shards of one entity type.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredType {
    shard_count: Option<u32>,
    pub(crate) shards: BTreeMap<u32, StoredShard>,
}

/// The owner and the records of one shard.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredShard {
    pub(crate) owner: Option<Owner>,
    pub(crate) sequence: u64,
    pub(crate) records: BTreeMap<Vec<u8>, Vec<u8>>,
    writes: Vec<ShardWrite>,
}

impl StoredShard {
    /// Applies `write`, which must be the next one or an exact repeat of an earlier one.
    pub(crate) fn apply(&mut self, write: &ShardWrite) {
        if let Some(earlier) = self.writes.get(write.sequence as usize - 1) {
            assert_eq!(write, earlier, "a repeated write must not change");
            return;
        }
        assert_eq!(write.sequence, self.sequence + 1, "writes must have no gap");

        for keys in &write.deleted_ranges {
            self.records.retain(|key, _| !keys.contains(key));
        }
        for (key, value) in write.changes.clone() {
            match value {
                Some(value) => self.records.insert(key, value),
                None => self.records.remove(&key),
            };
        }
        for (key, value) in write.inserts.clone() {
            let replaced = self.records.insert(key, value);
            assert_eq!(replaced, None, "an inserted key must be new");
        }
        if !write.appended.is_empty() {
            let tail = self.records.entry(Vec::new()).or_default();
            tail.extend(&write.appended);
        }

        self.sequence = write.sequence;
        self.writes.push(write.clone());
    }

    fn claim(&mut self, owner: Owner) -> Result<u64, Rejection> {
        if let Some(other) = self.owner.filter(|current| current.epoch > owner.epoch) {
            return Err(Rejection::Fenced(other.epoch));
        }

        self.owner = Some(owner);
        Ok(self.sequence)
    }

    fn write(&mut self, write: &ShardWrite) -> Result<(), Rejection> {
        if self.owner != Some(write.owner) {
            return Err(Rejection::Fenced(self.owner.unwrap_or_default().epoch));
        }
        if write.sequence > self.sequence + 1 {
            return Err(Rejection::Gap(self.sequence));
        }

        if write.sequence > self.sequence {
            self.apply(write);
        }
        Ok(())
    }

    fn read(&self, scan: &Scan) -> Page {
        let mut records = (self.records.range(scan.keys.start.clone()..))
            .take_while(|(key, _)| **key < scan.keys.end)
            .map(|(key, value)| (key.clone(), value.clone()));

        Page {
            sequence: self.sequence,
            records: records.by_ref().take(scan.limit).collect(),
            has_more: records.next().is_some(),
        }
    }
}

impl MemoryStore {
    /// Returns the bytes of all values that have ever been written.
    #[allow(
        dead_code,
        reason = "only one of the crates that include this file uses it"
    )]
    pub(crate) fn written_bytes(&self) -> usize {
        let types = self.types.lock();
        let shards = types.values().flat_map(|stored| stored.shards.values());
        let size = |write: &ShardWrite| {
            let changed = write.changes.values().flatten();
            let inserted = write.inserts.iter().map(|(_, value)| value);
            changed.chain(inserted).map(Vec::len).sum::<usize>() + write.appended.len()
        };
        shards.flat_map(|shard| &shard.writes).map(size).sum()
    }

    /// Returns the records of all shards. Each key starts with the name of its entity type.
    pub(crate) fn records(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut records = BTreeMap::new();
        for (name, entity_type) in &*self.types.lock() {
            for (key, value) in entity_type.shards.values().flat_map(|shard| &shard.records) {
                records.insert([name.as_bytes(), key].concat(), value.clone());
            }
        }

        records
    }

    /// Calls `action` with a shard, which is empty if it has never been written.
    pub(crate) fn with_shard<T>(
        &self,
        entity_type: &str,
        shard: u32,
        action: impl FnOnce(&mut StoredShard) -> T,
    ) -> T {
        let mut types = self.types.lock();
        let stored = types.entry(entity_type.to_owned()).or_default();
        action(stored.shards.entry(shard).or_default())
    }
}

impl EntityStore for MemoryStore {
    fn max_write_size(&self) -> usize {
        1 << 20
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        let mut types = self.types.lock();
        let stored = types.entry(entity_type.to_owned()).or_default();

        let results = claims.iter().map(|&(shard, owner)| {
            let count = *stored.shard_count.get_or_insert(shard_count);
            if count != shard_count {
                return Err(Rejection::ShardCount(count));
            }
            stored.shards.entry(shard).or_default().claim(owner)
        });
        Box::pin(ready(Ok(results.collect())))
    }

    fn write<'a>(
        &'a self,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let results = writes.iter().map(|write| {
            self.with_shard(&write.entity_type, write.shard, |shard| shard.write(write))
        });
        Box::pin(ready(Ok(results.collect())))
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        let pages = (scans.iter())
            .map(|scan| self.with_shard(entity_type, scan.shard, |shard| shard.read(scan)));
        Box::pin(ready(Ok(pages.collect())))
    }
}
