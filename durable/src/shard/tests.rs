//! Compares the writes of a [`ShardTable`] with a model that only lists the commits of each shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_sim::{Coverage, for_seeds};
use greenroom_support::effort;
use parking_lot::Mutex;

use super::commit::Commit;
use super::state::{AwaitedWrite, Ownership, Shard, WRITE_OVERHEAD, Waiter};
use super::table::{self, ShardTable};
use super::tail::feed_entries;
use crate::partitions::Partitions;
use crate::store::records::{Address, Destination, FeedEntry, Position, Queued};
use crate::store::{Owner, ShardWrite, TAIL};
use crate::tests::faulty_store::{FaultyStore, SHARDS, size_of_call};
use crate::tests::test_store::StoredShard;
use crate::wall_time::WallTime;

/// The size of about three commits.
const MAX_SIZE: usize = 600;

/// The size of unacknowledged writes at which a partition admits no command.
const FULL: usize = 32 << 20;

/// The first byte of the keys that the commits change. No record of the runtime has it.
const TAG: u8 = 200;

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// A commit that is not acknowledged.
struct Unwritten {
    id: u64,
    sequence: u64,
    size: usize,
    /// The place of its message or timer.
    position: Position,
    /// The records and the end of the feed after it.
    records: Records,
    feed_end: u64,
    is_awaited: bool,
}

#[derive(Default)]
struct ModelShard {
    /// Whether its first unwritten write has failed.
    is_failing: bool,
    ownership: Ownership,
    partition: usize,
    stored: StoredShard,
    /// The records, the end of the feed and the sequence number after the last commit.
    records: Records,
    feed_end: u64,
    sequence: u64,
    unwritten: Vec<Unwritten>,
}

impl ModelShard {
    fn stored_records(&self) -> Records {
        let records = self.stored.records.range(vec![TAG]..);
        records
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    /// Returns the end of the stored feed, and checks that it has each item once and in order.
    fn stored_feed_end(&self) -> u64 {
        let mut end = 0;
        let tail = self.stored.records.get(TAIL).cloned().unwrap_or_default();
        for (offset, entry) in feed_entries(&tail, 0) {
            assert_eq!((offset, entry.first), (end, end + 1), "the next item");
            end += entry.events;
        }
        end
    }

    fn unwritten_size(&self) -> usize {
        let writes: BTreeSet<_> = self
            .unwritten
            .iter()
            .map(|commit| commit.sequence)
            .collect();
        let size: usize = self.unwritten.iter().map(|commit| commit.size).sum();
        size + writes.len() * WRITE_OVERHEAD
    }

    /// Returns a commit that changes records and perhaps the feed, and applies it to the model.
    fn random_commit(&mut self, rng: &mut SeededRng, id: u64) -> Commit {
        let key = |rng: &mut SeededRng| vec![TAG, rng.random_below(6) as u8];
        let mut commit = Commit::default();

        if rng.random_bool(0.2) {
            let start = key(rng);
            let end = vec![TAG, start[1] + 3];
            let keys = start..end;
            self.records.retain(|key, _| !keys.contains(key));
            commit.delete_range(keys);
        }

        let changed = key(rng);
        if rng.random_bool(0.8) {
            let value = vec![id as u8; 1 + rng.random_below(100) as usize];
            self.records.insert(changed.clone(), value.clone());
            commit.put(changed, value);
        } else {
            self.records.remove(&changed);
            commit.delete(changed);
        }

        let events = rng.random_below(4);
        if events > 0 {
            commit.add_to_feed(&FeedEntry {
                provenance: &[],
                entity: "a",
                first: self.feed_end + 1,
                events,
                is_deletion: false,
                time: WallTime::EPOCH,
            });
            self.feed_end += events;
        }

        // It only claims the size, which saves the memory.
        if rng.random_bool(0.05) {
            commit.size += FULL / 2;
        }
        commit
    }
}

/// Returns the IDs of the `commits` that have a waiter, which they then no longer have.
fn take_awaited(commits: &mut [Unwritten]) -> Vec<u64> {
    let mut ids = Vec::new();
    for commit in commits {
        if commit.is_awaited {
            commit.is_awaited = false;
            ids.push(commit.id);
        }
    }
    ids
}

/// A call to the store that has not returned.
struct StoreCall {
    writes: Vec<Arc<ShardWrite>>,
    succeeds: bool,
}

#[derive(Default)]
struct ModelPartition {
    calls: Vec<StoreCall>,
    is_down: bool,
}

struct Run {
    rng: SeededRng,
    table: ShardTable,
    shards: Vec<ModelShard>,
    partitions: Vec<ModelPartition>,
    last_id: u64,
    /// The IDs of the commits whose waiters have been called.
    answered: Arc<Mutex<Vec<u64>>>,
    coverage: Coverage,
}

impl Run {
    fn new(seed: u64) -> Self {
        let partitions = Partitions::new(&FaultyStore::with_seed(seed), SHARDS);
        let shard = |number| ModelShard {
            partition: partitions.of_shard(number),
            ..ModelShard::default()
        };

        let mut run = Self {
            rng: SeededRng::new(seed),
            table: ShardTable::new("a".into(), &partitions, false),
            shards: (0..SHARDS).map(shard).collect(),
            partitions: partitions.defaults(),
            last_id: 0,
            answered: Arc::default(),
            coverage: Coverage::default(),
        };

        for shard in 0..SHARDS {
            run.open(shard);
        }
        run
    }

