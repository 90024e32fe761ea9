//! [`TaskTable`]: decides which tasks to read and to attempt next. It does no I/O.
//!
//! # Design
//!
//! A *lane* has the tasks of one kind and key in one shard, in the order of their due times. Only
//! the position of its first task is in memory. The keys of a kind take turns. A turn takes a slot
//! for the key's oldest lane, and only then is the task read. A new task that finds a free slot
//! needs no read, and the write that stores it also stores that its attempt begins.
//!
//! A kind also has no free slot once its tasks have used up their memory. One that is being read
//! counts like the largest of the recent ones.
//!
//! A shard that is *held* starts no attempt, because it is about to move or the cluster is paused.
//! It has no lanes then, and they are sought again afterward.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;

use futures::future::{AbortHandle, AbortRegistration};

use crate::attempt::TaskKind;
use crate::effects::{Action, Effects};
use crate::invariant::{Violation, ensure};
use crate::memory::{WorkAccount, WorkShare};
use crate::shard::commit::Progress;
use crate::shard::state::Ownership;
use crate::store::records::Position;
use crate::store::task_records::{StoredTask, TaskKey};
use crate::wall_time::WallTime;
use crate::wire::{Demand, Permit};

/// The most tasks that one read of a lane starts.
const MAX_READ_LEN: usize = 64;

/// The memory that a task is taken to need until one of its kind has been seen.
const UNKNOWN_SIZE: usize = 2 << 20;

/// Each task makes the size of an earlier, larger one count less by this fraction.
const SIZE_DECAY_DIVISOR: usize = 16;

pub(crate) struct TaskTable {
    kinds: BTreeMap<&'static str, KindQueue>,
    shards: BTreeMap<u32, ShardTasks>,
    /// The shards that are not held, whether or not they are open.
    released: BTreeSet<u32>,
    jobs: Vec<Job>,
    /// The most slots of each kind.
    max_running: usize,
    next_read: u64,
    /// Whether the runner may have new jobs, or an earlier due time.
    needs_runner: bool,
    /// Whether the [demand](Self::demand) for permits may have changed.
    needs_permits: bool,
}

pub(crate) enum Job {
    /// Finds the attempts that earlier owners have begun in a shard that has been opened.
    Recover(Ownership),
    /// Finds the lanes of a shard that has become active.
    Discover(Ownership),
    Read(LaneRead),
    Attempt(AttemptJob),
}

/// A task that has a slot.
pub(crate) struct AttemptJob {
    pub(crate) ownership: Ownership,
    pub(crate) task: Arc<StoredTask>,
    pub(crate) stop: AbortRegistration,
    /// The sequence number of the write that has both the task and the beginning of its attempt.
    /// Without one, the task is durable, and must still be [cleared](TaskTable::clear).
    pub(crate) begun_in: Option<u64>,
}

/// What becomes of a task that has a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clearance {
    Attempt,
    /// Its attempt is that of an earlier owner, and only the end is left to store.
    EndInherited,
    /// It was cancelled, or its shard is held or lost.
    Denied,
}

/// Why a stored task must not be started.
enum Taken {
    /// It has a slot.
    Assigned(AbortHandle),
    Begun(AbortHandle),
    /// Its deletion is being written.
    Stopped,
}

/// A lane that is out of the table while it is read.
pub(crate) struct LaneRead {
    pub(crate) ownership: Ownership,
    kind: &'static str,
    key: Arc<str>,
    first: Position,
    pub(crate) slots: usize,
    number: u64,
}

impl LaneRead {
    pub(crate) fn first(&self) -> TaskKey<'_> {
        TaskKey {
            kind: self.kind,
            key: &self.key,
            position: self.first,
        }
    }
}

