//! How an [`EntityActor`] ends its tasks, answers messages, and handles outcomes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::activation::Origin;
use super::actor::{EntityActor, accept};
use super::definition::Output;
use crate::durable::attempt::TaskError;
use crate::durable::shard::commit::Commit;
use crate::durable::store::records::{Address, Body, EntityKeys, ShardKey, StepReply};
use crate::durable::store::task_records::StoredTask;
use crate::durable::wire::{AttemptEnd, Message, Refusal, Sequel, not_owned};
use crate::durable::workers::inbox::SenderId;

impl EntityActor {
    /// Stores the end of an attempt, unless that has been done or the task was cancelled.
    pub(super) async fn on_attempt_end(&mut self, end: &AttemptEnd) -> Result<(), Refusal> {
        self.enter().await?;
        if end.owner != self.shard.ownership.owner {
            return Err(not_owned());
        }
        let (name, position) = (&*end.task.summary.name, end.task.summary.position);
        if matches!(end.sequel, Sequel::End(_)) && end.task.callback.is_some() {
            self.activation = match self.take_activation().await {
                // If the outcome were postponed, commands would see neither it nor the task.
                Err(refusal @ Refusal::Unavailable(_)) => return Err(refusal),
                loaded => loaded.ok(),
            };
        }
        let is_pending = match &mut self.activation {
            Some(activation) => activation
                .instance
                .scope()
                .pending_tasks
                .take(name, position),
            None => {
                let key = EntityKeys(&self.key).task(name, position);
                self.shard.get(key).await?.is_some()
            }
        };
        let stored = match &end.sequel {
            _ if !is_pending => Ok(()),
            Sequel::End(result) => self.on_task_end(&end.task, result).await,
            Sequel::Retry(next) => {
                if let Some(activation) = &mut self.activation {
                    activation
                        .instance
                        .scope()
                        .pending_tasks
                        .insert(name, next.summary.position);
                }
                self.commit_records(|_, commit| {
                    commit.delete_task(&end.task.summary);
                    commit.put_task(Arc::clone(next));
                    Ok(())
                })
            }
        };
        stored.inspect_err(|_| self.activation = None)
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
        let Some(mut body) = task.outcome(self.host.name(), result.clone()) else {
            return self.commit_records(consume);
        };
        let limit = self.host.config().attempt_timeout;
        if self.activation.is_some() && self.try_outcome(&body, limit, consume).await? {
            return Ok(());
        }
        self.make_migratable(&mut body, &task.payload, 0);
        self.postpone(Arc::new(body), consume)
    }

    /// Adds `command` to the result in `body`, so that a later release can migrate it, if that fits
    /// into a commit with `used` bytes.
    fn make_migratable(&self, body: &mut Body, command: &Bytes, used: usize) {
        if used + body.size() + command.len() <= self.host.engine.settings.max_task_size()
            && let Some(Ok(reply)) = body.outcome.as_mut().map(|it| &mut it.result)
        {
            let whole = StepReply {
                entity_type: self.host.name().to_string(),
                command: command.clone(),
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
            accept(output).and_then(|()| consume(this, commit))
        };
        match self
            .execute(&body.payload, Origin::Message { body, timeout }, finish)
            .await
        {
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
        let (key, body) = (ShardKey::Queue(entry.position).encode(), &*entry.body);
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
        self.execute(&body.payload, Origin::Message { body, timeout }, finish)
            .await
            .map(drop)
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
            Some(output) => self
                .host
                .engine
                .settings
                .limit_result(callback, Ok(output.reply.clone())),
        };
        let mut body = callback.body(result, None, self.host.tracer().current());
        self.make_migratable(&mut body, &message.payload, commit.size);
        let to = Address::entity(&sender.entity_type.into(), &sender.key.into());
        self.shard
            .context()
            .enqueue_message(commit, Arc::clone(&self.key), to, body);
        Ok(())
    }
}
