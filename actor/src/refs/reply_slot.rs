//! The shared state of one ask: a single allocation held by the caller, `Reply` and mailbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::{Criticality, Outcome};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::error::AskError;
use super::wait::AwaitedAsk;
use crate::environment::Environment;
use crate::mailbox::{Attachment, HandlerStatus, RefusalReason, StartDecision};
use crate::sync::SpinLock;
use crate::time::TimerCallback;

/// A destination that an ask's result is forwarded to, instead of being stored for the caller.
pub(crate) trait ReplySink<R>: Send {
    fn forward(self: Box<Self>, result: Result<R, AskError>);

    /// Returns whether a caller may still be waiting for the forwarded result.
    fn is_awaited(&self) -> bool;

    /// Returns whether the caller's timeout has passed by this node's clock. A result is forwarded
    /// all the same, so that the caller's node can forget the ask.
    fn has_expired(&self) -> bool {
        false
    }

    /// Returns a future that completes when the caller is known to have stopped waiting.
    fn closed(&self) -> BoxFuture<'static, ()>;
}

/// The state shared by the caller and the handler of one ask.
///
/// A single atomic update of `stage` decides whether a timeout is *refused* or *unknown*, depending
/// on whether the timeout or the start of the handler comes first.
pub(crate) struct ReplySlot<R> {
    stage: AtomicU32,
    pub(super) limits: TimeLimits,
    /// The message's criticality, as an index into [`Criticality::ALL`]. Set before it is sent.
    criticality: AtomicU8,
    /// Whether the reply may come from elsewhere than the handler that has received the message.
    is_deferred: AtomicBool,
    state: SpinLock<State<R>>,
}

struct State<R> {
    phase: Phase<R>,
    waker: Option<Waker>,
    sink: Option<Box<dyn ReplySink<R>>>,
    /// Dropped when the caller stops waiting, which completes [`ReplySlot::closed`].
    close_signal: Option<oneshot::Sender<()>>,
}

impl<R> State<R> {
    /// Returns `false` if the ask's result is forwarded to a `ReplySink` whose caller is no longer
    /// waiting.
    fn is_awaited(&self) -> bool {
        self.sink.as_ref().is_none_or(|sink| sink.is_awaited())
    }
}

enum Phase<R> {
    Waiting,
    /// Waiting for a reply from another node.
    #[cfg_attr(
        not(feature = "remote"),
        expect(dead_code, reason = "only constructed with the `remote` feature")
    )]
    WaitingRemote,
    /// The `Reply` was dropped during a poll of its handler. The result of that poll determines the
    /// error.
    ReplyDropped,
    Done(Result<R, AskError>),
    /// The ask's result was taken by the caller, or the caller stopped waiting.
    Taken,
}

/// The values of `ReplySlot::stage`, which track the progress of the message.
mod stage {
    pub(super) const QUEUED: u32 = 0;
    /// The handler is being polled.
    pub(super) const RUNNING: u32 = 1;
    /// The handler is suspended or has returned, and the `Reply` still exists.
    pub(super) const RELEASED: u32 = 2;
    /// The ask has completed, failed or been canceled.
    pub(super) const CLOSED: u32 = 3;
}

/// The action that tells an ask's caller about the result: waking its task or forwarding the
/// result. Performed after the reply slot's lock is released.
enum Notification<R> {
    Noop,
    Wake(Option<Waker>),
    Forward(Box<dyn ReplySink<R>>, Result<R, AskError>),
}

/// Allows `Arc::default()`, which initializes an ask's shared state in place and avoids a copy.
impl<R> Default for ReplySlot<R> {
    #[inline]
    fn default() -> Self {
        Self::with_sink(None)
    }
}

impl<R> ReplySlot<R> {
    pub(crate) fn with_sink(sink: Option<Box<dyn ReplySink<R>>>) -> Self {
        let state = State {
            phase: Phase::Waiting,
            waker: None,
            sink,
            close_signal: None,
        };

        Self {
            stage: AtomicU32::new(stage::QUEUED),
            limits: TimeLimits::default(),
            criticality: AtomicU8::new(Criticality::default() as u8),
            is_deferred: AtomicBool::new(false),
            state: SpinLock::new(state),
        }
    }

