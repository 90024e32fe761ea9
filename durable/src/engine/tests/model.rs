//! [`Model`]: the store, and a list of the work that has been committed and done.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::shard::commit::Commit;
use crate::shard::feed::Feed;
use crate::shard::queue::Route;
use crate::shard::state::{Ownership, Waiter};
use crate::store::records::{MessageId, Position, ShardKey};
use crate::store::task_records::TaskKey;
use crate::store::{Owner, Page, Rejection, ShardWrite, TAIL};
use crate::tests::faulty_store::SHARDS;
use crate::tests::test_store::StoredShard;
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// The first byte of the key that each commit adds. No record of the engine has it.
const MARK: u8 = 200;

#[derive(Default)]
struct ModelShard {
    stored: StoredShard,
    owner: Option<Owner>,
    /// The number of items of the feed that the projection has handled.
    projected: u64,
}

/// A message, a timer or a task.
struct Work {
    shard: u32,
    /// The number of the commit that has added it. It exists only if that is stored.
    commit: u64,
    /// The channel, if it is a message.
    route: Option<Route>,
    is_done: bool,
}

/// What a waiter has been told about a commit.
struct Answer {
    shard: u32,
    commit: u64,
    result: Result<(), Refusal>,
}

#[derive(Default)]
pub(super) struct Model {
    shards: [ModelShard; SHARDS as usize],
    last_commit: u64,
    /// The commits whose waiters have not been called.
    awaited: BTreeSet<u64>,
    answers: Arc<Mutex<Vec<Answer>>>,
    work: BTreeMap<MessageId, Work>,
    /// The tasks that have ended, each with the token of the claim under which it has.
    ended_tasks: BTreeSet<(MessageId, u64)>,
}

fn mark(commit: u64) -> Vec<u8> {
    [&[MARK], &commit.to_be_bytes()[..]].concat()
}

// The store.
impl Model {
    /// Returns the sequence number of `shard`.
    pub(super) fn claim(&mut self, shard: u32, owner: Owner) -> u64 {
        let shard = &mut self.shards[shard as usize];
        shard.owner = Some(owner);
        shard.stored.sequence
    }

    pub(super) fn fence(&mut self, shard: u32) {
        self.shards[shard as usize].owner = None;
    }

    pub(super) fn write(&mut self, write: &ShardWrite) -> Result<(), Rejection> {
        let ModelShard { stored, owner, .. } = &mut self.shards[write.shard as usize];
        if *owner != Some(write.owner) {
            return Err(Rejection::Fenced(write.owner.epoch));
        }
        if write.sequence > stored.sequence + 1 {
            return Err(Rejection::Gap(stored.sequence));
        }

        stored.apply(write);
        Ok(())
    }

    pub(super) fn has_write(&self, shard: u32, sequence: u64) -> bool {
        self.shards[shard as usize].stored.sequence >= sequence
    }

    pub(super) fn read(&self, shard: u32, keys: Range<Vec<u8>>, limit: usize) -> Page {
        let stored = &self.shards[shard as usize].stored;
        let records = stored.records.range(keys.start..);
        let records = records.take_while(|(key, _)| **key < keys.end);
        let mut records = records.map(|(key, value)| (key.clone(), value.clone()));
        Page {
            sequence: stored.sequence,
            records: records.by_ref().take(limit).collect(),
            has_more: records.next().is_some(),
        }
    }

    pub(super) fn get(&self, shard: u32, key: &[u8]) -> Option<&Vec<u8>> {
        self.shards[shard as usize].stored.records.get(key)
    }

    fn feed_end(&self, shard: u32) -> u64 {
        let Some(head) = self.get(shard, &ShardKey::Head.encode()) else {
            return 0;
        };
        let tail = self.get(shard, TAIL).map_or(&[][..], Vec::as_slice);
        Feed::load(head, tail).expect("the head is valid").end
    }

    fn is_stored(&self, shard: u32, commit: u64) -> bool {
        self.get(shard, &mark(commit)).is_some()
    }
}