struct ShardTasks {
    ownership: Ownership,
    /// Whether it may have lanes and begin attempts: it is recovered, and not held.
    is_active: bool,
    is_discovered: bool,
    /// The tasks whose attempts an earlier owner has begun, once the shard is recovered.
    inherited: Option<BTreeSet<Position>>,
    taken: BTreeMap<Position, Taken>,
    /// The attempts that have begun, and whose ends are not stored.
    unfinished: usize,
    /// The numbers of the running reads.
    reads: BTreeSet<u64>,
    /// The deleted tasks that the reads below a number can still return, and that stay taken.
    deleted: VecDeque<(u64, Position)>,
    /// The kinds of stored tasks that this release lacks.
    unknown_kinds: BTreeSet<String>,
}

impl ShardTasks {
    fn forget_deleted(&mut self) {
        let oldest_read = self.reads.first();
        while let Some(&(end, position)) = self.deleted.front()
            && oldest_read.is_none_or(|number| *number >= end)
        {
            self.deleted.pop_front();
            self.taken.remove(&position);
        }
    }

    fn start(&mut self, task: Arc<StoredTask>) -> Job {
        let (abort, stop) = AbortHandle::new_pair();
        self.taken
            .insert(task.summary.position, Taken::Assigned(abort));

        Job::Attempt(AttemptJob {
            ownership: self.ownership,
            task,
            stop,
            begun_in: None,
        })
    }

    /// Returns whether the task at `position` can be given a slot.
    fn can_start(&self, position: Position) -> bool {
        self.is_active && !self.taken.contains_key(&position)
    }

    fn interrupt(&self, effects: &mut Effects) {
        for taken in self.taken.values() {
            if let Taken::Assigned(attempt) | Taken::Begun(attempt) = taken {
                effects.push(Action::Interrupt(attempt.clone()));
            }
        }
    }

    /// Returns whether an attempt of the task at `position` may have begun.
    fn progress(&self, position: Position) -> Progress {
        let is_inherited = match &self.inherited {
            Some(inherited) => inherited.contains(&position),
            None => position.id.generation != self.ownership.generation,
        };

        if is_inherited || matches!(self.taken.get(&position), Some(Taken::Begun(_))) {
            Progress::MayHaveRun
        } else {
            Progress::NotStarted
        }
    }
}

pub(crate) struct KindQueue {
    pub(crate) kind: TaskKind,
    keys: BTreeMap<Arc<str>, KeyQueue>,
    turns: BTreeMap<KeyTurn, Arc<str>>,
    next_turn: u64,
    /// A slot is taken from the read of a task until the end of its attempt is durable.
    pub(crate) slots: usize,
    /// The slots whose tasks are being read.
    reading: usize,
    /// The memory of the tasks in the other slots.
    memory: WorkAccount,
    recent_size: Option<usize>,
    /// The limiter's permits, by key. One is returned as soon as its attempt ends.
    permits: BTreeMap<Arc<str>, usize>,
    /// The slots whose attempts have ended, by key, if keys have a limit.
    ending: BTreeMap<Arc<str>, usize>,
    pub(crate) counters: TaskCounters,
}