    /// Opens a shard for a new owner, with what the store has.
    fn open(&mut self, number: u32) {
        let model = &mut self.shards[number as usize];
        let owner = Owner {
            epoch: 1,
            token: self.rng.next_u64(),
        };

        model.records = model.stored_records();
        model.feed_end = model.stored_feed_end();
        model.sequence = model.stored.sequence;
        model.is_failing = false;

        let mut shard = Shard::new(number, model.partition, owner);
        shard.acknowledged = model.sequence;
        shard.feed.durable = model.feed_end;
        shard.feed.end = model.feed_end;
        model.ownership = shard.ownership();

        self.table.assign(number, model.partition, owner);
        self.table.open(shard).expect("it is assigned");
    }

    /// Calls `waiters`, and returns the IDs of their commits.
    fn answer(&self, waiters: impl IntoIterator<Item = Waiter>) -> Vec<u64> {
        for waiter in waiters {
            waiter(Ok(()));
        }
        std::mem::take(&mut *self.answered.lock())
    }

    fn commit(&mut self, number: u32) {
        self.last_id += 1;
        let id = self.last_id;
        let model = &mut self.shards[number as usize];
        let mut commit = model.random_commit(&mut self.rng, id);

        let position = Position::from([self.rng.random_below(3), 1, id]);
        let entry = Queued::Message {
            sender: "a".into(),
            to: Address {
                destination: Destination::Cleanup,
                key: "a".into(),
            },
            since: WallTime::EPOCH,
            body: Arc::default(),
        };
        commit.enqueue_message(number, position, entry);

        let size = commit.size;
        let ownership = model.ownership;
        let pushed = self.table.push(ownership, commit, MAX_SIZE, Duration::ZERO);
        let sequence = pushed.expect("it is owned");

        let is_shared = sequence == model.sequence;
        assert!(is_shared || sequence == model.sequence + 1, "{sequence}");
        self.coverage.add("shared write", u64::from(is_shared));

        model.sequence = sequence;
        model.unwritten.push(Unwritten {
            id,
            sequence,
            size,
            position,
            records: model.records.clone(),
            feed_end: model.feed_end,
            is_awaited: true,
        });

        let shard = self.table.owned_mut(ownership).expect("it is owned");
        let batch = shard.unacknowledged(AwaitedWrite::Sequence(sequence));
        let answered = Arc::clone(&self.answered);
        let waiter: Waiter = Box::new(move |_| answered.lock().push(id));
        batch.expect("it is not durable").waiters.push(waiter);
    }

