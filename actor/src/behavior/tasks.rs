//! Background tasks of an actor. They can deliver their results as messages, and do not outlive
//! the instance.
//!
//! # Design
//!
//! A task that panics is delivered as a message with a `Failure`, as is a panic in an attached
//! stream. Otherwise the actor would wait for the result forever.

use std::any::type_name;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom_resilience::logging;
use pin_project::pin_project;
use thiserror::Error;
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use super::actor::Actor;
use super::context::Context;
use super::streams::Streams;
use crate::dead_letters::DeadLetterReason;
use crate::failure::Failure;
use crate::id::ActorPath;
use crate::lost_work::Loss;
use crate::mailbox::{Attachment, Envelope, RefusalReason, StartDecision};
use crate::poll_gate::gated;
use crate::refs::{AnyActor, Ask, AskError, Deliver, Permit, Undelivered, current_actor};
use crate::tree::CellHeader;
use crate::tree::message_spans::task_span;

/// The error returned when an instance has reached its limit of running tasks and attached streams.
/// Retry after some of them have finished, or raise [`max_tasks`](crate::Spawn::max_tasks).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("cannot start task: the actor has reached its limit of {limit} tasks; raise `max_tasks`")]
#[non_exhaustive]
pub struct TooManyTasks {
    limit: usize,
}

/// What a graceful stop does with a task.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AtStop {
    Await,
    Cancel,
}

/// The background tasks of one instance. Dropping this value aborts them.
#[derive(Default)]
pub(crate) struct Tasks {
    /// The tasks that a graceful stop waits for.
    awaited: JoinSet<()>,
    others: JoinSet<()>,
    /// The attachment of their results.
    tag: Option<Arc<dyn Attachment>>,
}

impl Tasks {
    fn spawn(
        &mut self,
        header: &CellHeader,
        mut task: BoxFuture<'static, ()>,
        at_stop: AtStop,
    ) -> AbortHandle {
        if header.traced {
            task = task.instrument(task_span(header)).boxed();
        }

        if let Some(gate) = header.gate() {
            task = async move { gated(&*gate, task).await }.boxed();
        }

        if let Some(work) = header.start_background_work() {
            task = task.map(move |()| drop(work)).boxed();
        }

        let spawner = &header.environment.spawner;
        match at_stop {
            AtStop::Await => spawner.spawn_in(&mut self.awaited, task),
            AtStop::Cancel => spawner.spawn_in(&mut self.others, task),
        }
    }

    /// Returns an error unless one more task or stream fits beside these and `streams`.
    fn check_limit(&mut self, header: &CellHeader, streams: usize) -> Result<(), TooManyTasks> {
        let limit = header.max_tasks();
        if running(&mut self.awaited) + running(&mut self.others) + streams < limit {
            return Ok(());
        }

        let refusals = &header.environment.totals.limit_refusals;
        refusals.fetch_add(1, Ordering::Relaxed);
        Err(TooManyTasks { limit })
    }

    pub(crate) fn has_awaited(&mut self) -> bool {
        running(&mut self.awaited) > 0
    }

    /// Waits until the tasks that a graceful stop waits for have queued their results.
    pub(crate) fn poll_awaited(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        poll_finished(&mut self.awaited, cx)
    }

    pub(super) fn poll_others(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        poll_finished(&mut self.others, cx)
    }

    pub(super) fn abort_all(&mut self, header: &CellHeader) {
        let cancelled = running(&mut self.awaited);
        if cancelled > 0 {
            header.record_loss(Loss::CancelledTasks(cancelled));
        }

        let tasks = std::mem::take(self);
        crate::failure::suppress_panic(move || drop(tasks));
    }
}

/// Returns the number of `tasks` that have not finished.
fn running(tasks: &mut JoinSet<()>) -> usize {
    // A finished task counts toward the length of the set until it is joined.
    while tasks.try_join_next().is_some() {}
    tasks.len()
}

fn poll_finished(tasks: &mut JoinSet<()>, cx: &mut task::Context<'_>) -> Poll<()> {
    while ready!(tasks.poll_join_next(cx)).is_some() {}
    Poll::Ready(())
}