#[derive(Default)]
pub(crate) struct TaskCounters {
    pub(crate) attempts: u64,
    pub(crate) failures: u64,
    pub(crate) completed: u64,
    pub(crate) unsuccessful: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeyTurn {
    at: WallTime,
    number: u64,
}

#[derive(Default)]
struct KeyQueue {
    lanes: Vec<TaskLane>,
    turn: Option<KeyTurn>,
}

struct TaskLane {
    shard: u32,
    /// No earlier task waits.
    first: Position,
    /// An estimate of the tasks that are due with it and have no slot.
    waiting: u8,
    /// The slots that it has taken for its next read.
    slots: u8,
}

fn subtract(counts: &mut BTreeMap<Arc<str>, usize>, key: &str, amount: usize) {
    if let Some(count) = counts.get_mut(key) {
        *count -= amount;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

impl KindQueue {
    /// Returns the number of keys that have waiting tasks.
    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the earliest due time of a waiting task. It takes linear time.
    pub(crate) fn first_due(&self) -> Option<WallTime> {
        let lanes = self.keys.values().flat_map(|queue| &queue.lanes);
        lanes.map(|lane| lane.first.due()).min()
    }

    fn ready_keys(&self, now: WallTime) -> impl Iterator<Item = &Arc<str>> {
        self.turns
            .iter()
            .take_while(move |(turn, _)| turn.at <= now)
            .map(|(_, key)| key)
    }

    fn free_slots(&self, max_running: usize) -> usize {
        let size = self.recent_size.unwrap_or(UNKNOWN_SIZE);
        let affordable = self
            .memory
            .room(1)
            .div_ceil(size)
            .saturating_sub(self.reading);
        max_running.saturating_sub(self.slots).min(affordable)
    }

    /// Counts the memory of a task that has got its slot.
    fn add_size(&mut self, task: &StoredTask) {
        let size = task.running_size();
        self.memory.resize(0, size);

        let recent = self.recent_size.unwrap_or(size);
        self.recent_size = Some(size.max(recent - recent / SIZE_DECAY_DIVISOR));
    }

    /// Returns whether a new task that is due can take a slot without a permit or a turn.
    fn has_spare_slot(&self, max_running: usize, now: WallTime) -> bool {
        let has_waiting = self.ready_keys(now).next().is_some();
        self.free_slots(max_running) > 0 && !has_waiting && !self.kind.is_limited()
    }

    fn add_waiting(&mut self, shard: u32, task: TaskKey<'_>, count: usize, now: WallTime) {
        let known = self.keys.get_key_value(task.key);
        let key = known.map_or_else(|| task.key.into(), |(key, _)| Arc::clone(key));
        let lanes = &mut self.keys.entry(Arc::clone(&key)).or_default().lanes;

        let index = match lanes.binary_search_by_key(&shard, |lane| lane.shard) {
            Ok(index) => index,
            Err(index) => {
                let lane = TaskLane {
                    shard,
                    first: task.position,
                    waiting: 0,
                    slots: 0,
                };
                lanes.reserve_exact(1);
                lanes.insert(index, lane);
                index
            }
        };

        let lane = &mut lanes[index];
        lane.first = lane.first.min(task.position);
        lane.waiting = (usize::from(lane.waiting) + count).clamp(1, MAX_READ_LEN) as u8;

        self.schedule(&key, now);
    }

    /// Gives `key` the turn that its lanes call for. One that is due keeps its place.
    fn schedule(&mut self, key: &Arc<str>, now: WallTime) {
        let Some(queue) = self.keys.get_mut(key) else {
            return;
        };

        let waiting = queue.lanes.iter().filter(|lane| lane.waiting > 0);
        let at = waiting.map(|lane| lane.first.due().max(now)).min();
        let scheduled_at = queue.turn.map(|turn| turn.at.max(now));
        if at != scheduled_at {
            self.next_turn += 1;
            if let Some(previous) = queue.turn.take() {
                self.turns.remove(&previous);
            }
            if let Some(at) = at {
                let turn = KeyTurn {
                    at,
                    number: self.next_turn,
                };
                queue.turn = Some(turn);
                self.turns.insert(turn, Arc::clone(key));
            }
        }

        if queue.lanes.is_empty() {
            self.keys.remove(key);
        }
    }

    /// Gives a slot to the oldest due lane of `key`, which then goes behind the other keys.
    fn take_turn(&mut self, key: &Arc<str>, now: WallTime) {
        let Some(queue) = self.keys.get_mut(key) else {
            return;
        };

        let lanes = queue.lanes.iter_mut();
        let due = lanes.filter(|lane| lane.waiting > 0 && lane.first.due() <= now);
        if let Some(lane) = due.min_by_key(|lane| lane.first) {
            lane.waiting -= 1;
            lane.slots += 1;
            self.slots += 1;
            self.reading += 1;
            if self.kind.is_limited() {
                *self.permits.entry(Arc::clone(key)).or_default() += 1;
            }
        }

        if let Some(turn) = queue.turn.take() {
            self.turns.remove(&turn);
        }
        self.schedule(key, now);
    }

    /// Returns whether a task of this kind runs, or is due by `horizon`.
    pub(crate) fn has_work_by(&self, horizon: WallTime) -> bool {
        self.slots > 0 || self.first_due().is_some_and(|due| due <= horizon)
    }

    fn demand(&self, now: WallTime, max_keys: usize, max_running: usize) -> Demand {
        let TaskKind {
            max_concurrent,
            max_per_key,
            ..
        } = self.kind;

        // A key whose entities are slow to take their outcomes must not fill all slots.
        let keeps_up = |key: &&Arc<str>| self.ending.get(*key).copied() <= max_per_key;
        let keys = self.ready_keys(now).filter(keeps_up);

        let wanted = keys.take(max_keys).map(|key| {
            let lanes = self.keys[key].lanes.iter();
            let due = lanes.filter(|lane| lane.first.due() <= now);
            let waiting = due.map(|lane| usize::from(lane.waiting)).sum::<usize>();

            // So that a growing backlog does not change the report.
            let limit = max_per_key.or(max_concurrent).unwrap_or(max_running);
            (Arc::clone(key), waiting.min(limit))
        });

        Demand {
            max_concurrent,
            max_per_key,
            room: self.free_slots(max_running),
            held: self.permits.clone(),
            wanted: wanted.collect(),
        }
    }
}

// The shards and their stored tasks.
impl TaskTable {
    pub(crate) fn new(kinds: &[TaskKind], max_running: usize, memory: &Arc<WorkShare>) -> Self {
        let queue = |kind: &TaskKind| KindQueue {
            kind: kind.clone(),
            keys: BTreeMap::new(),
            turns: BTreeMap::new(),
            next_turn: 0,
            slots: 0,
            reading: 0,
            memory: memory.open_account(),
            recent_size: None,
            permits: BTreeMap::new(),
            ending: BTreeMap::new(),
            counters: TaskCounters::default(),
        };

        Self {
            kinds: kinds.iter().map(|kind| (kind.name, queue(kind))).collect(),
            shards: BTreeMap::new(),
            released: BTreeSet::new(),
            jobs: Vec::new(),
            max_running,
            next_read: 0,
            needs_runner: false,
            needs_permits: false,
        }
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = &KindQueue> {
        self.kinds.values()
    }

    /// Returns the counters of the kind `name`, if this release has it.
    pub(crate) fn counters(&mut self, name: &str) -> Option<&mut TaskCounters> {
        Some(&mut self.kinds.get_mut(name)?.counters)
    }

    pub(crate) fn open_shard(&mut self, ownership: Ownership) {
        if self.kinds.is_empty() {
            return;
        }

        let shard = ShardTasks {
            ownership,
            is_active: false,
            is_discovered: false,
            inherited: None,
            taken: BTreeMap::new(),
            unfinished: 0,
            reads: BTreeSet::new(),
            deleted: VecDeque::new(),
            unknown_kinds: BTreeSet::new(),
        };
        self.shards.insert(ownership.shard, shard);

        self.jobs.push(Job::Recover(ownership));
        self.needs_runner = true;
    }

    /// Notes the tasks whose attempts the earlier owners of a shard have begun.
    pub(crate) fn end_recovery(&mut self, ownership: Ownership, inherited: BTreeSet<Position>) {
        if let Some(shard) = self.shard(ownership) {
            shard.inherited = Some(inherited);
            self.update_activity();
        }
    }

    /// Holds all shards except those that are `released`.
    pub(crate) fn hold_except(&mut self, released: BTreeSet<u32>) {
        self.released = released;
        self.update_activity();
    }

    fn update_activity(&mut self) {
        let mut held = BTreeSet::new();
        for (number, shard) in &mut self.shards {
            let is_active = shard.inherited.is_some() && self.released.contains(number);
            if is_active == shard.is_active {
                continue;
            }

            shard.is_active = is_active;
            shard.is_discovered = false;
            self.needs_runner = true;
            if is_active {
                self.jobs.push(Job::Discover(shard.ownership));
            } else {
                held.insert(*number);
            }
        }

        if !held.is_empty() {
            self.remove_lanes(|shard| held.contains(&shard));
        }
    }

    pub(crate) fn remove_shards(&mut self, is_lost: impl Fn(u32) -> bool, effects: &mut Effects) {
        for (_, shard) in self.shards.extract_if(.., |shard, _| is_lost(*shard)) {
            shard.interrupt(effects);
        }
        self.remove_lanes(is_lost);
    }

    fn remove_lanes(&mut self, is_lost: impl Fn(u32) -> bool) {
        for KindQueue { keys, turns, .. } in self.kinds.values_mut() {
            keys.retain(|_, queue| {
                queue.lanes.retain(|lane| !is_lost(lane.shard));
                !queue.lanes.is_empty()
            });
            turns.retain(|_, key| keys.contains_key(key));
        }
    }

    fn shard(&mut self, ownership: Ownership) -> Option<&mut ShardTasks> {
        let shard = self.shards.get_mut(&ownership.shard);
        shard.filter(|shard| shard.ownership == ownership)
    }

    pub(crate) fn is_open(&self, ownership: Ownership) -> bool {
        let shard = self.shards.get(&ownership.shard);
        shard.is_some_and(|shard| shard.ownership == ownership)
    }

    /// Returns the ownership of each shard, in the order of their numbers.
    pub(crate) fn ownerships(&self) -> impl Iterator<Item = Ownership> {
        self.shards.values().map(|shard| shard.ownership)
    }

    pub(crate) fn end_discovery(&mut self, ownership: Ownership) {
        if let Some(shard) = self.shard(ownership) {
            shard.is_discovered = true;
        }
    }

    pub(crate) fn is_discovering(&self) -> bool {
        let is_released = |number| self.released.contains(number);
        let mut shards = self.shards.iter();
        shards.any(|(number, shard)| is_released(number) && !shard.is_discovered)
    }

    pub(crate) fn unknown_kinds(&self) -> BTreeSet<&str> {
        let kinds = self.shards.values().flat_map(|shard| &shard.unknown_kinds);
        kinds.map(String::as_str).collect()
    }

    /// Notes that `task` may be stored. One of an unknown kind waits for another release.
    pub(crate) fn add_stored(&mut self, ownership: Ownership, task: TaskKey<'_>, now: WallTime) {
        self.needs_runner = true;

        let shard = self.shards.get_mut(&ownership.shard);
        let Some(shard) = shard.filter(|shard| shard.ownership == ownership) else {
            return;
        };
        if !shard.is_active {
            return;
        }

        if let Some(queue) = self.kinds.get_mut(task.kind) {
            queue.add_waiting(ownership.shard, task, 1, now);
        } else {
            shard.unknown_kinds.insert(task.kind.to_owned());
        }
    }

    /// Returns whether the kind of `task` has room for its key.
    pub(crate) fn has_room(&self, task: TaskKey<'_>, max_keys: usize) -> bool {
        let queue = self.kinds.get(task.kind);
        queue.is_none_or(|queue| queue.keys.len() < max_keys || queue.keys.contains_key(task.key))
    }

    /// Takes a slot for a `task` that is not durable yet, if it need not wait. Returns whether it
    /// has. The caller must then pass the task to [`begin_new`](Self::begin_new).
    ///
    /// It keeps the slot for as long as its write fails. So if the store has several `partitions`,
    /// half of the slots are left to durable tasks.
    pub(crate) fn try_take_slot(
        &mut self,
        ownership: Ownership,
        stored: &StoredTask,
        now: WallTime,
        partitions: usize,
    ) -> bool {
        let task = stored.summary.queue_key();
        let max_slots = self.max_running / partitions.min(2);
        let shard = self.shard(ownership);
        if task.position.due() > now || !shard.is_some_and(|shard| shard.can_start(task.position)) {
            return false;
        }

        match self.kinds.get_mut(task.kind) {
            Some(queue) if queue.has_spare_slot(max_slots, now) => {
                queue.slots += 1;
                queue.add_size(stored);
                true
            }
            _ => false,
        }
    }

    /// Clears an attempt of `task`, whose beginning the write `sequence` stores with the task.
    pub(crate) fn begin_new(&mut self, ownership: Ownership, task: Arc<StoredTask>, sequence: u64) {
        let shard = self.shard(ownership);
        let shard = shard.expect("only a task of an open shard gets a slot");

        let (abort, stop) = AbortHandle::new_pair();
        shard
            .taken
            .insert(task.summary.position, Taken::Begun(abort));
        shard.unfinished += 1;

        self.jobs.push(Job::Attempt(AttemptJob {
            ownership,
            task,
            stop,
            begun_in: Some(sequence),
        }));
        self.needs_runner = true;
    }

    /// Notes a task that has become durable.
    pub(crate) fn on_stored(&mut self, shard: u32, task: Arc<StoredTask>, now: WallTime) {
        let key = task.summary.queue_key();
        let Some(tasks) = self.shards.get_mut(&shard) else {
            return;
        };
        let Some(queue) = self.kinds.get_mut(key.kind) else {
            return;
        };
        if !tasks.can_start(key.position) {
            return;
        }
        self.needs_runner = true;

        let is_due = key.position.due() <= now;
        if is_due && queue.has_spare_slot(self.max_running, now) {
            queue.slots += 1;
            queue.add_size(&task);
            self.jobs.push(tasks.start(task));
        } else {
            queue.add_waiting(shard, key, usize::from(is_due), now);
        }
    }

    /// Notes that the deletion of a task is durable.
    pub(crate) fn on_deleted(&mut self, shard: u32, position: Position) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            if let Some(inherited) = &mut shard.inherited {
                inherited.remove(&position);
            }
            shard.deleted.push_back((self.next_read, position));
            shard.forget_deleted();
        }
    }

    /// Returns whether an attempt of the task at `position` may have begun, and has not ended.
    pub(crate) fn progress(&self, ownership: Ownership, position: Position) -> Progress {
        let shard = self.shards.get(&ownership.shard);
        // A release without any tasks does not look for the attempts of an earlier one.
        shard.map_or(Progress::MayHaveRun, |shard| shard.progress(position))
    }

    /// Keeps a task from being attempted further.
    pub(crate) fn stop(&mut self, ownership: Ownership, position: Position, effects: &mut Effects) {
        if let Some(shard) = self.shard(ownership)
            && let Some(Taken::Begun(attempt)) = shard.taken.insert(position, Taken::Stopped)
        {
            effects.push(Action::Interrupt(attempt));
        }
    }

    /// Decides about the task at `position`, which has a slot. Unless that is denied, the caller
    /// must [finish](Self::finish) it.
    pub(crate) fn clear(&mut self, ownership: Ownership, position: Position) -> Clearance {
        let Some(shard) = self.shard(ownership) else {
            return Clearance::Denied;
        };
        let Some(Taken::Assigned(attempt)) = shard.taken.get(&position) else {
            return Clearance::Denied;
        };
        if !shard.is_active {
            shard.taken.remove(&position);
            return Clearance::Denied;
        }

        let clearance = match shard.progress(position) {
            Progress::NotStarted => Clearance::Attempt,
            Progress::MayHaveRun => Clearance::EndInherited,
        };
        shard.taken.insert(position, Taken::Begun(attempt.clone()));
        shard.unfinished += 1;
        clearance
    }

    /// Notes that the end of a cleared attempt is stored.
    pub(crate) fn finish(&mut self, ownership: Ownership) {
        if let Some(shard) = self.shard(ownership) {
            shard.unfinished -= 1;
        }
    }

    /// Returns whether the end of an attempt in `shard` is not stored yet.
    pub(crate) fn has_unfinished(&self, shard: u32) -> bool {
        let shard = self.shards.get(&shard);
        shard.is_some_and(|shard| shard.unfinished > 0)
    }

    pub(crate) fn interrupt(&self, shard: u32, effects: &mut Effects) {
        if let Some(shard) = self.shards.get(&shard) {
            shard.interrupt(effects);
        }
    }

    /// Drops the attempts in the shards that no longer have one of these leased `epochs`.
    pub(crate) fn interrupt_unleased(&self, epochs: &[Option<u64>], effects: &mut Effects) {
        for (number, shard) in &self.shards {
            if epochs[*number as usize] != Some(shard.ownership.owner.epoch) {
                shard.interrupt(effects);
            }
        }
    }
}

// Slots, permits and reads.
impl TaskTable {
    /// Fills the free slots of the kinds that need no permits.
    pub(crate) fn fill_slots(&mut self, now: WallTime) {
        let mut served = BTreeSet::new();
        for (name, queue) in &mut self.kinds {
            if queue.kind.is_limited() {
                continue;
            }

            while queue.free_slots(self.max_running) > 0 {
                let Some(key) = queue.ready_keys(now).next().cloned() else {
                    break;
                };
                queue.take_turn(&key, now);
                served.insert((*name, key));
            }
        }

        for (kind, key) in served {
            self.read_lanes(kind, &key, now);
        }
    }

    /// Fills a slot for each of `permits` that is still needed.
    pub(crate) fn use_permits(&mut self, permits: &[Permit], now: WallTime) {
        for Permit { kind, key } in permits {
            if let Some(queue) = self.kinds.get_mut(&**kind)
                && queue.free_slots(self.max_running) > 0
            {
                queue.take_turn(key, now);
            }
        }

        for Permit { kind, key } in permits {
            self.read_lanes(kind, key, now);
        }
        self.needs_runner = true;
    }

    /// Returns the permit of an attempt, which keeps its slot until its end is stored.
    pub(crate) fn end_attempt(&mut self, kind: &str, key: &Arc<str>) {
        let queue = self.kinds.get_mut(kind).expect("the kinds do not change");
        subtract(&mut queue.permits, key, 1);
        if queue.kind.max_per_key.is_some() {
            *queue.ending.entry(Arc::clone(key)).or_default() += 1;
        }

        self.needs_permits |= queue.kind.is_limited();
    }

    /// Frees the slot of an attempt whose end is stored.
    pub(crate) fn free_slot(&mut self, task: &StoredTask) {
        let queue = self
            .kinds
            .get_mut(&*task.summary.kind)
            .expect("the kinds do not change");
        subtract(&mut queue.ending, &task.summary.key, 1);
        queue.memory.resize(task.running_size(), 0);
        queue.slots -= 1;

        // Only a waiting task or the limiter has a use for the slot.
        self.needs_runner |= queue.key_count() > 0 || queue.kind.is_limited();
    }

    fn read_lanes(&mut self, kind: &str, key: &Arc<str>, now: WallTime) {
        let Some(queue) = self.kinds.get_mut(kind) else {
            return;
        };

        let waiting = queue.keys.get_mut(key).into_iter();
        let lanes = waiting.flat_map(|waiting| waiting.lanes.extract_if(.., |lane| lane.slots > 0));
        for lane in lanes {
            let shard = self
                .shards
                .get_mut(&lane.shard)
                .expect("a lost shard has no lanes");
            shard.reads.insert(self.next_read);

            self.jobs.push(Job::Read(LaneRead {
                ownership: shard.ownership,
                kind: queue.kind.name,
                key: Arc::clone(key),
                first: lane.first,
                slots: lane.slots.into(),
                number: self.next_read,
            }));
            self.next_read += 1;
        }

        queue.schedule(key, now);
    }

    /// Starts the `tasks` that `read` has slots for. The lane continues at `rest` after them.
    pub(crate) fn end_read(
        &mut self,
        read: &LaneRead,
        mut tasks: VecDeque<StoredTask>,
        rest: Option<Position>,
        now: WallTime,
    ) {
        let queue = self
            .kinds
            .get_mut(read.kind)
            .expect("the kinds do not change");
        let mut unused = read.slots;
        queue.reading -= read.slots;

        let shard = self.shards.get_mut(&read.ownership.shard);
        if let Some(shard) = shard.filter(|shard| shard.ownership == read.ownership) {
            tasks.retain(|task| shard.can_start(task.summary.position));
            let rest = rest.filter(|_| shard.is_active);

            let is_due = |task: &StoredTask| task.summary.position.due() <= now;
            while unused > 0
                && queue.memory.room(1) > 0
                && let Some(task) = tasks.pop_front_if(|task| is_due(task))
            {
                queue.add_size(&task);
                self.jobs.push(shard.start(Arc::new(task)));
                unused -= 1;
            }

            if let Some(position) = tasks.front().map(|task| task.summary.position).or(rest) {
                let due = tasks.iter().filter(|task| is_due(task)).count();
                // A full page suggests more, so the next read can be longer.
                let count = if rest.is_some() { 2 * due } else { due };
                let next = TaskKey {
                    position,
                    ..read.first()
                };
                queue.add_waiting(read.ownership.shard, next, count, now);
            }

            shard.reads.remove(&read.number);
            shard.forget_deleted();
        }

        queue.slots -= unused;
        subtract(&mut queue.permits, &read.key, unused);
        self.needs_runner = true;
    }

    pub(crate) fn take_jobs(&mut self) -> Vec<Job> {
        // Only the runner waits for due times, so it also speaks for the kinds with limits.
        let has_limits = self.kinds().any(|queue| queue.kind.is_limited());
        self.needs_permits |= has_limits;
        take(&mut self.jobs)
    }

    /// Returns whether the runner must be woken, once for each time that work has arrived.
    pub(crate) fn take_needs_runner(&mut self) -> bool {
        take(&mut self.needs_runner)
    }

    /// Returns whether the demand must be reported again, once for each possible change.
    pub(crate) fn take_needs_permits(&mut self) -> bool {
        take(&mut self.needs_permits)
    }

    /// Returns when the next key becomes ready.
    pub(crate) fn next_due(&self, now: WallTime) -> Option<WallTime> {
        let later = KeyTurn {
            at: now.successor(),
            number: 0,
        };
        let next_turns = self
            .kinds()
            .filter_map(|queue| queue.turns.range(later..).next());
        next_turns.map(|(turn, _)| turn.at).min()
    }

    /// Returns what each limited kind holds, and what the first `max_keys` of its keys want.
    pub(crate) fn demand(&mut self, now: WallTime, max_keys: usize) -> BTreeMap<Arc<str>, Demand> {
        let mut demands = BTreeMap::new();
        for (name, queue) in &mut self.kinds {
            if !queue.kind.is_limited() {
                continue;
            }

            let demand = loop {
                let demand = queue.demand(now, max_keys, self.max_running);

                // The due lanes of these keys were lost with their shards.
                let idle = demand.wanted.iter().filter(|(_, count)| **count == 0);
                if idle.clone().next().is_none() {
                    break demand;
                }

                for (key, _) in idle {
                    queue.schedule(key, now);
                }
                self.needs_runner = true;
            };
            demands.insert((*name).into(), demand);
        }

        demands
    }
}

impl TaskTable {
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        for queue in self.kinds() {
            ensure(
                queue.slots <= self.max_running,
                "a kind of task has at most `max_running_tasks` slots",
            )?;

            ensure(
                queue.reading <= queue.slots
                    && (queue.reading == queue.slots) == (queue.memory.used() == 0),
                "exactly the tasks that have slots and have been read take memory",
            )?;

            let held = queue.permits.values().chain(queue.ending.values());
            ensure(
                held.sum::<usize>() <= queue.slots,
                "each permit and each ending attempt has a slot",
            )?;

            ensure(
                queue.turns.len() == queue.keys.len(),
                "each turn belongs to a key that waits",
            )?;
            for (key, waiting) in &queue.keys {
                let turn = waiting.turn.and_then(|turn| queue.turns.get(&turn));
                ensure(turn == Some(key), "each key that waits has a turn")?;

                let is_active = |lane: &TaskLane| {
                    let shard = self.shards.get(&lane.shard);
                    shard.is_some_and(|shard| shard.is_active)
                };
                ensure(
                    !waiting.lanes.is_empty() && waiting.lanes.iter().all(is_active),
                    "a key waits only for tasks in active shards",
                )?;
            }
        }

        Ok(())
    }
}
