//! Tasks that an actor owns: they end with its instance, and their results come as messages.

use std::any::type_name;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{self, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use thiserror::Error;
use tokio::task::{AbortHandle, JoinSet};

use super::actor::Actor;
use super::context::Context;
use crate::dead_letters::DeadLetterReason;
use crate::failure::Failure;
use crate::id::ActorPath;
use crate::mailbox::{Attachment, Envelope, StartDecision};
use crate::process::TaskSpawner;
use crate::refs::{Deliver, Permit, Undelivered};

/// How many tasks an instance may have under way.
const MAX_TASKS: usize = 10_000;

/// The actor has as many tasks under way as it may; let some end first.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the actor has {MAX_TASKS} tasks under way already")]
pub struct TooManyTasks;

/// The tasks of one instance; dropping it aborts them.
#[derive(Default)]
pub(crate) struct Tasks(JoinSet<()>);

impl Tasks {
    fn spawn(
        &mut self,
        spawner: &TaskSpawner,
        task: BoxFuture<'static, ()>,
    ) -> Result<AbortHandle, TooManyTasks> {
        while self.0.try_join_next().is_some() {}
        if self.0.len() >= MAX_TASKS {
            return Err(TooManyTasks);
        }
        Ok(spawner.spawn_in(&mut self.0, task))
    }

    fn poll_finished(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        while ready!(self.0.poll_join_next(cx)).is_some() {}
        Poll::Ready(())
    }

    fn abort_all(&mut self) {
        let tasks = std::mem::take(self);
        crate::failure::suppress_panic(move || drop(tasks));
    }
}

impl<A: Actor> Context<A> {
    /// Runs a future beside the messages. The task belongs to this instance: it is aborted when the
    /// instance ends. A panic in it is logged and goes no further.
    ///
    /// It runs on the runtime's threads and must not block them.
    /// [`pipe_to_self`](Self::pipe_to_self) is for those that have a result.
    ///
    /// # Errors
    ///
    /// [`TooManyTasks`] with 10,000 of them under way.
    pub fn spawn_task(
        &mut self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let path = self.path();
        self.start_task(async move {
            if let Err(payload) = AssertUnwindSafe(future).catch_unwind().await {
                let failure = Failure::from_panic(payload);
                log_failure(&path, &failure, "a task of the actor failed");
            }
        })
    }

    /// Runs a future beside the messages, and sends this actor what `map` makes of its result, or
    /// of its panic. The result waits in its task until the mailbox has room, whatever the overflow
    /// policy; once queued it is a message like any other, which `DropOldest` may displace.
    ///
    /// A task inherits no deadline: one that works for the caller in hand is to run under its own,
    /// by [`Deadline::scope`](greenroom_resilience::Deadline::scope).
    ///
    /// The task is aborted when the instance ends, at an orderly stop too; a result that had been
    /// queued by then, or waited for room, is dropped and counted, so that no instance gets the
    /// results of another.
    ///
    /// # Errors
    ///
    /// [`TooManyTasks`] with 10,000 of them under way.
    ///
    /// # Examples
    ///
    /// An ask in a task leaves the actor free to handle other messages meanwhile:
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Rates;
    /// # #[actor] impl Rates { #[message] fn rate(&mut self) -> u32 { 7 } }
    /// # enum ShopMsg { Rated(Result<Result<u32, AskError>, Failure>) }
    /// # fn demo<A: Actor<Msg = ShopMsg>>(
    /// #     ctx: &mut Context<A>, rates: ActorRef<RatesMsg>) -> ActorResult {
    /// ctx.pipe_to_self(async move { rates.rate().await }, ShopMsg::Rated)?;
    /// # Ok(()) }
    /// ```
    pub fn pipe_to_self<T: Send + 'static>(
        &mut self,
        future: impl Future<Output = T> + Send + 'static,
        map: impl FnOnce(Result<T, Failure>) -> A::Msg + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let myself = self.myself();
        let instance = self.instance;
        let path = self.path();
        self.start_task(async move {
            let result = AssertUnwindSafe(future).catch_unwind().await;
            let result = result.map_err(Failure::from_panic);
            match crate::failure::catch_panic(|| map(result)) {
                Ok(message) => deliver_result(&**myself.inner(), message, instance).await,
                Err(failure) => log_failure(&path, &failure, "pipe_to_self: map failed"),
            }
        })
    }

    pub(crate) fn start_task(
        &mut self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let tasks = &mut self.extras.get_or_insert_default().tasks;
        tasks.spawn(&self.cell.header.environment.spawner, Box::pin(task))
    }

    /// Waits until none of its tasks is under way.
    pub(crate) fn poll_tasks_finished(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        match &mut self.extras {
            Some(extras) => extras.tasks.poll_finished(cx),
            None => Poll::Ready(()),
        }
    }

    pub(crate) fn abort_tasks(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.tasks.abort_all();
        }
    }
}

/// Queues a result for the instance it belongs to, once there is room; gives up when the actor
/// ends.
pub(super) async fn deliver_result<M: Send + 'static>(
    port: &dyn Deliver<M>,
    message: M,
    instance: u32,
) {
    let mut permit = Permit::new(port);
    let mut pending = PendingResult {
        port,
        message: Some(message),
    };
    // There is none when the actor has stopped; then nothing is taken below.
    permit.reserve().await.ok();
    let Some(message) = pending.message.take() else {
        return;
    };
    let envelope = Envelope {
        message,
        attachment: Some(Arc::new(InstanceTag(instance)) as _),
    };
    // Nobody is there to take it back, so it is counted here.
    if let Err(Undelivered::Refused(refused)) = permit.push(envelope) {
        record_dead_letter(
            port,
            refused.reason.dead_letter_reason(),
            refused.envelope.message,
        );
    }
}

fn record_dead_letter<M: Send + 'static>(
    port: &dyn Deliver<M>,
    reason: DeadLetterReason,
    message: M,
) {
    let sink = &port.environment().dead_letters;
    sink.record(|| port.path(), type_name::<M>(), reason, Some(message));
}

/// A result that waits for room; it is counted when its task is aborted.
struct PendingResult<'a, M: Send + 'static> {
    port: &'a dyn Deliver<M>,
    message: Option<M>,
}

impl<M: Send + 'static> Drop for PendingResult<'_, M> {
    fn drop(&mut self) {
        if let Some(message) = self.message.take() {
            let reason = if self.port.is_stopped() {
                DeadLetterReason::Stopped
            } else {
                DeadLetterReason::Stale
            };
            record_dead_letter(self.port, reason, message);
        }
    }
}

/// The attachment of what only one instance may handle.
struct InstanceTag(u32);

impl Attachment for InstanceTag {
    fn on_start(&self, instance: u32) -> StartDecision {
        if instance == self.0 {
            StartDecision::Proceed
        } else {
            StartDecision::Stale
        }
    }
}

/// Keeps the expansion of the tracing macro out of generic code.
fn log_failure(actor: &ActorPath, failure: &Failure, message: &str) {
    tracing::error!(%actor, %failure, "{message}");
}
