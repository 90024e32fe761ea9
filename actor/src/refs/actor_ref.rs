//! [`ActorRef`]: the location-transparent handle to an actor.

use std::fmt;
use std::future::poll_fn;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::task::Poll;

use super::ask::Ask;
use super::delivery_traits::{AnyActor, Deliver, Route, Watcher, WatcherId};
use super::error::TrySendError;
use super::reply::Reply;
use super::tell::Tell;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::Envelope;
use crate::signal::StopReason;

/// A reference to an actor that accepts messages of type `M`.
///
/// Cloning costs one atomic increment. Two references are equal if they refer to the same actor
/// through the same adapter, if any. Dropping all references does not stop the actor: its parent
/// controls its lifetime, unless it is stopped explicitly with `stop`.
///
/// # Delivery
///
/// Delivery is at most once. A message that is not handled is either returned in the error or
/// recorded as a dead letter.
///
/// Messages from one sender are handled in send order (per lane, if the mailbox has lanes),
/// provided that each send is awaited before the next. Concurrent sends that wait for a full
/// mailbox can be reordered. Errors and outcomes are described in `docs/actors/messages.md` in the
/// repository.
#[doc(alias = "Pid", alias = "GrainReference", alias = "Addr")]
pub struct ActorRef<M> {
    inner: Arc<dyn Deliver<M>>,
}

impl<M: Send + 'static> ActorRef<M> {
    pub(crate) fn new(inner: Arc<dyn Deliver<M>>) -> Self {
        Self { inner }
    }

    pub(crate) fn inner(&self) -> &Arc<dyn Deliver<M>> {
        &self.inner
    }

    pub(crate) fn to_any_actor(&self) -> Arc<dyn AnyActor> {
        Arc::clone(&self.inner) as _
    }

    /// Enqueues `message`, waiting for mailbox capacity up to the system's [default
    /// timeout](crate::SystemBuilder::default_timeout) or the [`Tell::timeout`].
    ///
    /// If the mailbox never makes senders wait, because it is unbounded or drops messages, the
    /// future yields periodically so that a send loop does not starve other tasks.
    ///
    /// # Errors
    ///
    /// The future fails with a [`SendError`](crate::SendError), which contains the message, if the
    /// mailbox stays full or the actor has stopped. `Ok` means that the message was enqueued, not
    /// that it was handled.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the message is dropped without being enqueued,
    /// and any reserved slot is released.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # async fn demo(log: ActorRef<String>) {
    /// if let Err(error) = log.tell("hello".to_owned()).await {
    ///     eprintln!("{error}");
    ///     let _not_sent: Option<String> = error.into_message();
    /// }
    /// # }
    /// ```
    #[inline]
    #[doc(alias = "cast", alias = "send")]
    pub fn tell(&self, message: M) -> Tell<'_, M> {
        Tell::new(Route::Borrowed(&self.inner), message)
    }

    /// Enqueues `message` if the mailbox has capacity. Never waits, so it can be called from both
    /// sync and async code.
    ///
    /// It takes the mailbox's lock, whose holder may be preempted. After one such wait, further
    /// calls bypass the lock while they keep coming. They do not in a mailbox that reorders, weighs
    /// or evicts messages, and only for 1,024 messages at a time in an unbounded one.
    ///
    /// # Errors
    ///
    /// Returns a [`TrySendError`], which contains the message, if the mailbox is full or the actor
    /// has stopped.
    pub fn try_tell(&self, message: M) -> Result<(), TrySendError<M>> {
        self.inner
            .push(Envelope::new(message))
            .map_err(TrySendError::from)
    }

    /// Sends a message that contains a [`Reply`], and waits for the reply.
    ///
    /// `make_message` builds the message from the `Reply`. It can be an enum variant, such as
    /// `CounterMsg::Get`, or a closure.
    ///
    /// One timeout covers the wait for mailbox capacity and for the reply: the system's [default
    /// timeout](crate::SystemBuilder::default_timeout) or the [`Ask::timeout`]. It does not affect
    /// a handler that has started. The current task's deadline applies if it is earlier, and the
    /// handler inherits that.
    ///
    /// # Errors
    ///
    /// The future fails with an [`AskError`](crate::AskError), which reports whether the message
    /// may have been handled.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before the handler starts, the message is never handled. If it is
    /// dropped later, the reply is discarded.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use std::time::Duration;
    /// enum StockMsg {
    ///     Count(Reply<u64>),
    ///     Take(u64, Reply<bool>),
    /// }
    /// # async fn demo(stock: ActorRef<StockMsg>) -> Result<(), AskError> {
    /// let count: u64 = stock.ask(StockMsg::Count).await?;
    /// let is_taken = stock
    ///     .ask(|reply| StockMsg::Take(count, reply))
    ///     .timeout(Duration::from_secs(1))
    ///     .await?;
    /// # let _ = is_taken; Ok(()) }
    /// ```
    #[doc(alias = "call")]
    pub fn ask<R, F>(&self, make_message: F) -> Ask<'_, M, R>
    where
        R: Send + 'static,
        F: FnOnce(Reply<R>) -> M,
    {
        Ask::new(Route::Borrowed(&self.inner), make_message)
    }

    /// Stops the actor gracefully: it finishes the work that it has accepted, and refuses new work.
    /// Returns immediately.
    ///
    /// The actor handles its queued messages and the results of its
    /// [tasks](crate::Context::pipe_to_self). It can still send to itself, as can those tasks and
    /// its children. If it fails while it has work left, its supervisor restarts it as usual. It
    /// then runs [`stopping`](crate::Actor::stopping), stops its children, and runs
    /// [`stopped`](crate::Actor::stopped).
    ///
    /// If the work outlasts the [grace period](crate::Spawn::stop_grace) (default: 5 s), the rest
    /// becomes dead letters and the actor terminates as [`Failed`](crate::StopReason::Failed).
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # async fn demo(worker: ActorRef<u8>) {
    /// worker.stop();
    /// let reason: StopReason = worker.terminated().await;
    /// println!("{} terminated: {reason}", worker.path());
    /// # }
    /// ```
    pub fn stop(&self) {
        Arc::clone(&self.inner).stop();
    }

    /// Kills the actor and its children. The running handler is canceled at its next await point,
    /// and queued messages become dead letters.
    ///
    /// Returns immediately, and the actor is not [restarted](Self::restart_instance). A handler
    /// that never yields cannot be canceled: its actor is abandoned after the kill grace period
    /// (default: 5 s).
    pub fn kill(&self) {
        Arc::clone(&self.inner).kill();
    }

    /// Replaces the actor's instance with a new one, even if a handler or `started` hangs. Returns
    /// immediately. References, watches, and queued and stashed messages are kept.
    ///
    /// A running handler is canceled at its next await point, so not while it blocks its thread.
    /// Its message becomes a dead letter, its ask returns
    /// [`AskError::Killed`](crate::AskError::Killed), and the stop hooks do not run. Between two
    /// messages, nothing is lost and the hooks run.
    ///
    /// This is no failure: it has no backoff, does not count toward the restart intensity, and does
    /// not reach [`on_failure`](crate::supervision::Strategy::on_failure). The siblings in the
    /// supervisor's [scope](crate::supervision::Scope) restart too.
    ///
    /// It has no effect on an actor that has no instance at the moment, or that is stopping and
    /// runs no handler. A [temporary](crate::supervision::RestartType::Temporary) actor, such as
    /// one from `spawn_value`, cannot restart, and only logs the request.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # async fn demo(worker: ActorRef<u8>) -> Result<(), SendError<u8>> {
    /// worker.restart_instance();
    /// worker.tell(7).await?; // The new instance handles this.
    /// # Ok(()) }
    /// ```
    #[doc(alias = "restart")]
    pub fn restart_instance(&self) {
        Arc::clone(&self.inner).restart();
    }

    /// Waits until the actor has terminated and returns the reason. Completes immediately if it has
    /// already terminated. A restart does not count as termination.
    ///
    /// Inside an actor, use [`watch`](crate::Context::watch) instead: an actor cannot handle other
    /// messages while its handler awaits this future.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn terminated(&self) -> StopReason {
        terminated(&*self.inner).await
    }

    /// Returns whether the actor has terminated or no longer accepts messages. Returns `false`
    /// during a restart.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.inner.is_stopped()
    }

    /// Returns the mailbox utilization, from 0 (empty) to 1 (full).
    ///
    /// If the mailbox is bounded in both messages and bytes, this is the higher of the two ratios.
    /// An unbounded mailbox is never full.
    ///
    /// Senders can use this as a backpressure signal, to shed load or limit concurrency before the
    /// mailbox is full.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # async fn demo(shop: ActorRef<u8>) {
    /// if shop.mailbox_utilization() < 0.8 {
    ///     drop(shop.try_tell(7));
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn mailbox_utilization(&self) -> f64 {
        self.inner.utilization()
    }

    /// Returns the actor's path in the supervision tree.
    #[must_use]
    pub fn path(&self) -> ActorPath {
        self.inner.path()
    }

    /// Returns the id of the actor, or of the adapter if this reference is one.
    #[must_use]
    pub fn id(&self) -> ActorId {
        self.inner.id()
    }
}