impl<A: Actor> Context<A> {
    /// Runs `future` in a background task, concurrently with message handling. The task is
    /// cancelled when this instance stops, and a graceful stop does not wait for it. A panic in the
    /// task is logged and does not fail the actor.
    ///
    /// The task runs on the runtime's worker threads and must not block them. Use
    /// [`pipe_to_self`](Self::pipe_to_self) if the actor needs the result.
    ///
    /// # Errors
    ///
    /// Returns [`TooManyTasks`] if the instance has reached its
    /// [limit](crate::Spawn::max_tasks) of tasks and streams.
    pub fn spawn_task(
        &mut self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let path = self.path();
        let task = async move {
            if let Err(payload) = AssertUnwindSafe(future).catch_unwind().await {
                let failure = Failure::from_panic(payload);
                log_failure(&path, &failure, "background task of an actor panicked");
            }
        };
        self.start_task(task.boxed(), AtStop::Cancel)
    }

    /// Runs `future` in a background task and sends its result to this actor. `map` converts the
    /// output, or the [`Failure`] if the future panicked, into a message. For an ask, use
    /// [`pipe_ask`](Self::pipe_ask).
    ///
    /// The task waits until the mailbox has free capacity, regardless of the overflow policy. Once
    /// queued, the result is an ordinary message, which `DropOldest` may displace.
    ///
    /// The task does not inherit the current message's deadline. If it works on behalf of the
    /// current caller, wrap it in [`Deadline::scope`](greenroom_resilience::Deadline::scope).
    ///
    /// A graceful stop waits for the task and handles its result. A restart, a kill and
    /// [`stop`](Self::stop) cancel it, and an instance never receives the results of an earlier
    /// one. For a future that may never complete, use [`pipe_until_stop`](Self::pipe_until_stop).
    ///
    /// # Errors
    ///
    /// Returns [`TooManyTasks`] if the instance has reached its
    /// [limit](crate::Spawn::max_tasks) of tasks and streams.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # async fn load() -> u32 { 7 }
    /// # enum CacheMsg { Loaded(Result<u32, Failure>) }
    /// # fn demo<A: Actor<Msg = CacheMsg>>(ctx: &mut Context<A>) -> ActorResult {
    /// ctx.pipe_to_self(load(), CacheMsg::Loaded)?;
    /// # Ok(()) }
    /// ```
    pub fn pipe_to_self<T: Send + 'static>(
        &mut self,
        future: impl Future<Output = T> + Send + 'static,
        map: impl FnOnce(Result<T, Failure>) -> A::Msg + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let task = self.pipe(future, map, AtStop::Await);
        self.start_task(task, AtStop::Await)
    }

    /// Sends `ask` now, and delivers its result to this actor, which handles other messages in the
    /// meantime. `map` converts the result into a message.
    ///
    /// Like an ask that the handler awaits, it inherits the current message's deadline, and keeps
    /// its place among this actor's other sends unless it has to wait for mailbox capacity. The
    /// wait for the reply is a task, as from [`pipe_to_self`](Self::pipe_to_self): a graceful stop
    /// waits for it, and a restart cancels it.
    ///
    /// If the instance has reached its [limit](crate::Spawn::max_tasks) of tasks and streams,
    /// nothing is sent, and the actor fails with [`TooManyTasks`] after the current handler.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Rates;
    /// # #[actor] impl Rates { #[message] fn rate(&mut self) -> u32 { 7 } }
    /// # enum ShopMsg { Rated(Result<u32, AskError>) }
    /// # fn demo<A: Actor<Msg = ShopMsg>>(ctx: &mut Context<A>, rates: &ActorRef<RatesMsg>) {
    /// ctx.pipe_ask(rates.rate(), ShopMsg::Rated);
    /// # }
    /// ```
    #[doc(alias = "call_and_forward")]
    pub fn pipe_ask<M: Send + 'static, R: Send + 'static>(
        &mut self,
        ask: Ask<'_, M, R>,
        map: impl FnOnce(Result<R, AskError>) -> A::Msg + Send + 'static,
    ) {
        if let Err(error) = self.check_task_limit() {
            return self.fail_after_handler(error.into());
        }

        // Tasks start in any order, so the message is sent before there is one.
        let mut ask = ask.into_owned();
        let sent = ask.send_now();
        let reply = async move {
            sent?;
            ask.await
        };

        let map = |result: Result<_, Failure>| map(result.map_err(AskError::Failed).flatten());
        let task = self.pipe(reply, map, AtStop::Await);
        self.spawn_within_limit(task, AtStop::Await);
    }

    /// Like [`pipe_to_self`](Self::pipe_to_self), but a graceful stop cancels the task instead of
    /// waiting for it. Use it to wait for an event that may never happen.
    ///
    /// # Errors
    ///
    /// Returns the same error as `pipe_to_self`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # enum Msg { Interrupted }
    /// # fn demo<A: Actor<Msg = Msg>>(ctx: &mut Context<A>) -> ActorResult {
    /// ctx.pipe_until_stop(tokio::signal::ctrl_c(), |_| Msg::Interrupted)?;
    /// # Ok(()) }
    /// ```
    pub fn pipe_until_stop<T: Send + 'static>(
        &mut self,
        future: impl Future<Output = T> + Send + 'static,
        map: impl FnOnce(Result<T, Failure>) -> A::Msg + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks> {
        let task = self.pipe(future, map, AtStop::Cancel);
        self.start_task(task, AtStop::Cancel)
    }

    /// Returns a task that awaits `future`, and delivers its result to this instance.
    fn pipe<T: Send + 'static>(
        &mut self,
        future: impl Future<Output = T> + Send + 'static,
        map: impl FnOnce(Result<T, Failure>) -> A::Msg + Send + 'static,
        at_stop: AtStop,
    ) -> BoxFuture<'static, ()> {
        let myself = self.myself();
        let owner = (at_stop == AtStop::Await).then(|| myself.to_any_actor());

        let instance = self.instance;
        let tag = &mut self.extras_mut().tasks.tag;
        let tag = Arc::clone(tag.get_or_insert_with(|| Arc::new(InstanceTag(instance))));

        let task = async move {
            let result = AssertUnwindSafe(future)
                .catch_unwind()
                .await
                .map_err(Failure::from_panic);

            match crate::failure::catch_panic(|| map(result)) {
                Ok(message) => deliver_result(&**myself.inner(), message, tag, at_stop).await,
                Err(failure) => {
                    let text = "`pipe_to_self` map function panicked";
                    log_failure(&myself.path(), &failure, text);
                }
            }
        };
        Box::pin(OwnedTask { owner, task })
    }

    fn start_task(
        &mut self,
        task: BoxFuture<'static, ()>,
        at_stop: AtStop,
    ) -> Result<AbortHandle, TooManyTasks> {
        self.check_task_limit()?;
        Ok(self.spawn_within_limit(task, at_stop))
    }

    fn spawn_within_limit(&mut self, task: BoxFuture<'static, ()>, at_stop: AtStop) -> AbortHandle {
        let tasks = &mut self.extras.get_or_insert_default().tasks;
        tasks.spawn(&self.cell.header, task, at_stop)
    }

    pub(super) fn check_task_limit(&mut self) -> Result<(), TooManyTasks> {
        let extras = self.extras.get_or_insert_default();
        let streams = extras.streams.as_ref().map_or(0, Streams::len);
        extras.tasks.check_limit(&self.cell.header, streams)
    }
}

