//! [`FaultyStore`]: an entity store in memory that does whatever its contract allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_protocols::journal::StorageError;
use greenroom_sim::Coverage;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::store::records::{Destination, Position, Queued, ShardKey, decode};
use crate::store::task_records::TaskKey;
use crate::store::{EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture};

/// The number of shards. Each half of them is a partition.
pub(crate) const SHARDS: u32 = 4;

/// Small, so that commits fill a write and a snapshot has several parts.
const MAX_WRITE_SIZE: usize = 4_096;

/// What goes wrong, besides delays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Faults {
    None,
    /// Calls fail before or after their effect, and pages are short.
    Errors,
    /// Another process also claims shards. The node then loses their unwritten commits, and loads
    /// them from the store as it does after a restart.
    ErrorsAndFencing,
    /// Each write fails without effect, and nothing else does.
    WriteOutage,
}

/// The records of one shard.
#[derive(Debug, Default)]
pub(crate) struct StoredShard {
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
            assert_eq!(
                self.records.insert(key, value),
                None,
                "an inserted key must be new"
            );
        }
        if !write.appended.is_empty() {
            self.records
                .entry(Vec::new())
                .or_default()
                .extend(&write.appended);
        }

        self.sequence = write.sequence;
        self.writes.push(write.clone());
    }

    fn undelivered(&self) -> usize {
        let queue = ShardKey::queue_from(Position::first_at(0));
        let entries = self
            .records
            .range(queue)
            .map(|(_, value)| decode::<Queued>(value));
        let messages = entries.filter(|entry| match entry {
            Ok(Queued::Message { to, .. }) => to.destination != Destination::Cleanup,
            _ => false,
        });

        messages.count() + self.records.range(ShardKey::parked()).count()
    }
}

/// Returns the size of a call with `writes`, as [`EntityStore::max_write_size`] defines it.
pub(crate) fn size_of_call(writes: &[Arc<ShardWrite>]) -> usize {
    let mut size = 0;
    for write in writes {
        for (key, value) in &write.changes {
            size += 16 + key.len() + value.as_ref().map_or(0, Vec::len);
        }
        for (key, value) in &write.inserts {
            size += 16 + key.len() + value.len();
        }
        size += 16 + write.appended.len();
        for keys in &write.deleted_ranges {
            size += 16 + keys.start.len() + keys.end.len();
        }
    }
    size
}

/// A store for one entity type.
#[derive(Debug)]
pub(crate) struct FaultyStore {
    contents: Mutex<Contents>,
    can_pipeline: bool,
}

#[derive(Debug)]
struct Contents {
    rng: SeededRng,
    faults: Faults,
    owners: BTreeMap<u32, Owner>,
    shards: BTreeMap<u32, StoredShard>,
    /// The keys that any applied write has inserted.
    written_keys: BTreeSet<Vec<u8>>,
    coverage: Coverage,
}

impl Contents {
    /// Returns whether the fault `name` happens now, and counts it.
    fn happens(&mut self, name: &'static str, probability: f64) -> bool {
        let is_random = matches!(self.faults, Faults::Errors | Faults::ErrorsAndFencing);
        let happens = is_random && self.rng.random_bool(probability);
        self.coverage.add(name, u64::from(happens));
        happens
    }

    /// Returns the time that a request or a response takes. A long one lets other calls overtake.
    fn delay(&mut self) -> Duration {
        let limit = if self.rng.random_bool(0.1) { 60 } else { 4 };
        Duration::from_millis(self.rng.random_below(limit))
    }

    fn claim(&mut self, shard: u32, owner: Owner) -> u64 {
        self.owners.insert(shard, owner);
        self.shards.entry(shard).or_default().sequence
    }

    fn write(&mut self, write: &ShardWrite) -> Result<(), Rejection> {
        // To fence a repeat leaves the owner without the answer to a write that has taken effect.
        let stored = self.shards[&write.shard].sequence;
        let is_repeat = stored >= write.sequence;
        let probability = if is_repeat { 0.3 } else { 0.02 };
        if self.faults == Faults::ErrorsAndFencing && self.happens("fenced write", probability) {
            self.owners.remove(&write.shard);
        }

        if self.owners.get(&write.shard) != Some(&write.owner) {
            return Err(Rejection::Fenced(write.owner.epoch));
        }

        let is_early = write.sequence > stored + 1;
        self.coverage.add("overtaking write", u64::from(is_early));
        if is_early {
            return Err(Rejection::Gap(stored));
        }

        self.coverage.add("repeated write", u64::from(is_repeat));
        self.written_keys
            .extend(write.inserts.iter().map(|(key, _)| key.clone()));
        self.shards.entry(write.shard).or_default().apply(write);
        Ok(())
    }

