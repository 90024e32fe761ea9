//! The records that start, move and end a task, and what follows once they are durable.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::durable::attempt::{TaskError, TaskState};
use crate::durable::runtime::hosted_type::{HostedType, State};
use crate::durable::schedule::millis;
use crate::durable::shard::commit::{Commit, TaskChange};
use crate::durable::shard::state::Ownership;
use crate::durable::store::records::{EntityKeys, Position, decode, encode};
use crate::durable::store::task_records::{StoredTask, TaskSummary};
use crate::durable::wire::Refusal;

impl Commit {
    pub(crate) fn put_task(&mut self, task: Arc<StoredTask>) {
        let summary = &task.summary;
        if let Some(key) = summary.failing_key() {
            self.put(key, encode(summary));
        }
        self.put(
            EntityKeys(&summary.entity).task(&summary.name, summary.position),
            encode(summary),
        );
        self.put(summary.queue_key().encode(), encode(&task));
        self.task_changes.push(TaskChange::Stored(task));
    }

    pub(crate) fn delete_task(&mut self, summary: &TaskSummary) {
        if let Some(key) = summary.failing_key() {
            self.delete(key);
        }
        self.delete(EntityKeys(&summary.entity).task(&summary.name, summary.position));
        self.delete(summary.queue_key().encode());
        self.task_changes
            .push(TaskChange::Deleted(summary.position));
    }
}

impl HostedType {
    /// Adds the end of `task` to `commit`. The caller must pass `result` to its handler.
    pub(crate) fn end_task(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        task: &StoredTask,
        result: &Result<Bytes, TaskError>,
    ) {
        commit.delete_task(&task.summary);
        let (mut summary, now) = (task.summary.clone(), self.wall_time());
        summary.position.due = now;
        summary.state = TaskState::after(result);
        summary.attempts = summary
            .attempts
            .saturating_add(u32::from(summary.state != TaskState::Cancelled));
        if let Err(error) = result {
            summary.set_error(&error.to_string());
        }
        let retention = self.config.task_retention;
        if !retention.is_zero() {
            let key = EntityKeys(&summary.entity).ended_task(summary.position);
            self.add_expiry(
                commit,
                ownership,
                &key,
                now.saturating_add(millis(retention)),
                retention,
            );
            commit.put(key, encode(&summary));
        }
        let is_harmless = matches!(
            result,
            Ok(_)
                | Err(TaskError::Cancelled {
                    may_have_run: false
                })
        );
        commit.task_changes.push(TaskChange::Ended {
            kind: Arc::clone(&summary.kind),
            is_completed: summary.state == TaskState::Completed,
        });
        if task.callback.is_none() && !is_harmless {
            commit
                .task_changes
                .push(TaskChange::Unnoticed(Box::new(summary)));
        }
    }

    pub(crate) fn add_cancellation(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        task: &StoredTask,
        may_have_run: bool,
    ) {
        let result = Err(TaskError::Cancelled { may_have_run });
        self.end_task(commit, ownership, task, &result);
        if let Some(body) = task.outcome(&self.name, result) {
            self.enqueue_outcome(commit, ownership, &task.summary.entity, Arc::new(body));
        }
    }

    /// Stops the tasks that `commit` cancels, and adds their records, whose size it already has.
    /// Only under the lock is it certain whether an attempt has begun.
    pub(crate) fn stop_cancelled(
        &self,
        state: &mut State,
        ownership: Ownership,
        commit: &mut Commit,
    ) {
        let size = commit.size;
        for task in std::mem::take(&mut commit.cancelled_tasks) {
            let position = task.summary.position;
            // An earlier owner has left no record of the attempt that it may have begun.
            let may_have_run = state.tasks.stop(ownership, position)
                || task.delay.is_some()
                || position.id.generation != ownership.generation;
            self.add_cancellation(commit, ownership, &task, may_have_run);
        }
        commit.size = size;
    }

    /// Reads the pending task `name` of `entity`, without its arguments.
    pub(crate) async fn read_task(
        &self,
        ownership: Ownership,
        entity: &str,
        name: &str,
        position: Position,
    ) -> Result<StoredTask, Refusal> {
        let missing =
            || Refusal::failed(format_args!("the task {name:?} is missing from the store"));
        let summary = self
            .get(ownership, EntityKeys(entity).task(name, position))
            .await?;
        let summary: TaskSummary = decode(&summary.ok_or_else(missing)?)?;
        let task = self.get(ownership, summary.queue_key().encode()).await?;
        Ok(StoredTask {
            payload: Bytes::new(),
            ..decode(&task.ok_or_else(missing)?)?
        })
    }

    pub(crate) fn on_tasks_written(&self, state: &mut State, shard: u32, changes: Vec<TaskChange>) {
        let now = self.wall_time();
        for change in changes {
            match change {
                TaskChange::Stored(task) => {
                    state.tasks.on_stored(shard, task, now);
                    self.wake.tasks.notify_one();
                }
                TaskChange::Deleted(position) => state.tasks.on_deleted(shard, position),
                TaskChange::Ended { kind, is_completed } => {
                    if let Some(queue) = state.tasks.kind(&kind) {
                        match is_completed {
                            true => queue.counters.completed += 1,
                            false => queue.counters.unsuccessful += 1,
                        }
                    }
                }
                // Each is logged, because an effect may have happened of which nothing else knows.
                TaskChange::Unnoticed(summary) => tracing::warn!(
                    entity_type = &*self.name,
                    key = &*summary.entity,
                    task = summary.name,
                    idempotency_key = summary.idempotency_key(&self.name),
                    error = summary.error,
                    "a task without a handler has not succeeded"
                ),
            }
        }
    }

    /// Describes the tasks that run, or that are due within the longest default backoff. Moves
    /// `due_by` up to the outcomes in the queue.
    pub(crate) fn unfinished_tasks(&self, state: &State, due_by: &mut u64) -> Vec<String> {
        *due_by = self.latest_outcome.load(Ordering::Relaxed).max(*due_by);
        let (name, soon) = (&self.name, self.wall_time() + 60_000);
        let is_discovering = state.tasks.is_discovering();
        let kinds = state.tasks.kinds();
        let busy = kinds.filter(|it| {
            is_discovering || it.slots > 0 || it.first_due().is_some_and(|due| due <= soon)
        });
        let kinds = busy
            .map(|it| it.kind.name)
            .chain(state.tasks.unknown_kinds());
        kinds
            .map(|kind| format!("a task `{kind}` of {name} has not ended"))
            .collect()
    }
}