    /// Sets the message's criticality for load shedding.
    pub(super) fn set_criticality(&self, criticality: Criticality) {
        self.criticality.store(criticality as u8, Ordering::Relaxed);
    }

    /// Records that the reply no longer depends on the running handler.
    pub(super) fn defer(&self) {
        self.is_deferred.store(true, Ordering::Relaxed);
    }

    /// Completes the ask with `value`, or returns `value` if the caller is no longer waiting.
    pub(crate) fn send(&self, value: R) -> Result<(), R> {
        let notification = {
            let mut state = self.state.lock();
            let is_waiting = matches!(state.phase, Phase::Waiting | Phase::WaitingRemote);
            if !is_waiting || !state.is_awaited() {
                return Err(value);
            }

            self.limits.deadline.clear();
            self.complete(&mut state, Ok(value))
        };

        notification.deliver();
        Ok(())
    }

    /// Marks the message as sent to another node. The start of its handler cannot be observed
    /// locally, so from now on a timeout is *unknown* and dropping the local `Reply` has no effect.
    #[cfg(feature = "remote")]
    pub(crate) fn mark_remote(&self) {
        {
            let mut state = self.state.lock();
            if matches!(state.phase, Phase::Waiting) {
                state.phase = Phase::WaitingRemote;
            }
        }

        // Fails harmlessly if the ask is already closed.
        self.try_advance(stage::QUEUED, stage::RELEASED);
    }

    /// Changes the stage to `to` if it is `from`, and returns whether it did.
    #[inline]
    fn try_advance(&self, from: u32, to: u32) -> bool {
        self.stage
            .compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// Returns whether a reply from another node would still be accepted.
    #[cfg(feature = "remote")]
    pub(crate) fn is_awaiting_remote(&self) -> bool {
        matches!(
            self.state.lock().phase,
            Phase::Waiting | Phase::WaitingRemote
        )
    }

    /// Returns whether a reply would still be accepted.
    pub(crate) fn is_open(&self) -> bool {
        let state = self.state.lock();
        let has_expired = state.sink.as_ref().is_some_and(|sink| sink.has_expired());
        matches!(state.phase, Phase::Waiting) && state.is_awaited() && !has_expired
    }

    /// Returns a future that completes when the caller stops waiting. An earlier one completes now.
    pub(super) fn closed(&self) -> BoxFuture<'static, ()> {
        let (sender, receiver) = oneshot::channel();

        let mut state = self.state.lock();
        if let Some(sink) = &state.sink {
            return sink.closed();
        }

        let unused = match state.phase {
            Phase::Waiting => state.close_signal.replace(sender),
            _ => Some(sender),
        };
        drop((state, unused));

        Box::pin(async move {
            // Nothing is ever sent, so this returns an error when the sender is dropped.
            let _ = receiver.await;
        })
    }

    /// Handles a `Reply` that was dropped without sending a value.
    pub(crate) fn on_reply_dropped(&self) {
        let notification = {
            let mut state = self.state.lock();
            match (&state.phase, self.stage.load(Ordering::Acquire)) {
                (Phase::Waiting, stage::RUNNING) => {
                    state.phase = Phase::ReplyDropped;
                    Notification::Noop
                }
                (Phase::Waiting, _) => {
                    self.limits.deadline.clear();
                    self.complete(&mut state, Err(AskError::NoReply))
                }
                _ => Notification::Noop,
            }
        };

        notification.deliver();
    }

    /// Polls until there is a result. If the slot is known to have no waker yet, pass a clone in
    /// `waker` to avoid locking twice. Wakers may run user code, so they are never cloned under the
    /// lock.
    #[inline]
    pub(crate) fn poll_done(&self, cx: &Context<'_>, mut waker: Option<Waker>) -> Poll<()> {
        loop {
            let mut state = self.state.lock();
            if matches!(state.phase, Phase::Done(_)) {
                return Poll::Ready(());
            }

            match (&state.waker, waker) {
                (Some(registered), None) if registered.will_wake(cx.waker()) => {
                    return Poll::Pending;
                }
                (_, Some(waker)) => {
                    let old_waker = state.waker.replace(waker);
                    drop((state, old_waker));
                    return Poll::Pending;
                }
                (_, None) => {}
            }

            drop(state);
            waker = Some(cx.waker().clone());
        }
    }

