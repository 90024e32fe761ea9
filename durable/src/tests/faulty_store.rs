//! [`FaultyStore`]: an entity store in memory that does whatever its contract allows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_protocols::journal::StorageError;
use greenroom_sim::Coverage;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::test_store::{Hooks, MemoryStore, StoreCall, StoredShard, TestStore};
use crate::store::records::{Destination, Position, Queued, ShardKey, decode};
use crate::store::task_records::TaskKey;
use crate::store::{Page, ShardWrite};

/// The number of shards. Each half of them is a partition.
pub(crate) const SHARDS: u32 = 4;

/// Small, so that commits fill a write and a snapshot has several parts.
const MAX_WRITE_SIZE: usize = 4_096;

/// The token of the process that fences the one under test.
const OTHER_PROCESS: u64 = u64::MAX;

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

/// Returns the number of messages, timers and records of parked ones in `shard`.
fn undelivered(shard: &StoredShard) -> usize {
    let queue = ShardKey::queue_from(Position::FIRST);
    let entries = shard
        .records
        .range(queue)
        .map(|(_, value)| decode::<Queued>(value));
    let messages = entries.filter(|entry| match entry {
        Ok(Queued::Message { to, .. }) => to.destination != Destination::Cleanup,
        _ => false,
    });

    messages.count() + shard.records.range(ShardKey::parked()).count()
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

/// A store in memory with random faults.
pub(crate) type FaultyStore = TestStore<RandomFaults>;

#[derive(Debug)]
pub(crate) struct RandomFaults {
    memory: Arc<MemoryStore>,
    dice: Mutex<Dice>,
    can_pipeline: bool,
}

/// What decides the faults, and what they have led to.
#[derive(Debug)]
struct Dice {
    rng: SeededRng,
    faults: Faults,
    /// The keys that any applied write has inserted.
    written_keys: BTreeSet<Vec<u8>>,
    coverage: Coverage,
}

impl Dice {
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

    /// Sometimes fences `write`, and checks and counts what `shard` will then do with it.
    fn precede_write(&mut self, shard: &mut StoredShard, write: &ShardWrite) {
        // To fence a repeat leaves the owner without the answer to a write that has taken effect.
        let is_repeat = shard.sequence >= write.sequence;
        let probability = if is_repeat { 0.3 } else { 0.02 };
        if self.faults == Faults::ErrorsAndFencing && self.happens("fenced write", probability) {
            fence(shard);
        }
        if shard.owner != Some(write.owner) {
            return;
        }

        let is_early = write.sequence > shard.sequence + 1;
        self.coverage.add("overtaking write", u64::from(is_early));
        if is_early {
            return;
        }

        self.coverage.add("repeated write", u64::from(is_repeat));
        self.written_keys
            .extend(write.inserts.iter().map(|(key, _)| key.clone()));

        // The store ignores a repeat, whereas this also checks that it has not changed.
        shard.apply(write);
    }

    /// Sometimes shortens `page`, to no fewer than `min_len` records.
    fn shorten(&mut self, page: &mut Page, min_len: usize) {
        if self.happens("short page", 0.3) {
            let len = min_len + self.rng.random_below(3) as usize;
            page.has_more |= page.records.len() > len;
            page.records.truncate(len);
        }
    }
}

/// Claims `shard` as another process with the same epoch would.
fn fence(shard: &mut StoredShard) {
    if let Some(owner) = &mut shard.owner {
        owner.token = OTHER_PROCESS;
    }
}

impl FaultyStore {
    pub(crate) fn with_seed(seed: u64) -> Self {
        let memory = Arc::new(MemoryStore::default());
        let dice = Dice {
            rng: SeededRng::new(seed),
            faults: Faults::None,
            written_keys: BTreeSet::new(),
            coverage: Coverage::default(),
        };

        let hooks = RandomFaults {
            memory: Arc::clone(&memory),
            dice: Mutex::new(dice),
            can_pipeline: seed % 2 == 1,
        };
        Self::new(memory, hooks)
    }

    pub(super) fn set_faults(&self, faults: Faults) {
        self.hooks.dice.lock().faults = faults;
    }

    /// Rejects the further writes of all current owners.
    pub(super) fn fence(&self) {
        self.map_shards(fence);
    }

    /// Returns whether `key` has been inserted, even if it was deleted since.
    pub(super) fn has_written(&self, key: &[u8]) -> bool {
        self.hooks.dice.lock().written_keys.contains(key)
    }

    /// Returns the number of stored messages, timers and records of parked ones.
    pub(super) fn undelivered(&self) -> usize {
        self.map_shards(|shard| undelivered(shard)).iter().sum()
    }

    /// Returns the number of stored tasks and records of failing ones.
    pub(super) fn task_records(&self) -> usize {
        let ranges = [TaskKey::all(), TaskKey::failing()];
        let is_task = |key: &&Vec<u8>| ranges.iter().any(|range| range.contains(*key));

        let counts = self.map_shards(|shard| shard.records.keys().filter(is_task).count());
        counts.iter().sum()
    }

    /// Returns how often each fault has happened.
    pub(super) fn coverage(&self) -> Coverage {
        self.hooks.dice.lock().coverage.clone()
    }

    fn map_shards<T>(&self, action: impl Fn(&mut StoredShard) -> T) -> Vec<T> {
        let mut types = self.hooks.memory.types.lock();
        let shards = types
            .values_mut()
            .flat_map(|stored| stored.shards.values_mut());
        shards.map(action).collect()
    }
}

impl RandomFaults {
    async fn transmit(&self, fault: &'static str) -> Result<(), StorageError> {
        let delay = self.dice.lock().delay();
        sleep(delay).await;

        let is_lost = self.dice.lock().happens(fault, 0.03);
        if is_lost {
            return Err(StorageError::new(fault));
        }
        Ok(())
    }
}

impl Hooks for RandomFaults {
    const MAX_WRITE_SIZE: Option<usize> = Some(MAX_WRITE_SIZE);

    fn can_pipeline(&self) -> bool {
        self.can_pipeline
    }

    fn partition_of(&self, shard: u32) -> usize {
        usize::from(shard >= SHARDS / 2)
    }

    async fn before(&self, call: StoreCall<'_>) -> Result<(), StorageError> {
        let StoreCall::Write(writes) = call else {
            return self.transmit("lost request").await;
        };

        let size = size_of_call(writes);
        assert!(size <= MAX_WRITE_SIZE, "a call has {size} bytes");
        if self.dice.lock().faults == Faults::WriteOutage {
            return Err(StorageError::new("outage"));
        }

        self.transmit("lost request").await?;
        for write in writes {
            let precede = |shard: &mut _| self.dice.lock().precede_write(shard, write);
            self.memory
                .with_shard(&write.entity_type, write.shard, precede);
        }
        Ok(())
    }

    async fn after(&self, _: StoreCall<'_>, pages: &mut [Page]) -> Result<(), StorageError> {
        // Only the first page must make progress.
        for (index, page) in pages.iter_mut().enumerate() {
            self.dice.lock().shorten(page, usize::from(index == 0));
        }

        self.transmit("lost response").await
    }
}
