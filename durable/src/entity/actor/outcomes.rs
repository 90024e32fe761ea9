//! How an [`EntityActor`] ends its tasks, answers messages, and handles outcomes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::EntityActor;
use super::execution::accept;
use crate::attempt::TaskError;
use crate::entity::activation::handler::Origin;
use crate::entity::activation::pending_tasks::PendingTasks;
use crate::entity::definition::Output;
use crate::shard::commit::Commit;
use crate::store::records::{Address, Body, EntityKeys, Position, ShardKey, StepReply};
use crate::store::task_records::{Source, StoredTask};
use crate::wire::{AttemptEnd, Message, Refusal, Sequel, not_owned};
use crate::workers::dedup::SenderId;

impl EntityActor {
    /// Stores the end of an attempt, unless that has been done or the task was cancelled.
    pub(super) async fn on_attempt_end(&mut self, end: &AttemptEnd) -> Result<(), Refusal> {
        self.enter().await?;
        if end.owner != self.shard.ownership.owner {
            return Err(not_owned());
        }

        if matches!(end.sequel, Sequel::End(_)) && end.task.callback.is_some() {
            self.activation = match self.take_activation().await {
                // If the outcome were postponed, commands would see neither it nor the task.
                Err(refusal @ Refusal::Unavailable(_)) => return Err(refusal),
                loaded => loaded.ok(),
            };
        }

        let name = &*end.task.summary.name;
        let position = end.task.summary.position;
        let is_pending = match self.tasks_in_memory(position) {
            Some(tasks) => tasks.take(name, position),
            None => {
                let key = EntityKeys(&self.key).task(name, position);
                self.shard.get(key).await?.is_some()
            }
        };
        if !is_pending {
            return Ok(());
        }

        let stored = match &end.sequel {
            Sequel::End(result) => self.on_task_end(&end.task, result).await,
            Sequel::Retry(next) => {
                if let Some(tasks) = self.tasks_in_memory(position) {
                    tasks.insert(name, next.summary.position);
                }
                self.commit_records(|_, commit| {
                    commit.delete_task(&end.task.summary);
                    commit.put_task(Arc::clone(next));
                    Ok(())
                })
            }
        };

        if stored.is_err() {
            // The pending tasks in memory have changed, but the stored ones have not.
            self.activation = None;
        }
        stored
    }

    /// Returns the loaded tasks, if the one at `position` would be among them.
    fn tasks_in_memory(&mut self, position: Position) -> Option<&mut PendingTasks> {
        let activation = self.activation.as_mut()?;
        let is_outlived = activation.marks.has_outlived(position.id);
        (!is_outlived).then(|| &mut activation.instance.scope().pending_tasks)
    }

    async fn on_task_end(
        &mut self,
        task: &StoredTask,
        result: &Result<Bytes, TaskError>,
    ) -> Result<(), Refusal> {
        let consume = |this: &Self, commit: &mut Commit| {
            this.shard.context().end_task(commit, task, result);
            Ok(())
        };
        let Some(mut body) = task.outcome(result.clone()) else {
            return self.commit_records(consume);
        };

        let limit = self.host.config().attempt_timeout;
        if self.activation.is_some() {
            let has_committed = self.try_outcome(&body, limit, consume).await?;
            if has_committed {
                return Ok(());
            }
        }

        self.make_migratable(&mut body, &task.payload, 0);
        self.postpone(Arc::new(body), consume)
    }

    /// Adds what another release needs to migrate the result in `body`. That includes `command`, if
    /// it fits into a commit with `used` bytes.
    fn make_migratable(&self, body: &mut Body, command: &Bytes, used: usize) {
        let size = used + body.size() + command.len();
        let has_room = size <= self.host.engine.settings.max_task_size();

        if let Some(Ok(reply)) = body.outcome.as_mut().map(|outcome| &mut outcome.result) {
            let whole = StepReply {
                entity_type: self.host.name().to_string(),
                command: if has_room {
                    command.clone()
                } else {
                    Bytes::new()
                },
                reply: reply.clone(),
            };
            *reply = whole.encode();
        }
    }

    /// Runs the handler of an outcome, and returns whether it has committed.
    pub(super) async fn try_outcome(
        &mut self,
        body: &Body,
        timeout: Duration,
        consume: impl FnOnce(&Self, &mut Commit) -> Result<(), Refusal>,
    ) -> Result<bool, Refusal> {
        let finish = |this: &Self, commit: &mut Commit, output: &Output| {
            accept(output)?;
            consume(this, commit)
        };

        let origin = Origin::of_outcome(body, timeout);
        match self.execute(&body.payload, origin, finish).await {
            Err(refusal @ Refusal::Unavailable(_)) => Err(refusal),
            result => Ok(result.is_ok()),
        }
    }

    /// Moves an outcome to this entity's own queue, where it holds up nothing else.
    pub(super) fn postpone(
        &mut self,
        body: Arc<Body>,
        consume: impl FnOnce(&Self, &mut Commit) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.commit_records(|this, commit| {
            this.shard
                .context()
                .enqueue_outcome(commit, &this.key, body);
            consume(this, commit)
        })
    }

    /// Handles an outcome from this entity's own queue, unless it has left that.
    pub(super) async fn on_postponed(
        &mut self,
        entry: &Message,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        let key = ShardKey::Queue(entry.position).encode();
        if self.shard.get(key.clone()).await?.is_none() {
            return Ok(());
        }

        let finish = |this: &Self, commit: &mut Commit, output: &Output| {
            let to = Address::entity(this.host.name(), &this.key);
            commit.delete(key);
            commit.remove_timer(
                this.shard.number(),
                Arc::clone(&this.key),
                to,
                entry.position,
            );
            accept(output)
        };

        let body = &*entry.body;
        let origin = Origin::of_outcome(body, timeout);
        self.execute(&body.payload, origin, finish).await.map(drop)
    }

    /// Adds the answer to `message` to `commit`, if its sender waits for one. Otherwise, an `Err`
    /// is a failure. A discarded message has no `output`.
    pub(super) fn answer(
        &self,
        commit: &mut Commit,
        sender: SenderId<'_>,
        message: &Body,
        output: Option<&Output>,
    ) -> Result<(), Refusal> {
        let Some(callback) = &message.callback else {
            return output.map_or(Ok(()), accept);
        };

        let result = match output {
            None => Err(TaskError::Cancelled {
                may_have_run: false,
            }),
            Some(Output {
                rejection: Some(reason),
                ..
            }) => Err(TaskError::Refused(reason.clone())),
            Some(output) => {
                let settings = &self.host.engine.settings;
                settings.limit_result(callback, Ok(output.reply.clone()))
            }
        };

        let mut body = callback.body(result, Source::Message, self.host.tracer().current());
        self.make_migratable(&mut body, &message.payload, commit.size);

        let to = Address::entity(&sender.entity_type.into(), &sender.key.into());
        self.shard
            .context()
            .enqueue_message(commit, Arc::clone(&self.key), to, body);
        Ok(())
    }
}
