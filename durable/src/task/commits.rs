//! The records that start, move and end a task.

use std::sync::Arc;

use bytes::Bytes;

use crate::attempt::{TaskError, TaskState};
use crate::shard::commit::{Commit, Progress, TaskChange};
use crate::shard::context::CommitContext;
use crate::store::records::Position;
use crate::store::records::{EntityKeys, encode};
use crate::store::task_records::{StoredTask, TaskSummary};

impl Commit {
    pub(crate) fn put_task(&mut self, task: Arc<StoredTask>) {
        let summary = &task.summary;
        if let Some(key) = summary.failing_key() {
            self.put(key, encode(summary));
        }
        let entity_key = EntityKeys(&summary.entity).task(&summary.name, summary.position);
        self.put(entity_key, encode(summary));
        self.put(summary.queue_key().encode(), encode(&task));

        self.task_changes.push(TaskChange::Stored(task));
    }

    /// Stores that an attempt of `task` begins, so that the next owner knows of it after a crash.
    pub(crate) fn begin_attempt(&mut self, task: &TaskSummary) {
        self.put(task.attempt_key(), encode(&task.entity));
    }

    pub(crate) fn delete_task(&mut self, summary: &TaskSummary) {
        if let Some(key) = summary.failing_key() {
            self.delete(key);
        }
        self.delete(EntityKeys(&summary.entity).task(&summary.name, summary.position));
        self.delete(summary.queue_key().encode());
        self.delete(summary.attempt_key());

        self.task_changes
            .push(TaskChange::Deleted(summary.position));
    }
}

impl CommitContext<'_> {
    /// Adds the end of `task` to `commit`. The caller must pass `result` to its handler.
    pub(crate) fn end_task(
        self,
        commit: &mut Commit,
        task: &StoredTask,
        result: &Result<Bytes, TaskError>,
    ) {
        commit.delete_task(&task.summary);

        let mut summary = task.summary.clone();
        summary.position = Position::due_at(self.now, summary.position.id);
        summary.state = TaskState::after(result);
        if summary.state != TaskState::Cancelled {
            summary.attempts = summary.attempts.saturating_add(1);
        }
        if let Err(error) = result {
            summary.set_error(&error.to_string());
        }

        let retention = self.settings.config.task_retention;
        if !retention.is_zero() {
            let key = EntityKeys(&summary.entity).ended_task(summary.position);
            self.add_expiry(commit, &key, retention);
            commit.put(key, encode(&summary));
        }

        commit.task_changes.push(TaskChange::Ended {
            kind: Arc::clone(&summary.kind),
            is_completed: summary.state == TaskState::Completed,
        });

        let is_harmless = match result {
            Ok(_) => true,
            Err(TaskError::Cancelled { may_have_run }) => !may_have_run,
            Err(_) => false,
        };
        if task.callback.is_none() && !is_harmless {
            let unnoticed = TaskChange::Unnoticed(Box::new(summary));
            commit.task_changes.push(unnoticed);
        }
    }

    /// Has the engine cancel the pending `task` with `commit`, and reserves the room for that.
    pub(crate) fn request_cancellation(
        self,
        commit: &mut Commit,
        task: StoredTask,
        progress: Progress,
    ) {
        let mut largest = Commit::default();
        self.cancel_task(&mut largest, &task, Progress::MayHaveRun);
        commit.size += largest.size;
        commit.cancelled_tasks.push((task, progress));
    }

    /// Adds the end of a cancelled `task` to `commit`, and the outcome for its handler.
    pub(crate) fn cancel_task(self, commit: &mut Commit, task: &StoredTask, progress: Progress) {
        let may_have_run = progress == Progress::MayHaveRun;
        let result = Err(TaskError::Cancelled { may_have_run });
        self.end_task(commit, task, &result);

        if let Some(body) = task.outcome(result) {
            self.enqueue_outcome(commit, &task.summary.entity, Arc::new(body));
        }
    }
}