    /// Takes the reply, if there is one.
    #[inline]
    pub(crate) fn take_reply(&self) -> Option<R> {
        let phase = &mut self.state.lock().phase;
        if matches!(phase, Phase::Done(Ok(_)))
            && let Phase::Done(Ok(reply)) = std::mem::replace(phase, Phase::Taken)
        {
            return Some(reply);
        }

        None
    }

    /// Takes the result, or returns `NoReply` if there is none.
    pub(crate) fn take_result(&self) -> Result<R, AskError> {
        match std::mem::replace(&mut self.state.lock().phase, Phase::Taken) {
            Phase::Done(result) => result,
            Phase::Waiting | Phase::WaitingRemote | Phase::ReplyDropped | Phase::Taken => {
                Err(AskError::NoReply)
            }
        }
    }

    /// Cancels the ask. A handler that has not started never will, and a late reply is dropped by
    /// its sender. Returns `Refused` if the message was certainly not handled.
    pub(crate) fn abandon(&self) -> Outcome {
        let (stage, phase, waker, close_signal) = {
            let mut state = self.state.lock();
            let stage = self.stage.swap(stage::CLOSED, Ordering::AcqRel);
            let phase = std::mem::replace(&mut state.phase, Phase::Taken);
            (stage, phase, state.waker.take(), state.close_signal.take())
        };
        drop((waker, close_signal));

        match phase {
            Phase::Waiting if stage == stage::QUEUED => Outcome::Refused,
            Phase::Done(Err(error)) => error.outcome(),
            Phase::Waiting
            | Phase::WaitingRemote
            | Phase::ReplyDropped
            | Phase::Done(Ok(_))
            | Phase::Taken => Outcome::Unknown,
        }
    }

    /// Resets the ask's shared state for a retry. Valid only if the message was never enqueued.
    pub(crate) fn reset(&self) {
        let old_state = {
            let mut state = self.state.lock();
            self.stage.store(stage::QUEUED, Ordering::Release);
            let phase = std::mem::replace(&mut state.phase, Phase::Waiting);
            (phase, state.waker.take())
        };
        drop(old_state);
    }

    /// Fails the ask with `error`, unless it has already completed.
    pub(crate) fn fail(&self, error: AskError) {
        self.fail_with(|_| error);
    }

    /// Fails the ask, unless it has already completed. `make_error` receives the previous stage,
    /// which shows whether the handler had started.
    fn fail_with(&self, make_error: impl FnOnce(u32) -> AskError) {
        let close_signal;
        let notification = {
            let mut state = self.state.lock();
            close_signal = state.close_signal.take();

            match state.phase {
                Phase::Waiting | Phase::WaitingRemote | Phase::ReplyDropped => {
                    let stage = self.stage.swap(stage::CLOSED, Ordering::AcqRel);
                    self.complete(&mut state, Err(make_error(stage)))
                }
                Phase::Done(_) | Phase::Taken => Notification::Noop,
            }
        };

        drop(close_signal);
        notification.deliver();
    }

    #[inline(always)]
    fn complete(&self, state: &mut State<R>, result: Result<R, AskError>) -> Notification<R> {
        self.stage.store(stage::CLOSED, Ordering::Release);
        if let Some(sink) = state.sink.take() {
            state.phase = Phase::Taken;
            return Notification::Forward(sink, result);
        }

        state.phase = Phase::Done(result);
        Notification::Wake(state.waker.take())
    }
}

impl<R> Notification<R> {
    #[inline(always)]
    fn deliver(self) {
        match self {
            Self::Noop | Self::Wake(None) => {}
            Self::Wake(Some(waker)) => waker.wake(),
            Self::Forward(sink, result) => sink.forward(result),
        }
    }
}

impl<R: Send> Attachment for ReplySlot<R> {
    fn on_start(&self, _instance: u32) -> StartDecision {
        if self.try_advance(stage::QUEUED, stage::RUNNING) {
            return StartDecision::Proceed;
        }

        // The stage is `RELEASED` if a handler stashed the message earlier.
        if self.try_advance(stage::RELEASED, stage::RUNNING) {
            self.is_deferred.store(false, Ordering::Relaxed);
            return StartDecision::Proceed;
        }

        StartDecision::Expired
    }

    fn on_resume(&self) {
        // Fails harmlessly if the ask is already closed.
        self.try_advance(stage::RELEASED, stage::RUNNING);
    }

