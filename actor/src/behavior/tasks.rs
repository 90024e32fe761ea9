//! Background tasks of an actor. They are aborted when the instance stops, and can deliver their
//! results as messages.
//!
//! # Design
//!
//! A task that panics is delivered as a message with a `Failure`, as is a panic in an attached
//! stream. Otherwise the actor would wait for the result forever.

use std::any::type_name;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{self, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use thiserror::Error;
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use super::actor::Actor;
use super::context::Context;
use crate::dead_letters::DeadLetterReason;
use crate::failure::Failure;
use crate::id::ActorPath;
use crate::mailbox::{Attachment, Envelope, StartDecision};
use crate::process::TaskSpawner;
use crate::refs::{Deliver, Permit, Undelivered};
use crate::tree::message_spans::task_span;

/// The maximum number of running tasks and attached streams per instance.
const MAX_TASKS: usize = 10_000;

/// The error returned when an instance has reached its limit of running tasks and attached streams.
/// Retry after some of them have finished.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("cannot start task: the actor has reached its limit of {MAX_TASKS} running tasks")]
#[non_exhaustive]
pub struct TooManyTasks;

/// The background tasks of one instance. Dropping this value aborts them.
#[derive(Default)]
pub(crate) struct Tasks(JoinSet<()>);

impl Tasks {
    fn spawn(
        &mut self,
        spawner: &TaskSpawner,
        task: BoxFuture<'static, ()>,
    ) -> Result<AbortHandle, TooManyTasks> {
        // A finished task counts toward the length of the set until it is joined.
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
    /// Runs `future` in a background task, concurrently with message handling. The task is aborted
    /// when this instance stops. A panic in the task is logged and does not fail the actor.
    ///
    /// The task runs on the runtime's worker threads and must not block them. Use
    /// [`pipe_to_self`](Self::pipe_to_self) if the actor needs the result.
    ///
    /// # Errors
    ///
    /// Returns [`TooManyTasks`] if the instance already runs 10,000 tasks and streams.
    pub fn spawn_task(
        &mut self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let path = self.path();
        self.start_task(async move {
            if let Err(payload) = AssertUnwindSafe(future).catch_unwind().await {
                let failure = Failure::from_panic(payload);
                log_failure(&path, &failure, "background task of an actor panicked");
            }
        })
    }

    /// Runs `future` in a background task and sends its result to this actor. `map` converts the
    /// output, or the [`Failure`] if the future panicked, into a message.
    ///
    /// The task waits until the mailbox has free capacity, regardless of the overflow policy. Once
    /// queued, the result is an ordinary message, which `DropOldest` may displace.
    ///
    /// The task does not inherit the current message's deadline. If it works on behalf of the
    /// current caller, wrap it in [`Deadline::scope`](greenroom_resilience::Deadline::scope).
    ///
    /// The task is aborted when the instance stops, even if it stops gracefully. A result that is
    /// queued or waiting for capacity at that point is counted as a dead letter, so an instance
    /// never receives the results of an earlier instance.
    ///
    /// # Errors
    ///
    /// Returns [`TooManyTasks`] if the instance already runs 10,000 tasks and streams.
    ///
    /// # Examples
    ///
    /// Running an `ask` in a task lets the actor handle other messages while it waits:
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Rates;
    /// # #[actor] impl Rates { #[message] fn rate(&mut self) -> u32 { 7 } }
    /// # enum ShopMsg { Rated(Result<Result<u32, AskError>, Failure>) }
    /// # fn demo<A: Actor<Msg = ShopMsg>>(
    /// #     ctx: &mut Context<A>, rates: &ActorRef<RatesMsg>) -> ActorResult {
    /// ctx.pipe_to_self(rates.rate().into_owned(), ShopMsg::Rated)?;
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
            let result = AssertUnwindSafe(future)
                .catch_unwind()
                .await
                .map_err(Failure::from_panic);

            match crate::failure::catch_panic(|| map(result)) {
                Ok(message) => deliver_result(&**myself.inner(), message, instance).await,
                Err(failure) => {
                    log_failure(&path, &failure, "`pipe_to_self` map function panicked");
                }
            }
        })
    }

    pub(crate) fn start_task(
        &mut self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let tasks = &mut self.extras.get_or_insert_default().tasks;
        let header = &self.cell.header;

        let mut task = task.boxed();
        if header.traced {
            task = task.instrument(task_span(header)).boxed();
        }

        tasks.spawn(&header.environment.spawner, task)
    }

    /// Returns `Ready` once all of the instance's tasks have finished.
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

/// Waits for mailbox capacity, then queues a task result that only instance number `instance` may
/// handle. Records a dead letter if the actor stops first.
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

    // Reserving fails if the actor has stopped. The push below is then refused too.
    permit.reserve().await.ok();
    let Some(message) = pending.message.take() else {
        return;
    };

    let envelope = Envelope {
        message,
        attachment: Some(Arc::new(InstanceTag(instance)) as _),
    };

    // There is no sender to return the message to, so it becomes a dead letter.
    if let Err(Undelivered::Refused(refused)) = permit.push(envelope) {
        let reason = refused.reason.dead_letter_reason();
        record_dead_letter(port, reason, refused.envelope.message);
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

/// A task result that is waiting for capacity. It becomes a dead letter if its task is aborted.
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

/// Message metadata that lets only the actor instance with this number handle the message.
struct InstanceTag(u32);

impl Attachment for InstanceTag {
    fn on_start(&self, instance: u32) -> StartDecision {
        if instance == self.0 {
            StartDecision::Proceed
        } else {
            StartDecision::Stale
        }
    }

    #[cfg(feature = "remote")]
    fn is_for_instance(&self) -> bool {
        true
    }
}

/// Logs the failure of a background task. A separate function, so that the tracing macro is not
/// expanded in generic code.
fn log_failure(actor: &ActorPath, failure: &Failure, message: &str) {
    tracing::error!(%actor, %failure, "{message}");
}
