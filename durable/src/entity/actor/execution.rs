//! How an [`EntityActor`] runs a handler and commits its changes.

use std::sync::Arc;

use super::EntityActor;
use crate::attempt::TaskError;
use crate::engine::BacklogLimit;
use crate::entity::activation::Activation;
use crate::entity::activation::handler::Origin;
use crate::entity::context::HostLink;
use crate::entity::definition::Output;
use crate::shard::commit::Commit;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{Body, ParkCause};
use crate::store::task_records::StoredOutcome;
use crate::wire::{MAX_PAYLOAD_SIZE, Refusal};

impl EntityActor {
    /// Runs a handler and commits its changes. `finish` adds to the commit, or prevents it. If the
    /// reply is an `Err`, the commit has nothing else.
    pub(super) async fn execute(
        &mut self,
        command: &[u8],
        mut origin: Origin<'_>,
        finish: impl FnOnce(&Self, &mut Commit, &Output) -> Result<(), Refusal>,
    ) -> Result<Output, Refusal> {
        let mut activation = self.take_activation().await?;
        if let Origin::Message { body, own_work, .. } = origin
            && own_work.is_some_and(|id| activation.marks.has_outlived(id))
        {
            self.activation = Some(activation);
            return self.skip(body, finish);
        }

        let link = HostLink {
            host: Arc::clone(&self.host),
            ownership: self.shard.ownership,
            last_write: self.last_write,
        };
        let span = origin.span(&self.host, &self.key);
        let result = activation.run(link, command, origin, &span).await;

        let scope = activation.instance.scope();
        let has_task_changes = scope.changes.get_mut().task_changes.is_some();
        if has_task_changes && !scope.pending_tasks.is_empty() {
            Box::pin(scope.read_cancelled(&self.shard, &self.key)).await?;
        }

        let is_accepted = result
            .as_ref()
            .is_ok_and(|output| output.rejection.is_none());
        if let Origin::Call {
            request_id: Some(id),
            request_use,
        } = &mut origin
            && is_accepted
            && scope.changes.get_mut().starts_work()
        {
            *request_use = Some(Box::pin(self.begin_use(id, command, *request_use)).await?);
        }

        let _entered = span.enter();
        if let Some(cause) = self.host.tracer().current() {
            scope.changes.get_mut().set_cause(cause);
        }
        if let Err(refusal) = &result {
            self.log_failure("the handler of an entity failed", refusal);
        }

        let is_rejected = result.is_ok() && !is_accepted;
        let result = match result {
            Ok(output) if output.reply.len() > MAX_PAYLOAD_SIZE => {
                Err(Refusal::failed(format_args!(
                    "the reply takes {} bytes, but the limit is {MAX_PAYLOAD_SIZE}; send less",
                    output.reply.len()
                )))
            }
            Ok(output) => {
                let finish = |this: &Self, commit: &mut Commit| finish(this, commit, &output);
                let committed = match output.rejection {
                    None => self.commit(&mut activation, origin, finish),
                    Some(_) => self.commit_records(finish),
                };
                committed.map(|()| output)
            }
            Err(refusal) => Err(refusal),
        };
        self.host
            .log_execution(&self.key, command, origin, is_rejected, &result);

        let is_valid = activation.discard_changes();
        if is_valid {
            self.activation = Some(activation);
        }
        result
    }

    /// Returns why the outcome in `body` is parked. Its handler would bring the entity back, and
    /// nothing else knows what the work has done.
    fn orphaned(&self, body: &Body) -> Refusal {
        let work = match body.outcome.as_deref().and_then(StoredOutcome::task) {
            Some(task) => format!(
                "the task {:?} with the key {}",
                task.name, task.idempotency_key
            ),
            None => "a message or a saga".to_owned(),
        };
        let handler = self
            .host
            .registered
            .handler_name(&body.payload)
            .unwrap_or("?");

        let text = format!(
            "the entity was deleted before `{handler}` got the outcome of {work}; that holds up \
             its erasure, so read it with `greenroom parked show`, and discard it"
        );
        Refusal::Final(ParkCause::DeletedEntity, text)
    }

    /// Consumes a message that the entity has sent to itself, or the outcome of a task that never
    /// ran, without the handler, which would bring the entity back. Parks any other outcome.
    fn skip(
        &mut self,
        body: &Body,
        finish: impl FnOnce(&Self, &mut Commit, &Output) -> Result<(), Refusal>,
    ) -> Result<Output, Refusal> {
        let never_ran = Err(TaskError::Cancelled {
            may_have_run: false,
        });
        if body
            .outcome
            .as_ref()
            .is_some_and(|outcome| outcome.result != never_ran)
        {
            return Err(self.orphaned(body));
        }

        let output = Output {
            reply: Vec::new(),
            rejection: body
                .callback
                .as_ref()
                .map(|_| "the entity was deleted".to_owned()),
        };
        self.commit_records(|this, commit| finish(this, commit, &output))?;

        self.host.log_outlived(&self.key, body);
        Ok(output)
    }

    /// Commits the changes in the scope of `activation`, and answers the polls that wait for them.
    /// `finish` adds to the commit, or prevents it.
    pub(super) fn commit(
        &mut self,
        activation: &mut Activation,
        origin: Origin<'_>,
        finish: impl FnOnce(&Self, &mut Commit) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let host = &self.host;
        let mut commit = Commit::default();
        let mut prepared = activation.prepare(host, &self.shard, &self.key, origin, &mut commit)?;
        finish(self, &mut commit)?;

        if commit.size > 0 {
            host.engine.settings.check_size(&commit)?;
            let snapshot =
                activation.add_snapshot(host, &self.shard, &self.key, &mut prepared, &mut commit);

            let limit = match origin {
                Origin::Message { .. } => BacklogLimit::Doubled,
                Origin::Call { .. } | Origin::Step { .. } | Origin::Timer { .. } => {
                    BacklogLimit::Normal
                }
            };
            let committed = self.shard.commit(commit, limit)?;
            self.last_write = AwaitedWrite::Sequence(committed.sequence);
            self.feed_end = Some(committed.feed_end);

            for part in snapshot {
                self.last_write = AwaitedWrite::Sequence(self.shard.add_to_write(part)?);
            }
        }

        for (follower, updates) in activation.finish(prepared) {
            self.respond(follower, Ok(updates));
        }
        Ok(())
    }

    /// Commits the records that `add` adds, which are not part of the entity's state.
    pub(super) fn commit_records(
        &mut self,
        add: impl FnOnce(&Self, &mut Commit) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut commit = Commit::default();
        add(self, &mut commit)?;
        if commit.size == 0 {
            return Ok(());
        }

        self.host.engine.settings.check_size(&commit)?;

        let sequence = if commit.messages.is_empty() {
            self.shard.add_to_write(commit)?
        } else {
            self.shard.commit(commit, BacklogLimit::Doubled)?.sequence
        };
        self.last_write = AwaitedWrite::Sequence(sequence);
        Ok(())
    }
}

/// Turns an `Err` that no caller would see into a failure, so that its command is retried.
pub(super) fn accept(output: &Output) -> Result<(), Refusal> {
    match &output.rejection {
        Some(error) => Err(Refusal::failed(format_args!(
            "the handler returned an error: {error}"
        ))),
        None => Ok(()),
    }
}
