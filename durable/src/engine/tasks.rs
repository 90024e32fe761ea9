//! The transitions of the task runner: which tasks to read and to attempt, and their permits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::Engine;
use crate::effects::Action;
use crate::shard::commit::{Commit, Progress, TaskChange};
use crate::shard::state::Ownership;
use crate::store::records::Position;
use crate::store::task_records::{StoredTask, TaskKey, TaskSummary};
use crate::task::table::{Clearance, Job, LaneRead};
use crate::wall_time::{Now, WallTime};
use crate::wire::{Demand, Permit, Refusal};

/// Whether this node has the lease on any shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lease {
    Held,
    Lapsed,
}

/// How an attempt counts in the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    Succeeded,
    Failed,
    Interrupted,
}

/// What the task runner does with a task that has a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Beginning {
    /// It attempts the task once the write with this sequence number is durable.
    AfterWrite(u64),
    /// It stores the end of the attempt that an earlier owner has begun.
    Inherited,
    /// It stores a later time for the task, which frees the slot.
    Postponed,
}

/// What the task runner does next.
pub(crate) struct Jobs {
    pub(crate) jobs: Vec<Job>,
    /// The wall time at which more is due without a wake-up.
    pub(crate) wake_at: Option<WallTime>,
}

impl Engine {
    pub(crate) fn poll_jobs(&mut self, wall_time: WallTime, lease: Lease) -> Jobs {
        if lease == Lease::Held {
            self.tasks.fill_slots(wall_time);
        }

        Jobs {
            jobs: self.tasks.take_jobs(),
            wake_at: self.tasks.next_due(wall_time),
        }
    }

    /// Drops the attempts in the shards that no longer have one of these leased `epochs`.
    pub(crate) fn on_leases(&mut self, epochs: &[Option<u64>]) {
        self.tasks.interrupt_unleased(epochs, &mut self.effects);
    }

    /// Keeps attempts from beginning in all shards except those that are `released`.
    pub(crate) fn hold_tasks_except(&mut self, released: BTreeSet<u32>) {
        self.tasks.hold_except(released);
    }

    /// Returns whether the end of an attempt in `shard` is not stored yet.
    pub(crate) fn has_unfinished_attempts(&self, shard: u32) -> bool {
        self.tasks.has_unfinished(shard)
    }

    pub(crate) fn interrupt_attempts(&mut self, shard: u32) {
        self.tasks.interrupt(shard, &mut self.effects);
    }

    /// Drops all attempts, and ends the other jobs.
    pub(crate) fn close_tasks(&mut self) {
        self.tasks.remove_shards(|_| true, &mut self.effects);
    }

    /// Returns whether the jobs in the shard of `ownership` should continue.
    pub(crate) fn runs_tasks(&self, ownership: Ownership) -> bool {
        self.tasks.is_open(ownership)
    }

    /// Notes the attempts that a [`Job::Recover`] has found.
    pub(crate) fn on_attempts_recovered(
        &mut self,
        ownership: Ownership,
        begun: BTreeSet<Position>,
    ) {
        self.tasks.end_recovery(ownership, begun);
    }

    /// Notes that `task` may be stored, and after it others of its kind and key.
    pub(crate) fn on_task_found(
        &mut self,
        wall_time: WallTime,
        ownership: Ownership,
        task: TaskKey<'_>,
    ) {
        self.tasks.add_stored(ownership, task, wall_time);
    }

    /// Notes that a [`Job::Discover`] has found the first task of each lane.
    pub(crate) fn on_tasks_discovered(&mut self, ownership: Ownership) {
        self.tasks.end_discovery(ownership);
    }

    /// Starts the `tasks` that `read` has slots for. The lane continues at `rest` after them.
    pub(crate) fn on_lane_read(
        &mut self,
        wall_time: WallTime,
        read: &LaneRead,
        mut tasks: VecDeque<StoredTask>,
        rest: Option<Position>,
    ) {
        // The store can show a write that it has not acknowledged.
        if let Ok(shard) = self.shards.owned(read.ownership) {
            tasks.retain(|task| {
                shard
                    .unwritten(&task.summary.queue_key().encode())
                    .is_none()
            });
        }

        self.tasks.end_read(read, tasks, rest, wall_time);
    }

    /// Frees the slots of `read`, which other partitions can use. The lane is out of the table
    /// until the caller passes its first task to [`on_task_found`](Self::on_task_found).
    pub(crate) fn on_lane_failed(&mut self, wall_time: WallTime, read: &LaneRead) {
        self.tasks.end_read(read, VecDeque::new(), None, wall_time);
    }

