//! What the entities and an operator commit.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom_protocols_core::sharding::shard_of;

use super::workers::Io;
use super::{KINDS, Run};
use crate::attempt::TaskState;
use crate::delivery::dispatcher::Continuation;
use crate::engine::{BacklogLimit, Lookup};
use crate::shard::commit::{Commit, Progress};
use crate::shard::queue::Route;
use crate::shard::state::{AwaitedWrite, Ownership};
use crate::store::records::{
    Address, CallId, FeedEntry, KeySeed, Position, Queued, ShardKey, decode,
};
use crate::store::task_records::{StoredTask, TaskKey, TaskSummary};
use crate::tests::faulty_store::SHARDS;
use crate::wall_time::WallTime;

impl Run {
    /// Returns the claim of `shard`, if it admits a request. Otherwise, a request waits.
    pub(super) fn enter(&mut self, shard: u32) -> Option<Ownership> {
        let epoch = self.epochs[shard as usize]?;
        let entered = self.engine.try_enter(shard, epoch);
        if entered.is_none() {
            self.entering.push((shard, epoch));
        }
        entered?.ok()
    }

    pub(super) fn run_command(&mut self, shard: u32) {
        let Some(ownership) = self.enter(shard) else {
            return;
        };

        match self.pick(20) {
            0..3 => self.cancel_timer(ownership),
            3..5 => self.cancel_task(ownership),
            5 => self.retry_parked(shard),
            _ => self.add_work(ownership),
        }
    }

    /// Commits a few messages, timers, tasks and events, with the reply to their call.
    fn add_work(&mut self, ownership: Ownership) {
        let mut commit = self.model.begin_commit();
        let keys = (0_u32..).map(|number| number.to_string());
        let mut entities = keys.filter(|key| shard_of(key, SHARDS) == ownership.shard);
        let sender = entities.nth(self.pick(2)).expect("each shard has keys");

        for _ in 0..=self.pick(2) {
            let due = self.time + Duration::from_millis(self.rng.random_below(3) * 40);
            match self.pick(4) {
                0 => self.enqueue(&mut commit, ownership, sender.as_str().into(), None),
                1 => self.enqueue(&mut commit, ownership, sender.as_str().into(), Some(due)),
                2 => self.start_task(&mut commit, ownership),
                _ => commit.add_to_feed(&FeedEntry {
                    entity: "a",
                    first: 1,
                    events: 1,
                    is_deletion: false,
                    time: self.time,
                    provenance: &[],
                }),
            }
        }

        if self.rng.random_bool(0.3) {
            let call = CallId::from([1, self.time.as_millis(), self.rng.next_u64()]);
            commit.store_reply(call, 100, b"reply");
        }
        self.commit(ownership, commit);
    }

    /// Adds a message to `commit`, or a timer if it has a `due` time.
    pub(super) fn enqueue(
        &mut self,
        commit: &mut Commit,
        ownership: Ownership,
        sender: Arc<str>,
        due: Option<WallTime>,
    ) {
        let id = self.engine.ids.next(ownership);
        let position =
            due.map_or_else(|| Position::of_message(id), |due| Position::due_at(due, id));
        let recipient = if position.is_timer() {
            Arc::clone(&sender)
        } else {
            self.pick(4).to_string().into()
        };
        let route = Route {
            shard: ownership.shard,
            sender,
            to: Address::entity(&"a".into(), &recipient),
            timer: None,
        };
        let entry = Queued::Message {
            sender: Arc::clone(&route.sender),
            to: route.to.clone(),
            since: self.time,
            body: Arc::default(),
        };
        commit.enqueue_message(ownership.shard, position, entry);

        let route = (!position.is_timer()).then_some(route);
        self.model.add_work(ownership.shard, position.id, route);
    }

    fn start_task(&mut self, commit: &mut Commit, ownership: Ownership) {
        let context = self.engine.context(self.now(), ownership);
        let position = context.position(self.time);
        let summary = TaskSummary {
            entity: "a".into(),
            name: "task".to_owned(),
            kind: KINDS[self.pick(KINDS.len())].into(),
            key: self.pick(2).to_string().into(),
            started_at: self.time,
            attempts: 0,
            error: None,
            state: TaskState::Pending,
            position,
            seed: KeySeed::default(),
        };
        commit.put_task(Arc::new(StoredTask {
            summary,
            payload: Bytes::new(),
            callback: None,
            cause: None,
            refusals: 0,
            crashes: 0,
        }));

        self.model.add_work(ownership.shard, position.id, None);
    }