/// A task whose messages a stopping `owner` accepts as its own.
#[pin_project]
struct OwnedTask<F> {
    owner: Option<Arc<dyn AnyActor>>,
    #[pin]
    task: F,
}

impl<F: Future<Output = ()>> Future for OwnedTask<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<()> {
        let this = self.project();
        current_actor::enter_task(this.owner, || this.task.poll(cx))
    }
}

/// Waits for mailbox capacity, then queues a task result that only the instance of `tag` may
/// handle. Records a dead letter if the actor stops first.
async fn deliver_result<M: Send + 'static>(
    port: &dyn Deliver<M>,
    message: M,
    tag: Arc<dyn Attachment>,
    at_stop: AtStop,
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
        attachment: Some(tag),
    };

    let Err(Undelivered::Refused(refused)) = permit.push(envelope) else {
        return;
    };

    // The actor is terminating, and counts its lost results by the tasks that it then aborts.
    if at_stop == AtStop::Await && refused.reason == RefusalReason::Stopped {
        pending.message = Some(refused.envelope.message);
        return std::future::pending().await;
    }

    // There is no sender to return the message to, so it becomes a dead letter.
    let reason = refused.reason.dead_letter_reason();
    record_dead_letter(port, reason, refused.envelope.message);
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
pub(super) struct InstanceTag(pub(super) u32);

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
pub(super) fn log_failure(actor: &ActorPath, failure: &Failure, message: &str) {
    logging::error!(%actor, %failure, "{message}");
}