    /// Gives slots to the tasks of `commit` that need not wait, and returns those tasks. It adds
    /// the beginnings of their attempts to `commit`, which saves a write for each.
    pub(super) fn begin_new_tasks(
        &mut self,
        now: Now,
        ownership: Ownership,
        commit: &mut Commit,
    ) -> Vec<Arc<StoredTask>> {
        let mut begun = Vec::new();
        // A beginning is smaller than its task, so the beginnings at most double the size.
        if 2 * commit.size > self.settings.max_write_size {
            return begun;
        }

        let partitions = self.settings.partitions.count();
        for change in &commit.task_changes {
            // A suspect must get its turn first.
            if let TaskChange::Stored(task) = change
                && !task.is_suspect()
                && self
                    .tasks
                    .try_take_slot(ownership, task, now.wall, partitions)
            {
                begun.push(Arc::clone(task));
            }
        }

        for task in &begun {
            commit.begin_attempt(&task.summary);
        }
        begun
    }

    /// Stores that an attempt of `task` begins. Returns `None` and frees the slot if it must not.
    pub(crate) fn begin_attempt(
        &mut self,
        now: Now,
        ownership: Ownership,
        task: &StoredTask,
    ) -> Option<Beginning> {
        self.clear_task(ownership, task, |this| {
            let mut commit = Commit::default();
            commit.begin_attempt(&task.summary);

            let sequence = this.add_to_write(now, ownership, commit);
            Beginning::AfterWrite(sequence.expect("only an owned shard clears an attempt"))
        })
    }

    /// Like [`begin_attempt`](Self::begin_attempt), for a task that cannot run yet.
    pub(crate) fn postpone_attempt(
        &mut self,
        ownership: Ownership,
        task: &StoredTask,
    ) -> Option<Beginning> {
        self.clear_task(ownership, task, |_| Beginning::Postponed)
    }

    fn clear_task(
        &mut self,
        ownership: Ownership,
        task: &StoredTask,
        begin: impl FnOnce(&mut Self) -> Beginning,
    ) -> Option<Beginning> {
        match self.tasks.clear(ownership, task.summary.position) {
            Clearance::Attempt => Some(begin(self)),
            Clearance::EndInherited => Some(Beginning::Inherited),
            Clearance::Denied => {
                self.tasks
                    .end_attempt(&task.summary.kind, &task.summary.key);
                self.tasks.free_slot(task);
                None
            }
        }
    }

    /// Makes the waiting `task` due now, and returns the sequence number of that write. Returns
    /// `None` if it is due or running anyway.
    pub(crate) fn retry_task(
        &mut self,
        now: Now,
        ownership: Ownership,
        task: &StoredTask,
    ) -> Result<Option<u64>, Refusal> {
        self.check_owned(ownership)?;

        let position = task.summary.position;
        let is_waiting = self.tasks.progress(ownership, position) == Progress::NotStarted;
        let Some(retried) = task.retried(now.wall).filter(|_| is_waiting) else {
            return Ok(None);
        };
        self.tasks.stop(ownership, position, &mut self.effects);

        let mut commit = Commit::default();
        commit.delete_task(&task.summary);
        commit.put_task(Arc::new(retried));
        self.add_to_write(now, ownership, commit).map(Some)
    }

    /// Returns the permit of an attempt of `task`, which keeps its slot.
    pub(crate) fn on_attempt_ended(&mut self, task: &TaskSummary, result: AttemptResult) {
        self.tasks.end_attempt(&task.kind, &task.key);

        if let Some(counters) = self.tasks.counters(&task.kind) {
            counters.attempts += 1;
            counters.failures += u64::from(result == AttemptResult::Failed);
        }
    }

    /// Frees the slot of an attempt of `task`, once its end is durable or its shard is lost.
    pub(crate) fn on_attempt_stored(&mut self, ownership: Ownership, task: &StoredTask) {
        self.tasks.finish(ownership);
        self.tasks.free_slot(task);
    }

    /// Returns what each limited kind holds, and what the first `max_keys` of its keys want.
    pub(crate) fn demand(
        &mut self,
        wall_time: WallTime,
        max_keys: usize,
    ) -> BTreeMap<Arc<str>, Demand> {
        self.tasks.demand(wall_time, max_keys)
    }

    pub(crate) fn on_permits(&mut self, wall_time: WallTime, permits: &[Permit]) {
        self.tasks.use_permits(permits, wall_time);
    }

    /// Handles a `change` in `shard` that has become durable.
    pub(super) fn on_task_change(&mut self, now: Now, shard: u32, change: TaskChange) {
        match change {
            TaskChange::Stored(task) => self.tasks.on_stored(shard, task, now.wall),
            TaskChange::Deleted(position) => self.tasks.on_deleted(shard, position),
            TaskChange::Ended { kind, is_completed } => match self.tasks.counters(&kind) {
                Some(counters) if is_completed => counters.completed += 1,
                Some(counters) => counters.unsuccessful += 1,
                None => {}
            },
            TaskChange::Unnoticed(summary) => self.effects.push(Action::LogUnnoticed(summary)),
        }
    }
}