// What has been committed.
impl Model {
    /// Returns a commit with a key by which the store shows whether it has it.
    pub(super) fn begin_commit(&mut self) -> Commit {
        self.last_commit += 1;

        let mut commit = Commit::default();
        commit.put(mark(self.last_commit), Vec::new());
        commit
    }

    /// Notes that the last commit adds the work `id`. A message has a `route`.
    pub(super) fn add_work(&mut self, shard: u32, id: MessageId, route: Option<Route>) {
        let work = Work {
            shard,
            commit: self.last_commit,
            route,
            is_done: false,
        };
        assert!(self.work.insert(id, work).is_none(), "IDs must not repeat");
    }

    /// Returns a waiter for the last commit.
    pub(super) fn waiter(&mut self, shard: u32) -> Waiter {
        let commit = self.last_commit;
        self.awaited.insert(commit);

        let answers = Arc::clone(&self.answers);
        Box::new(move |result| {
            answers.lock().push(Answer {
                shard,
                commit,
                result,
            });
        })
    }

    pub(super) fn check_answers(&mut self) {
        let answers = std::mem::take(&mut *self.answers.lock());
        for answer in answers {
            self.awaited.remove(&answer.commit);
            assert!(
                answer.result.is_err() || self.is_stored(answer.shard, answer.commit),
                "a commit must be stored before it is acknowledged"
            );
        }
    }
}

// What has been done.
impl Model {
    /// Checks that the work at `position` may begin at the wall time `now`.
    pub(super) fn check_start(&self, position: Position, now: WallTime) {
        let work = &self.work[&position.id];
        assert!(
            self.is_stored(work.shard, work.commit),
            "work must be stored before it begins"
        );
        assert!(position.due() <= now, "work must wait until it is due");
    }

    pub(super) fn check_attempt(&self, ownership: Ownership, id: MessageId) {
        let has_ended = self.ended_tasks.contains(&(id, ownership.owner.token));
        assert!(!has_ended, "a task must not be attempted after its end");
    }

    pub(super) fn end_task(&mut self, ownership: Ownership, id: MessageId) {
        self.ended_tasks.insert((id, ownership.owner.token));
        self.finish(id);
    }

    /// Notes that the work `id` has been handled or cancelled.
    pub(super) fn finish(&mut self, id: MessageId) {
        if let Some(route) = &self.work[&id].route {
            let mut earlier = self.work.range(..id).map(|(_, work)| work);
            let is_skipped = |work: &Work| work.route.as_ref() == Some(route) && self.is_open(work);
            assert!(!earlier.any(is_skipped), "a channel must keep its order");
        }

        self.work.entry(id).and_modify(|work| work.is_done = true);
    }

    /// Notes that the projection has handled the items at `offsets` of `shard`.
    pub(super) fn project(&mut self, shard: u32, offsets: Range<u64>) {
        assert!(
            offsets.end <= self.feed_end(shard),
            "an item must be stored before it is projected"
        );

        let projected = &mut self.shards[shard as usize].projected;
        assert!(offsets.start <= *projected, "no item may be skipped");
        *projected = offsets.end.max(*projected);
    }

    fn is_open(&self, work: &Work) -> bool {
        !work.is_done && self.is_stored(work.shard, work.commit)
    }

    pub(super) fn check_finished(&self) {
        assert_eq!(self.awaited, BTreeSet::new(), "each waiter must be called");

        let mut open = self.work.iter().filter(|(_, work)| self.is_open(work));
        assert_eq!(open.next().map(|(id, _)| id), None, "all work must be done");

        for shard in 0..SHARDS {
            let projected = self.shards[shard as usize].projected;
            assert_eq!(projected, self.feed_end(shard), "all items must be handled");

            // From the replies to the queue, and the tasks.
            let pending = ShardKey::Replies(0).encode()..ShardKey::all().end;
            for keys in [pending, TaskKey::all(), TaskKey::attempts()] {
                let records = self.read(shard, keys, 1).records;
                assert_eq!(records, [], "finished work must leave no record");
            }
        }
    }
}
