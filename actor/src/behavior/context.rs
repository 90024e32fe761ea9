//! [`Context`], through which an actor's hooks access the runtime.
//!
//! # Design
//!
//! A context holds its cell with the concrete message type, because a virtual call per message
//! would cost more than the rest of the message loop. Cells are therefore in a lower layer than
//! contexts, and receive what they need from the actor type, such as how to describe a message, as
//! a function.
//!
//! Passivation drops only the instance. The cell keeps its references, mailbox, name and watches,
//! and the next message creates a new instance, as a restart does. Terminating and respawning the
//! actor instead would race with incoming messages, invalidate references, and report a termination
//! to watchers. The cost is the memory of the cell for as long as it is referenced.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::task::{self, Poll, ready};

use super::actor::Actor;
use super::after_queued::AfterQueued;
use super::stash::Stash;
use super::streams::Streams;
use super::tasks::Tasks;
use super::timers::Timers;
use super::watches::Watches;
use crate::failure::Failure;
use crate::id::ActorPath;
use crate::mailbox::{Batch, Envelope, QueuedSignal, SignalPayload};
use crate::refs::{ActorRef, Adapter, AnyActor, Branch, InternalRef, Watcher, WatcherId};
use crate::signal::{Signal, StopReason, Terminated};
use crate::supervision::RestartType;
use crate::tree::{ActorCell, flag};

/// The way in which an actor has asked to stop itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SelfStop {
    /// Stop after the current message.
    Immediate,
    /// Stop only the current instance, as soon as it is idle.
    Passivate(Passivation),
}

/// Why an instance is passivated. Each reason waits for less than the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Passivation {
    /// It is not in use. Waits for its tasks, its streams and the timers that fire once.
    Idle,
    /// Too many actors are active. Waits for its tasks and streams.
    Evict,
    /// Its shard is moving. Waits for the tasks that return a result, as a graceful stop does.
    Move,
}

/// An actor's handle to itself and to the runtime, passed to every hook.
///
/// - Identity and lifecycle: [`myself`](Self::myself), [`internal_ref`](Self::internal_ref),
///   [`path`](Self::path),
///   [`system`](Self::system), [`stop`](Self::stop), [`stop_with`](Self::stop_with),
///   [`drain`](Self::drain), [`passivate`](Self::passivate), [`adapt`](Self::adapt).
/// - Children: [`spawn`](Self::spawn), [`spawn_blocking_actor`](Self::spawn_blocking_actor),
///   [`pool`](Self::pool), [`supervise`](Self::supervise).
/// - Death watch: [`watch`](Self::watch), [`watch_with`](Self::watch_with),
///   [`unwatch`](Self::unwatch).
/// - Timers: [`send_after`](Self::send_after), [`set_timer`](Self::set_timer),
///   [`set_interval`](Self::set_interval), [`cancel_timer`](Self::cancel_timer),
///   [`has_timer`](Self::has_timer), [`set_idle_timeout`](Self::set_idle_timeout),
///   [`cancel_idle_timeout`](Self::cancel_idle_timeout).
/// - Background tasks and streams: [`spawn_task`](Self::spawn_task),
///   [`pipe_ask`](Self::pipe_ask), [`pipe_to_self`](Self::pipe_to_self),
///   [`pipe_until_stop`](Self::pipe_until_stop), [`attach_stream`](Self::attach_stream).
/// - Deferring messages: [`after_queued`](Self::after_queued), [`stash`](Self::stash),
///   [`unstash_all`](Self::unstash_all), [`stash_len`](Self::stash_len),
///   [`set_stash_capacity`](Self::set_stash_capacity).
#[doc(alias = "ActorContext")]
pub struct Context<A: Actor> {
    pub(crate) cell: Arc<ActorCell<A::Msg>>,
    /// Messages taken from the mailbox but not yet handled. They survive a restart.
    pub(crate) batch: Batch<A::Msg>,
    pub(crate) self_stop: Option<SelfStop>,
    /// The number of the current instance, starting at 0.
    pub(crate) instance: u32,
    pub(crate) extras: Option<Box<Extras<A>>>,
}

/// Context state that only some actors use, allocated on first use.
pub(crate) struct Extras<A: Actor> {
    pub(crate) watches: Watches,
    /// The counter of live adapters. Each holds a clone, so the strong count tracks their number.
    pub(crate) adapter_count: Arc<()>,
    pub(crate) stash: Stash<A::Msg>,
    pub(crate) timers: Timers<A::Msg>,
    pub(crate) tasks: Tasks,
    pub(crate) streams: Option<Streams<A::Msg>>,
    pub(crate) after_queued: AfterQueued,
    /// The reason that the instance has given to `stop_with`.
    finish_reason: Option<String>,
    /// The error of a call that cannot return one, with which the instance is about to fail.
    pending_failure: Option<Failure>,
}