    /// Returns a page that has at least `min_len` records, unless it is complete.
    fn read(&mut self, scan: &Scan, min_len: usize) -> Page {
        let is_short = self.happens("short page", 0.3);
        let limit = if is_short {
            scan.limit.min(min_len + self.rng.random_below(3) as usize)
        } else {
            scan.limit
        };

        let shard = self.shards.entry(scan.shard).or_default();
        let records = shard.records.range(scan.keys.start.clone()..);
        let records = records.take_while(|(key, _)| **key < scan.keys.end);
        let mut records = records.map(|(key, value)| (key.clone(), value.clone()));

        Page {
            sequence: shard.sequence,
            records: records.by_ref().take(limit).collect(),
            has_more: records.next().is_some(),
        }
    }
}

impl FaultyStore {
    pub(crate) fn new(seed: u64) -> Self {
        let contents = Mutex::new(Contents {
            rng: SeededRng::new(seed),
            faults: Faults::None,
            owners: BTreeMap::new(),
            shards: BTreeMap::new(),
            written_keys: BTreeSet::new(),
            coverage: Coverage::default(),
        });

        Self {
            contents,
            can_pipeline: seed % 2 == 1,
        }
    }

    pub(super) fn set_faults(&self, faults: Faults) {
        self.contents.lock().faults = faults;
    }

    /// Rejects the further writes of all current owners.
    pub(super) fn fence(&self) {
        self.contents.lock().owners.clear();
    }

    /// Returns whether `key` has been inserted, even if it was deleted since.
    pub(super) fn has_written(&self, key: &[u8]) -> bool {
        self.contents.lock().written_keys.contains(key)
    }

    /// Returns the number of stored messages, timers and records of parked ones.
    pub(super) fn undelivered(&self) -> usize {
        let contents = self.contents.lock();
        contents.shards.values().map(StoredShard::undelivered).sum()
    }

    /// Returns the number of stored tasks and records of failing ones.
    pub(super) fn task_records(&self) -> usize {
        let contents = self.contents.lock();
        let ranges = [TaskKey::all(), TaskKey::failing()];

        let shards = contents.shards.values();
        let keys = shards.flat_map(|shard| shard.records.keys());
        keys.filter(|key| ranges.iter().any(|range| range.contains(*key)))
            .count()
    }

    /// Returns how often each fault has happened.
    pub(super) fn coverage(&self) -> Coverage {
        self.contents.lock().coverage.clone()
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        answer: impl FnOnce(&mut Contents) -> Vec<T> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            self.transmit("lost request").await?;
            let results = answer(&mut self.contents.lock());
            self.transmit("lost response").await?;
            Ok(results)
        })
    }

    async fn transmit(&self, fault: &'static str) -> Result<(), StorageError> {
        let delay = self.contents.lock().delay();
        sleep(delay).await;

        let is_lost = self.contents.lock().happens(fault, 0.03);
        if is_lost {
            return Err(StorageError::new(fault));
        }
        Ok(())
    }
}

impl EntityStore for FaultyStore {
    fn max_write_size(&self) -> usize {
        MAX_WRITE_SIZE
    }

    fn can_pipeline(&self) -> bool {
        self.can_pipeline
    }

    fn partition_of(&self, shard: u32) -> usize {
        usize::from(shard >= SHARDS / 2)
    }

    fn claim<'a>(
        &'a self,
        _: &'a str,
        _: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        self.call(move |contents| {
            let claims = claims.iter().copied();
            let results = claims.map(|(shard, owner)| Ok(contents.claim(shard, owner)));
            results.collect()
        })
    }

    fn write<'a>(
        &'a self,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let size = size_of_call(writes);
        assert!(size <= MAX_WRITE_SIZE, "a call has {size} bytes");

        if self.contents.lock().faults == Faults::WriteOutage {
            return Box::pin(async { Err(StorageError::new("outage")) });
        }

        self.call(move |contents| writes.iter().map(|write| contents.write(write)).collect())
    }

    fn read<'a>(&'a self, _: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        self.call(move |contents| {
            let scans = scans.iter().enumerate();
            let pages = scans.map(|(index, scan)| contents.read(scan, usize::from(index == 0)));
            pages.collect()
        })
    }
}