/// Waits until `actor` has terminated and returns the reason.
pub(crate) async fn terminated(actor: &dyn AnyActor) -> StopReason {
    let polled = poll_fn(|cx| match actor.poll_terminated(cx) {
        Some(poll) => poll.map(Some),
        None => Poll::Ready(None),
    });
    if let Some(reason) = polled.await {
        return reason;
    }

    let (sender, receiver) = tokio::sync::oneshot::channel();
    let environment = actor.environment();
    let id = WatcherId::new(environment, environment.next_id());
    let watcher = Watcher {
        id,
        callback: Box::new(move |terminated| drop(sender.send(terminated.reason))),
    };
    actor.watch(watcher);

    let guard = UnwatchOnDrop { actor, id };
    let reason = receiver.await.unwrap_or(StopReason::Killed);
    drop(guard);
    reason
}

/// Removes the watch when the `terminated` future is dropped.
struct UnwatchOnDrop<'a> {
    actor: &'a dyn AnyActor,
    id: WatcherId,
}

impl Drop for UnwatchOnDrop<'_> {
    fn drop(&mut self) {
        self.actor.unwatch(self.id);
    }
}

impl<M> Clone for ActorRef<M> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<M> PartialEq for ActorRef<M> {
    fn eq(&self, other: &Self) -> bool {
        self.inner.id() == other.inner.id()
            && Arc::ptr_eq(self.inner.environment(), other.inner.environment())
    }
}

impl<M> Eq for ActorRef<M> {}

impl<M> Hash for ActorRef<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.inner.id().hash(state);
    }
}

impl<M> fmt::Debug for ActorRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorRef({} {})", self.inner.path(), self.inner.id())
    }
}