impl<A: Actor> Default for Extras<A> {
    fn default() -> Self {
        Self {
            watches: Watches::default(),
            adapter_count: Arc::new(()),
            stash: Stash::default(),
            timers: Timers::default(),
            tasks: Tasks::default(),
            streams: None,
            after_queued: AfterQueued::default(),
            finish_reason: None,
            pending_failure: None,
        }
    }
}

impl<A: Actor> Context<A> {
    pub(crate) fn new(cell: Arc<ActorCell<A::Msg>>) -> Self {
        Self {
            cell,
            batch: Batch::new(),
            self_stop: None,
            instance: 0,
            extras: None,
        }
    }

    /// Ends what an earlier instance has left for the `started` hook that has just succeeded.
    pub(crate) fn on_started(&mut self) {
        if let Some(claims) = self.cell.header.start_claims() {
            claims.on_started();
        }

        if let Some(extras) = &mut self.extras {
            extras.timers.schedule.forget_lapsed_phases();
        }
    }

    /// Cancels the current instance's timers, tasks, streams and watches of its descendants, and
    /// clears its request to stop.
    pub(crate) fn clear_instance_state(&mut self) {
        self.self_stop = None;
        if let Some(claims) = self.cell.header.start_claims() {
            claims.on_instance_end();
        }

        let Some(extras) = &mut self.extras else {
            return;
        };

        extras.finish_reason = None;
        extras.pending_failure = None;
        extras.tasks.abort_all(&self.cell.header);
        extras.after_queued.cancel_all();
        self.drop_streams();
        self.cancel_timers();

        let id = self.cell.header.id;
        self.cancel_watches(&|branch, _| branch.child == id && branch.is_descendant);
    }

    /// Returns whether a tick or an item of a stream may be ready.
    #[inline]
    pub(crate) fn has_other_sources(&self) -> bool {
        self.extras
            .as_ref()
            .is_some_and(|extras| extras.timers.schedule.is_firing() || extras.streams.is_some())
    }

    /// Makes this instance fail once its current hook has returned. It is restarted even under a
    /// strategy that resumes, because it believes that the failed call has succeeded.
    pub(super) fn fail_after_handler(&mut self, failure: Failure) {
        self.extras_mut().pending_failure.get_or_insert(failure);
        self.cell.header.set_flags(flag::ESCALATED);
    }

    pub(crate) fn take_pending_failure(&mut self) -> Option<Failure> {
        self.extras.as_mut()?.pending_failure.take()
    }

    /// Returns the reason that this instance has given to [`stop_with`](Self::stop_with).
    pub(crate) fn finish_reason(&self) -> Option<&str> {
        self.extras.as_ref()?.finish_reason.as_deref()
    }

    /// Asks for the passivation of this instance, unless it is stopping or is to wait for less.
    pub(crate) fn request_passivation(&mut self, passivation: Passivation) {
        self.self_stop = Some(match self.self_stop {
            None => SelfStop::Passivate(passivation),
            Some(SelfStop::Passivate(earlier)) => SelfStop::Passivate(earlier.max(passivation)),
            Some(SelfStop::Immediate) => SelfStop::Immediate,
        });
    }

    /// Waits until nothing but its mailbox keeps this instance from being passivated. The end of a
    /// timer or a stream needs no wakeup, because it is a message.
    pub(crate) fn poll_passivation(
        &mut self,
        passivation: Passivation,
        cx: &mut task::Context<'_>,
    ) -> Poll<()> {
        // The stash moves with the shard, like the queued messages.
        if self.stash_len() > 0 && passivation != Passivation::Move {
            return Poll::Pending;
        }

        let Some(extras) = &mut self.extras else {
            return Poll::Ready(());
        };

        ready!(extras.tasks.poll_awaited(cx));
        if passivation == Passivation::Move {
            return Poll::Ready(());
        }

        ready!(extras.tasks.poll_others(cx));
        let awaits_timer = passivation == Passivation::Idle && extras.timers.has_one_shot();
        if awaits_timer || extras.streams.is_some() {
            return Poll::Pending;
        }

        Poll::Ready(())
    }

    /// Cancels the watches that match `predicate`. See [`Watches::cancel`].
    pub(crate) fn cancel_watches(&mut self, predicate: &dyn Fn(Branch, bool) -> bool) {
        let watcher = self.watcher_id();
        if let Some(extras) = &mut self.extras {
            extras.watches.cancel(watcher, predicate);
        }
    }