    /// Starts or finishes a call of `partition`, which fails with the probability `failure`.
    fn advance(&mut self, partition: usize, failure: f64) {
        let calls = &mut self.partitions[partition].calls;
        self.coverage
            .add("concurrent calls", u64::from(calls.len() > 1));

        let index = self.rng.random_below(calls.len() as u64 + 1) as usize;
        if index >= calls.len() {
            self.begin_call(partition, failure);
            return;
        }

        let call = calls.remove(index);
        if call.succeeds {
            self.table.end_outage(partition);
            self.partitions[partition].is_down = false;
            for write in &call.writes {
                self.acknowledge(write);
            }
        } else {
            self.fail_and_repeat(partition, call.writes, failure);
        }
    }

    /// Reports the failure of the `writes` whose shards are still owned, and sends them again.
    fn fail_and_repeat(
        &mut self,
        partition: usize,
        mut writes: Vec<Arc<ShardWrite>>,
        failure: f64,
    ) {
        writes.retain(|write| write.owner == self.shards[write.shard as usize].ownership.owner);

        for write in &writes {
            let waiters = self.table.fail(partition, write, "down".to_owned());
            self.partitions[partition].is_down = true;

            let model = &mut self.shards[write.shard as usize];
            model.is_failing = true;
            let expected = take_awaited(&mut model.unwritten);
            assert_eq!(self.answer(waiters), expected, "the waiters of an outage");
        }

        self.send(partition, writes, failure);
    }

    fn begin_call(&mut self, partition: usize, failure: f64) {
        let mut call = table::StoreCall::default();
        let is_full = self.table.seal_writes(partition, &mut call, MAX_SIZE);

        let calls = &self.partitions[partition].calls;
        let running = calls.iter().flat_map(|call| &call.writes);
        let is_idle = |shard: &&ModelShard| {
            running
                .clone()
                .all(|write| write.owner != shard.ownership.owner)
        };
        let is_dirty =
            |shard: &&ModelShard| shard.partition == partition && !shard.unwritten.is_empty();
        let dirty = self.shards.iter().filter(is_dirty).filter(is_idle).count();
        assert_eq!(call.writes.is_empty(), dirty == 0);
        assert_eq!(is_full, call.writes.len() != dirty);
        self.coverage.add("full call", u64::from(is_full));

        self.send(partition, call.writes, failure);
    }

    fn send(&mut self, partition: usize, writes: Vec<Arc<ShardWrite>>, failure: f64) {
        if writes.is_empty() {
            return;
        }

        let size = size_of_call(&writes);
        assert!(size <= MAX_SIZE, "a call has {size} bytes");
        let numbers: BTreeSet<_> = writes.iter().map(|write| write.shard).collect();
        assert_eq!(numbers.len(), writes.len(), "a call has each shard once");

        let succeeds = !self.rng.random_bool(failure);
        let is_applied = succeeds || self.rng.random_bool(0.5);
        for write in &writes {
            let model = &mut self.shards[write.shard as usize];
            assert_eq!(model.partition, partition);
            assert_eq!(model.ownership.owner, write.owner);
            if is_applied {
                let is_repeat = model.stored.sequence == write.sequence;
                self.coverage.add("repeated write", u64::from(is_repeat));
                model.stored.apply(write);
            }
        }

        self.partitions[partition]
            .calls
            .push(StoreCall { writes, succeeds });
    }

