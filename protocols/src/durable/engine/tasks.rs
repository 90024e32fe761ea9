//! The transitions of the task runner: which tasks to read and to attempt, and their permits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::Engine;
use crate::durable::effects::Action;
use crate::durable::schedule::Now;
use crate::durable::shard::commit::TaskChange;
use crate::durable::shard::state::Ownership;
use crate::durable::store::records::Position;
use crate::durable::store::task_records::{StoredTask, TaskKey, TaskSummary};
use crate::durable::task::table::{Job, LaneRead};
use crate::durable::wire::{Demand, Permit};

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

/// What the task runner does next.
pub(crate) struct Jobs {
    pub(crate) jobs: Vec<Job>,
    /// The wall time at which more is due without a wake-up.
    pub(crate) wake_at: Option<u64>,
}

impl Engine {
    pub(crate) fn poll_jobs(&mut self, wall_time: u64, lease: Lease) -> Jobs {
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

    /// Drops all attempts, and ends the other jobs.
    pub(crate) fn close_tasks(&mut self) {
        self.tasks.remove_shards(|_| true, &mut self.effects);
    }

    /// Returns whether the jobs in the shard of `ownership` should continue.
    pub(crate) fn runs_tasks(&self, ownership: Ownership) -> bool {
        self.tasks.is_open(ownership)
    }

    /// Notes that `task` may be stored, and after it others of its kind and key.
    pub(crate) fn on_task_found(
        &mut self,
        wall_time: u64,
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
        wall_time: u64,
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
    pub(crate) fn on_lane_failed(&mut self, wall_time: u64, read: &LaneRead) {
        self.tasks.end_read(read, VecDeque::new(), None, wall_time);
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
    pub(crate) fn on_attempt_stored(&mut self, task: &TaskSummary) {
        self.tasks.free_slot(&task.kind, &task.key);
    }

    /// Returns what each limited kind holds, and what the first `max_keys` of its keys want.
    pub(crate) fn demand(&mut self, wall_time: u64, max_keys: usize) -> BTreeMap<Arc<str>, Demand> {
        self.tasks.demand(wall_time, max_keys)
    }

    pub(crate) fn on_permits(&mut self, wall_time: u64, permits: &[Permit]) {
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