    /// Cancels all of this actor's watches. Called when the actor terminates.
    pub(crate) fn unwatch_all(&mut self) {
        let watcher = self.watcher_id();
        if let Some(extras) = &mut self.extras {
            extras.watches.unwatch_all(watcher);
        }
    }

    /// Returns the ID under which this actor registers with the actors that it watches.
    fn watcher_id(&self) -> WatcherId {
        WatcherId::new(&self.cell.header.environment, self.cell.header.id)
    }

    /// Removes and returns the stashed messages, so that they can be recorded as dead letters.
    pub(crate) fn take_stash(&mut self) -> VecDeque<Envelope<A::Msg>> {
        match &mut self.extras {
            Some(extras) => extras.stash.take(),
            None => VecDeque::new(),
        }
    }

    pub(crate) fn extras_mut(&mut self) -> &mut Extras<A> {
        self.extras.get_or_insert_default()
    }

    /// Returns a reference to this actor.
    #[must_use]
    pub fn myself(&self) -> ActorRef<A::Msg> {
        Arc::clone(&self.cell).into_ref()
    }

    /// Returns a reference to this actor that it still accepts messages from during a
    /// [graceful stop](ActorRef::stop). Give it to code that does a part of this actor's work on
    /// tasks or threads of its own, such as a library that calls back from `tokio::spawn`.
    ///
    /// The reference does not delay the stop. Await that work with
    /// [`pipe_to_self`](Self::pipe_to_self).
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # enum Msg { Progress(u8), Done }
    /// # async fn convert(progress: ActorRef<Msg>) {}
    /// # fn demo<A: Actor<Msg = Msg>>(ctx: &mut Context<A>) -> ActorResult {
    /// let conversion = tokio::spawn(convert(ctx.internal_ref()));
    /// ctx.pipe_to_self(conversion, |_| Msg::Done)?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn internal_ref(&self) -> ActorRef<A::Msg> {
        ActorRef::new(Arc::new(InternalRef(Arc::clone(self.myself().inner()))))
    }

    /// Returns the number of messages that wait behind the current one, without stashed ones. It
    /// includes asks that will expire instead of being handled. To flush a batch after a burst, use
    /// [`after_queued`](Self::after_queued).
    #[must_use]
    #[doc(alias = "message_queue_len")]
    pub fn mailbox_len(&self) -> usize {
        let (queued, _capacity) = self.cell.mailbox.len_and_capacity();
        self.batch.len() + queued
    }

    /// Returns this actor's path in the supervision tree.
    #[must_use]
    pub fn path(&self) -> ActorPath {
        self.cell.path()
    }

    /// Stops this actor after the current message. Its `stopping` and `stopped` hooks run, its
    /// tasks are canceled, and its queued messages become dead letters. To finish those first, call
    /// [`drain`](Self::drain).
    ///
    /// Later sends are refused with `Stopped`, so the sender can safely resend the message to
    /// another actor. A failure of the current handler does not restart the actor.
    ///
    /// A [permanent](RestartType::Permanent) child instead keeps its mailbox, and its supervisor
    /// restarts it. To terminate it for good, call [`ActorRef::stop`] on [`myself`](Self::myself).
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Session;
    /// #[actor]
    /// impl Session {
    ///     #[message]
    ///     fn end(&mut self, ctx: &mut Context<Self>) {
    ///         ctx.stop();
    ///     }
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let session = system.spawn("session", || Session).await?;
    /// session.end().await?;
    /// assert!(matches!(session.terminated().await, StopReason::Finished));
    /// # Ok(()) }
    /// ```
    pub fn stop(&mut self) {
        self.self_stop = Some(SelfStop::Immediate);
        if self.cell.header.restart != RestartType::Permanent {
            self.cell.mailbox.close();
        }
    }

    /// Stops this actor like [`stop`](Self::stop), and says why. Its stop hooks, its parent and its
    /// watchers get [`StopReason::FinishedWith`] and the text of `reason`. Watchers on other nodes
    /// get its first 1,000 characters.
    ///
    /// This is no failure. To involve the supervisor, return an error from the handler instead.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Session;
    /// #[actor]
    /// impl Session {
    ///     #[message]
    ///     fn kick(&mut self, ctx: &mut Context<Self>) {
    ///         ctx.stop_with("kicked");
    ///     }
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let session = system.spawn("session", || Session).await?;
    /// session.kick().await?;
    ///
    /// let reason = session.terminated().await;
    /// assert!(matches!(reason, StopReason::FinishedWith(text) if *text == "kicked"));
    /// # Ok(()) }
    /// ```
    pub fn stop_with(&mut self, reason: impl fmt::Display) {
        self.extras_mut().finish_reason = Some(reason.to_string());
        self.stop();
    }

    /// Stops this actor once it has finished the work that it has accepted, as [`ActorRef::stop`]
    /// does. It terminates as [`Finished`](StopReason::Finished).
    ///
    /// For a [permanent](RestartType::Permanent) child, this is the same as [`stop`](Self::stop),
    /// because its next instance handles the queued messages.
    pub fn drain(&mut self) {
        if self.cell.header.restart == RestartType::Permanent {
            self.stop();
        } else {
            self.cell.header.set_flags(flag::SELF_STOP);
            self.myself().stop();
        }
    }

    /// Drops this instance as soon as it is idle, that is, when no message is queued or stashed and
    /// it has no task, no stream and no timer that fires once. The next message creates a new
    /// instance.
    ///
    /// The actor keeps its reference, mailbox, name and watches, so no message is lost, and senders
    /// notice only the time that `started` takes. The instance stops as it does in a restart: its
    /// intervals are canceled, its children are unwatched and stopped, and `stopped` is called with
    /// [`Finished`](StopReason::Finished).
    ///
    /// Use this for actors that load their state in `started`. [`KeyedActors`](crate::KeyedActors)
    /// passivates idle actors automatically.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use greenroom::ActorState;
    /// # #[derive(Default)]
    /// # struct Session { hits: u32 }
    /// #[actor]
    /// impl Session {
    ///     #[message]
    ///     fn hit(&mut self) -> u32 {
    ///         self.hits += 1;
    ///         self.hits
    ///     }
    ///
    ///     #[message]
    ///     fn unload(&mut self, ctx: &mut Context<Self>) {
    ///         ctx.passivate();
    ///     }
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let session = system.spawn("session", Session::default).await?;
    /// assert_eq!(session.hit().await?, 1);
    /// session.unload().await?;
    /// # while system.inspect().actors[1].state != ActorState::Passivated {
    /// #     tokio::task::yield_now().await;
    /// # }
    /// assert_eq!(session.hit().await?, 1); // Handled by a new instance.
    /// # Ok(()) }
    /// ```
    #[doc(alias = "DeactivateOnIdle")]
    pub fn passivate(&mut self) {
        self.request_passivation(Passivation::Idle);
    }

    /// Watches `other` for termination.
    ///
    /// This actor receives one [`Signal::Terminated`] when `other`
    /// terminates, or right away if it already has. The signal is delivered after all the messages
    /// that `other` put in this actor's mailbox.
    ///
    /// A watch survives restarts of either actor, unless this actor's restart terminates `other`,
    /// as it does a child. Watching the same actor again replaces the watch, so it is safe to call
    /// this from `started`.
    ///
    /// A restart of this actor cancels its watches of the following actors, and discards their
    /// notifications even if those are already queued:
    ///
    /// - Its children and their descendants. A passivation cancels these watches too.
    /// - If it restarts together with siblings, also the descendants of those siblings, and the
    ///   siblings in that group that are temporary.
    ///
    /// If `other` is a sharded actor that takes its state along, this actor also receives
    /// [`Signal::StateLost`] each time that state is lost.
    ///
    /// A parent receives [`Signal::ChildStopped`] without watching its children.
    #[doc(alias = "monitor", alias = "DeathWatch")]
    pub fn watch<M: Send + 'static>(&mut self, other: &ActorRef<M>) {
        let target = other.to_any_actor().into_owner();
        self.register_watch(&target, |terminated| {
            SignalPayload::Lifecycle(Box::new(Signal::Terminated(terminated)))
        });
    }

    /// Watches `other` like [`watch`](Self::watch), but delivers `message` to `handle` instead of a
    /// signal. The message has the same ordering guarantee and uses no mailbox capacity.
    pub fn watch_with<M: Send + 'static>(&mut self, other: &ActorRef<M>, message: A::Msg) {
        let target = other.to_any_actor().into_owner();
        self.register_watch(&target, |_| SignalPayload::Message(message));
    }

    /// Stops watching `other`. Does nothing if it is not being watched. A termination notification
    /// that is already queued is still delivered.
    #[doc(alias = "demonitor")]
    pub fn unwatch<M: Send + 'static>(&mut self, other: &ActorRef<M>) {
        let target = other.to_any_actor().into_owner();
        target.unwatch(self.watcher_id());

        if let Some(extras) = &mut self.extras {
            extras.watches.remove(&*target);
        }
    }

    fn register_watch(
        &mut self,
        target: &Arc<dyn AnyActor>,
        make_payload: impl FnOnce(Terminated) -> SignalPayload<A::Msg> + Send + 'static,
    ) {
        let header = &self.cell.header;
        // Actor IDs are unique only within a system.
        let is_same_system = Arc::ptr_eq(target.environment(), &header.environment);
        let parent = header.parent.as_ref().filter(|_| is_same_system);
        let branch = parent.and_then(|parent| target.branch_of(parent.header().id));
        let superseded = self.extras_mut().watches.insert(target, branch);

        let cell = Arc::downgrade(&self.cell);
        let callback = move |terminated: Terminated| {
            let Some(cell) = cell.upgrade() else {
                return;
            };

            // An instance is not told of the terminations that it has asked for.
            let is_requested = branch.is_some_and(|branch| branch.child == cell.header.id)
                && cell.header.has_flag(flag::STOPPING_CHILDREN)
                && matches!(terminated.reason, StopReason::Stopped);
            if !is_requested {
                cell.push_signal(QueuedSignal {
                    payload: make_payload(terminated),
                    superseded: Some(superseded),
                });
            }
        };

        target.watch(Watcher {
            id: self.watcher_id(),
            callback: Box::new(callback),
        });

        #[cfg(feature = "remote")]
        if target.is_sharded() {
            self.watch_state(&**target);
        }
    }

    #[cfg(feature = "remote")]
    fn watch_state(&self, target: &dyn AnyActor) {
        let cell = Arc::downgrade(&self.cell);
        let notify = move |signal| {
            if let Some(cell) = cell.upgrade() {
                cell.push_signal(QueuedSignal {
                    payload: SignalPayload::Lifecycle(Box::new(signal)),
                    superseded: None,
                });
            }
        };

        target.watch_state(self.watcher_id(), Arc::new(notify));
    }

    /// Creates a message adapter: a reference that accepts messages of type `N`, converts them with
    /// `convert` and delivers them to this actor. From outside the actor, use [`ActorRef::adapt`].
    ///
    /// `convert` runs in the sender's task, after a mailbox slot has been reserved. An adapter
    /// survives restarts, stops when this actor terminates, and is freed when its last reference is
    /// dropped. An actor can have at most 1,024 adapters at a time, which reveals code that
    /// creates one per message. [`ActorRef::adapt`] on [`myself`](Self::myself) has no limit.
    ///
    /// Each call returns a distinct reference that does not compare equal to earlier ones. A
    /// [topic](crate::Topic::subscribe) and the [receptionist](crate::Receptionist) still let the
    /// adapters that `started` gives them replace those of the previous instance.
    ///
    /// # Errors
    ///
    /// Returns [`AdapterError`] if this actor already has 1,024 adapters.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Price(u64); enum ShopMsg { Changed(Price) }
    /// # fn demo<A: Actor<Msg = ShopMsg>>(ctx: &mut Context<A>) -> ActorResult {
    /// let prices: ActorRef<Price> = ctx.adapt(ShopMsg::Changed)?;
    /// # let _ = prices; Ok(()) }
    /// ```
    pub fn adapt<N: Send + 'static>(
        &mut self,
        convert: impl Fn(N) -> A::Msg + Send + Sync + 'static,
    ) -> Result<ActorRef<N>, AdapterError> {
        let id = self.cell.header.environment.next_id();
        let target = Arc::clone(&self.cell) as _;

        // The context holds one clone of the counter itself.
        let count = Arc::clone(&self.extras_mut().adapter_count);
        if Arc::strong_count(&count) > MAX_ADAPTERS + 1 {
            return Err(AdapterError {
                limit: MAX_ADAPTERS,
            });
        }

        let convert = move |message| Ok(convert(message));
        let adapter = Adapter::new(id, target, convert, count);
        Ok(ActorRef::new(Arc::new(adapter) as _))
    }
}

/// The maximum number of live adapters per actor. It allows one adapter per protocol with a wide
/// margin, but catches code that creates one per message.
const MAX_ADAPTERS: usize = 1_024;

/// The error returned by [`Context::adapt`] when the actor has reached its adapter limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot create adapter: the actor has reached its limit of {limit}; reuse an adapter")]
pub struct AdapterError {
    limit: usize,
}

impl<A: Actor> fmt::Debug for Context<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("path", &self.path())
            .field("instance", &self.instance)
            .finish_non_exhaustive()
    }
}