    fn acknowledge(&mut self, write: &ShardWrite) {
        // If the store has lost a write of an earlier owner, its sequence number is used again.
        let mut earlier = write.clone();
        earlier.owner.token ^= 1;
        assert!(self.table.acknowledge(&earlier).is_none());

        let acknowledged = self.table.acknowledge(write);
        let model = &mut self.shards[write.shard as usize];
        if write.owner != model.ownership.owner {
            assert!(acknowledged.is_none(), "its owner has lost the shard");
            self.coverage.add("late acknowledgment", 1);
            return;
        }

        let acknowledged = acknowledged.expect("the shard is owned");
        model.is_failing = false;

        let is_included = |commit: &Unwritten| commit.sequence <= write.sequence;
        let count = model.unwritten.partition_point(is_included);
        let mut commits: Vec<_> = model.unwritten.drain(..count).collect();

        let last = commits.last().expect("a write has a commit");
        assert_eq!(model.stored_records(), last.records);
        assert_eq!(model.stored_feed_end(), last.feed_end);
        let shard = self.table.owned(model.ownership).expect("it is owned");
        assert_eq!(shard.feed().durable, last.feed_end);

        let positions = commits.iter().map(|commit| commit.position);
        let (timers, messages): (Vec<_>, Vec<_>) =
            positions.partition(|position| position.is_timer());
        assert_eq!(acknowledged.timers, timers);
        let dispatched = acknowledged.messages.iter();
        let dispatched = dispatched.map(|(_, message)| message.position);
        assert_eq!(dispatched.collect::<Vec<_>>(), messages);

        let answered = self.answer(acknowledged.waiters);
        assert_eq!(answered, take_awaited(&mut commits));
    }

    fn lose_and_reopen(&mut self, number: u32) {
        let removed = self.table.remove(|shard| shard.ownership().shard == number);
        assert_eq!(removed.shards, [number]);

        let model = &mut self.shards[number as usize];
        let ownership = model.ownership;
        let mut lost = std::mem::take(&mut model.unwritten);
        assert_eq!(self.answer(removed.waiters), take_awaited(&mut lost));
        self.coverage.add("lost commit", lost.len() as u64);

        self.open(number);
        let late = Commit::default();
        let pushed = self.table.push(ownership, late, MAX_SIZE, Duration::ZERO);
        assert!(pushed.is_err(), "an earlier owner must not commit");
    }

    /// Checks that a shard admits commands unless it or its partition has too much to write.
    fn check_availability(&mut self, number: u32) {
        let model = &self.shards[number as usize];
        let sizes = self.shards.iter().map(ModelShard::unwritten_size);
        assert_eq!(self.table.unwritten_size(), sizes.sum::<usize>());

        let shards = self.shards.iter();
        let shards = shards.filter(|shard| shard.partition == model.partition);
        let is_full = shards.map(ModelShard::unwritten_size).sum::<usize>() >= FULL;

        let expected = if model.unwritten_size() >= FULL / 8 {
            model.is_failing.then_some(None)
        } else if is_full {
            self.partitions[model.partition].is_down.then_some(None)
        } else {
            Some(Some(model.ownership))
        };
        assert_eq!(self.table.try_enter(number, 1).map(Result::ok), expected);
        self.coverage.add("full partition", u64::from(is_full));
    }

    fn step(&mut self) {
        let shard = self.rng.random_below(u64::from(SHARDS)) as u32;
        let partition = self.shards[shard as usize].partition;
        match self.rng.random_below(100) {
            0..45 => self.commit(shard),
            45..97 => self.advance(partition, 0.25),
            _ => self.lose_and_reopen(shard),
        }

        self.check_availability(shard);
    }
}

#[test]
fn shard_table_matches_the_model() {
    const STEPS: usize = 300;
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..40), |seed| {
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.step();
        }

        // A call takes about three steps, and stores at least one commit.
        for _ in 0..4 * STEPS {
            run.advance(0, 0.0);
            run.advance(1, 0.0);
        }

        assert!(run.shards.iter().all(|shard| shard.unwritten.is_empty()));
        for shard in 0..SHARDS {
            run.check_availability(shard);
        }
        coverage += run.coverage;
    });

    if effort::IS_FULL {
        let cases = [
            "shared write",
            "full call",
            "full partition",
            "concurrent calls",
        ];
        coverage.require(cases.map(|case| (case, 1)));
        let faults = ["repeated write", "lost commit", "late acknowledgment"];
        coverage.require(faults.map(|case| (case, 1)));
    }
}