    /// Passes the model's last commit to the engine, and waits for it.
    pub(super) fn commit(&mut self, ownership: Ownership, commit: Commit) {
        let limit = BacklogLimit::Normal;
        let committed =
            self.update(|engine, now| engine.commit(now, ownership, commit, limit, None));
        let Ok(committed) = committed else {
            return self.coverage.add("refused commit", 1);
        };

        let write = AwaitedWrite::Sequence(committed.sequence);
        let waiter = self.model.waiter(ownership.shard);
        self.update(|engine, _| engine.after_write(ownership, write, waiter));
    }

    /// Returns whether an entity would find the record `key`.
    pub(super) fn exists(&mut self, ownership: Ownership, key: &[u8]) -> bool {
        match self.update(|engine, _| engine.get(ownership, key.to_vec())) {
            Ok(Lookup::Unwritten(value)) => value.is_some(),
            Ok(Lookup::Stored(_)) => self.model.get(ownership.shard, key).is_some(),
            Err(_) => false,
        }
    }

    /// Returns a random one of the stored records at `keys`, unless it has been deleted since.
    fn pick_record(
        &mut self,
        ownership: Ownership,
        keys: Range<Vec<u8>>,
    ) -> Option<(Vec<u8>, Vec<u8>)> {
        let mut records = self.model.read(ownership.shard, keys, usize::MAX).records;
        if records.is_empty() {
            return None;
        }

        let (key, value) = records.swap_remove(self.pick(records.len()));
        self.exists(ownership, &key).then_some((key, value))
    }

    fn cancel_timer(&mut self, ownership: Ownership) {
        let timers = ShardKey::queue_from(Position::FIRST_TIMER);
        if let Some((key, value)) = self.pick_record(ownership, timers)
            && let Ok(ShardKey::Queue(position)) = ShardKey::decode(&key)
            && let Ok(Queued::Message { sender, to, .. }) = decode(&value)
        {
            self.remove_timer(ownership, sender, to, position);
            self.coverage.add("cancelled timer", 1);
        }
    }

    pub(super) fn remove_timer(
        &mut self,
        ownership: Ownership,
        sender: Arc<str>,
        to: Address,
        position: Position,
    ) {
        let mut commit = self.model.begin_commit();
        commit.delete(ShardKey::Queue(position).encode());
        commit.remove_timer(ownership.shard, sender, to, position);

        self.model.finish(position.id);
        self.commit(ownership, commit);
    }

    fn cancel_task(&mut self, ownership: Ownership) {
        let Some((_, value)) = self.pick_record(ownership, TaskKey::all()) else {
            return;
        };
        let task: StoredTask = decode(&value).expect("the task is valid");
        let id = task.summary.position.id;

        let mut commit = self.model.begin_commit();
        commit.cancelled_tasks.push((task, Progress::NotStarted));
        self.model.end_task(ownership, id);
        self.commit(ownership, commit);

        for io in &self.in_flight {
            if let Io::Attempt { task, stop, .. } = io
                && task.summary.position.id == id
            {
                assert!(stop.is_aborted(), "a cancellation must stop the attempt");
                self.coverage.add("cancelled attempt", 1);
            }
        }
    }

    pub(super) fn retry_parked(&mut self, shard: u32) {
        let Some(ownership) = self.enter(shard) else {
            return;
        };
        let Some((key, value)) = self.pick_record(ownership, ShardKey::parked()) else {
            return;
        };
        let Ok(ShardKey::Parked(position)) = ShardKey::decode(&key) else {
            unreachable!("the range has only parked entries");
        };
        let parked = decode(&value).expect("the record is valid");

        let mut commit = Commit::default();
        commit.delete(key);
        let unparked = self.update(|engine, now| {
            engine.unpark(
                now,
                ownership,
                commit,
                position,
                parked,
                Continuation::Retry,
            )
        });
        unparked.expect("the shard is owned");
        self.coverage.add("retried parked entry", 1);
    }
}