    fn criticality(&self) -> Criticality {
        Criticality::ALL[usize::from(self.criticality.load(Ordering::Relaxed))]
    }

    #[inline]
    fn deadline(&self, environment: &Environment) -> Option<Deadline> {
        self.limits.deadline.get(environment).map(Deadline::at)
    }

    #[cfg(feature = "remote")]
    fn expires_at(&self, environment: &Environment) -> Option<Instant> {
        self.limits.expiry.get(environment)
    }

    fn on_poll_end(&self, status: &HandlerStatus) {
        if self.stage.load(Ordering::Acquire) == stage::CLOSED {
            return;
        }

        if !matches!(status, HandlerStatus::Pending) {
            self.defer();
        }

        let notification = {
            let mut state = self.state.lock();
            match (&state.phase, status) {
                (Phase::ReplyDropped, HandlerStatus::Pending | HandlerStatus::Handled) => {
                    self.complete(&mut state, Err(AskError::NoReply))
                }
                (Phase::ReplyDropped, HandlerStatus::Failed(failure)) => {
                    self.complete(&mut state, Err(AskError::Failed(failure.clone())))
                }
                (Phase::ReplyDropped, HandlerStatus::Killed) => {
                    self.complete(&mut state, Err(AskError::Killed))
                }
                (Phase::Waiting | Phase::WaitingRemote, _) => {
                    self.stage.store(stage::RELEASED, Ordering::Release);
                    Notification::Noop
                }
                _ => Notification::Noop,
            }
        };

        notification.deliver();
    }

    fn is_ask(&self) -> bool {
        true
    }

    fn is_finished(&self) -> bool {
        self.stage.load(Ordering::Acquire) == stage::CLOSED
    }

    fn on_refused(&self, reason: RefusalReason) {
        self.fail_with(|stage| match stage {
            stage::QUEUED => AskError::from(reason),
            // A handler stashed the message, and may have had side effects before that.
            _ => AskError::NoReply,
        });
    }
}

impl<R: Send> AwaitedAsk for ReplySlot<R> {
    fn depends_on_running_hook(&self) -> bool {
        let state = self.state.lock();
        let is_queued = self.stage.load(Ordering::Acquire) == stage::QUEUED;
        let is_pending = matches!(state.phase, Phase::Waiting | Phase::ReplyDropped);
        is_pending && (is_queued || !self.is_deferred.load(Ordering::Relaxed))
    }

    fn wake_caller(&self) {
        let waker = self.state.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn refuse(&self, error: AskError) -> bool {
        let notification = {
            let mut state = self.state.lock();
            let is_refused = self.try_advance(stage::QUEUED, stage::CLOSED);
            if !is_refused {
                return false;
            }

            self.complete(&mut state, Err(error))
        };

        notification.deliver();
        true
    }
}

impl<R: Send> TimerCallback for ReplySlot<R> {
    fn fire(self: Arc<Self>) {
        self.fail_with(|stage| match stage {
            stage::QUEUED => AskError::Expired,
            _ => AskError::Timeout,
        });
    }
}

/// The time limits of one ask, which its caller sets.
#[derive(Default)]
pub(super) struct TimeLimits {
    /// The time at which the caller stops waiting. With the default timeout and no deadline, it is
    /// unset until the caller arms its timer.
    pub(super) expiry: AtomicInstant,
    /// The deadline that the handler inherits, until it has replied.
    pub(super) deadline: AtomicInstant,
}

/// An optional instant, in nanoseconds since the system was created, or 0 if it is unset.
///
/// An atomic, because a deadline is read on every poll of the handler. Relaxed ordering suffices,
/// because it guards no other data.
#[derive(Default)]
pub(super) struct AtomicInstant(AtomicU64);

impl AtomicInstant {
    pub(super) fn set(&self, instant: Instant, environment: &Environment) {
        let elapsed = instant.saturating_duration_since(environment.origin);
        let nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        self.0.store(nanos.max(1), Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn get(&self, environment: &Environment) -> Option<Instant> {
        match self.0.load(Ordering::Relaxed) {
            0 => None,
            nanos => environment.origin.checked_add(Duration::from_nanos(nanos)),
        }
    }

    #[inline]
    pub(super) fn is_unset(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }

    #[inline]
    fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}
