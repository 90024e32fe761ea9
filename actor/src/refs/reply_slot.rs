//! Where the answer to one ask arrives: one allocation, shared by asker, reply and mailbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::{Criticality, Outcome};
use tokio::time::Instant;

use super::DEFAULT_TIMEOUT;
use super::error::AskError;
use crate::environment::Environment;
use crate::mailbox::{Attachment, HandlerStatus, RefusalReason, StartDecision};
use crate::sync::Mutex;
use crate::time::{TimerCallback, instant_after};

/// What an answer is handed to that goes on to somebody else.
pub(crate) trait ReplySink<R>: Send {
    fn forward(self: Box<Self>, result: Result<R, AskError>);

    /// Whether somebody may still wait for it there.
    fn is_awaited(&self) -> bool;
}

/// The meeting point of one ask.
///
/// Whether a time-out means *refused* or *unknown* is decided by one atomic step of `stage`: either
/// the handler begins first, or the wait ends first.
pub(crate) struct ReplySlot<R> {
    stage: AtomicU32,
    pub(super) deadline: AskDeadline,
    /// A place among [`Criticality::ALL`]; set before the message is sent.
    criticality: AtomicU32,
    state: Mutex<State<R>>,
}

struct State<R> {
    phase: Phase<R>,
    waker: Option<Waker>,
    sink: Option<Box<dyn ReplySink<R>>>,
}

impl<R> State<R> {
    /// Whether an answer would be taken by who waits for it, here or where it goes on to.
    fn is_awaited(&self) -> bool {
        self.sink.as_ref().is_none_or(|sink| sink.is_awaited())
    }
}

enum Phase<R> {
    Waiting,
    /// Waiting, for an answer from another node.
    #[cfg_attr(
        not(feature = "remote"),
        expect(dead_code, reason = "no message leaves the process")
    )]
    WaitingRemote,
    /// The reply was dropped in a poll of its own handler; how that poll ends says what it means.
    ReplyDropped,
    Done(Result<R, AskError>),
    /// The answer was taken, or the asker gave up.
    Taken,
}

/// How far the message came.
mod stage {
    pub(super) const QUEUED: u32 = 0;
    /// Its handler is being polled.
    pub(super) const RUNNING: u32 = 1;
    /// Its handler awaits or has ended; the reply lives on.
    pub(super) const RELEASED: u32 = 2;
    /// The wait has ended, one way or the other.
    pub(super) const CLOSED: u32 = 3;
}

/// What is to be done for the asker once the lock is free.
enum Notification<R> {
    Noop,
    Wake(Option<Waker>),
    Forward(Box<dyn ReplySink<R>>, Result<R, AskError>),
}

/// As `Arc::default()` it is written where it is to lie, without a copy.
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
        };
        Self {
            stage: AtomicU32::new(stage::QUEUED),
            deadline: AskDeadline::new(),
            criticality: AtomicU32::new(Criticality::default() as u32),
            state: Mutex::new(state),
        }
    }

    /// Sets how much it matters that the message is handled.
    pub(super) fn set_criticality(&self, criticality: Criticality) {
        self.criticality
            .store(criticality as u32, Ordering::Relaxed);
    }

    /// Gives the answer; it comes back when nobody waits for it any more.
    pub(crate) fn send(&self, value: R) -> Result<(), R> {
        let notification = {
            let mut state = self.state.lock();
            if !matches!(state.phase, Phase::Waiting | Phase::WaitingRemote) || !state.is_awaited()
            {
                return Err(value);
            }
            self.deadline.mark_replied();
            self.complete(&mut state, Ok(value))
        };
        notification.deliver();
        Ok(())
    }

    /// The message goes where nobody can see from here whether a handler begins: from now on a
    /// time-out means *unknown*, and the reply that stays here is none.
    #[cfg(feature = "remote")]
    pub(crate) fn mark_remote(&self) {
        {
            let mut state = self.state.lock();
            if matches!(state.phase, Phase::Waiting) {
                state.phase = Phase::WaitingRemote;
            }
        }
        let (queued, released) = (stage::QUEUED, stage::RELEASED);
        // Unless the wait has ended.
        let _ = self
            .stage
            .compare_exchange(queued, released, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Whether an answer from another node would still be taken.
    #[cfg(feature = "remote")]
    pub(crate) fn is_awaiting_remote(&self) -> bool {
        matches!(
            self.state.lock().phase,
            Phase::Waiting | Phase::WaitingRemote
        )
    }

    /// Whether an answer would still be taken.
    pub(crate) fn is_open(&self) -> bool {
        let state = self.state.lock();
        matches!(state.phase, Phase::Waiting) && state.is_awaited()
    }

    /// The reply was dropped without an answer.
    pub(crate) fn on_reply_dropped(&self) {
        let notification = {
            let mut state = self.state.lock();
            match (&state.phase, self.stage.load(Ordering::Acquire)) {
                (Phase::Waiting, stage::RUNNING) => {
                    state.phase = Phase::ReplyDropped;
                    Notification::Noop
                }
                (Phase::Waiting, _) => {
                    self.deadline.mark_replied();
                    self.complete(&mut state, Err(AskError::NoReply))
                }
                _ => Notification::Noop,
            }
        };
        notification.deliver();
    }

    /// Waits for the answer. `waker` spares a second look at the lock where it is known that the
    /// slot has none yet; wakers can be the user's code, so they are not cloned under it.
    pub(crate) fn poll(
        &self,
        cx: &Context<'_>,
        mut waker: Option<Waker>,
    ) -> Poll<Result<R, AskError>> {
        loop {
            let mut state = self.state.lock();
            if matches!(state.phase, Phase::Done(_))
                && let Phase::Done(result) = std::mem::replace(&mut state.phase, Phase::Taken)
            {
                return Poll::Ready(result);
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

    /// The answer in a slot that nobody else holds any more.
    pub(crate) fn into_result(self) -> Result<R, AskError> {
        match self.state.into_inner().phase {
            Phase::Done(result) => result,
            Phase::Waiting | Phase::WaitingRemote | Phase::ReplyDropped | Phase::Taken => {
                Err(AskError::NoReply)
            }
        }
    }

    /// The asker gives up: a message that no handler has begun never will be, and a late answer is
    /// dropped by the one who gives it. Says whether the message certainly was not handled.
    pub(crate) fn abandon(&self) -> Outcome {
        let (stage, phase, waker) = {
            let mut state = self.state.lock();
            let stage = self.stage.swap(stage::CLOSED, Ordering::AcqRel);
            let phase = std::mem::replace(&mut state.phase, Phase::Taken);
            (stage, phase, state.waker.take())
        };
        drop(waker);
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

    /// Makes it new, for a message that was never queued.
    pub(crate) fn reset(&self) {
        let old_state = {
            let mut state = self.state.lock();
            self.stage.store(stage::QUEUED, Ordering::Release);
            let phase = std::mem::replace(&mut state.phase, Phase::Waiting);
            (phase, state.waker.take())
        };
        drop(old_state);
    }

    /// Ends the wait for a reason known from outside.
    pub(crate) fn fail(&self, error: AskError) {
        self.fail_with(|_| error);
    }

    /// Ends the wait, if it has not ended, with an error that depends on whether a handler began.
    fn fail_with(&self, make_error: impl FnOnce(u32) -> AskError) {
        let notification = {
            let mut state = self.state.lock();
            match state.phase {
                Phase::Waiting | Phase::WaitingRemote | Phase::ReplyDropped => {
                    let stage = self.stage.swap(stage::CLOSED, Ordering::AcqRel);
                    self.complete(&mut state, Err(make_error(stage)))
                }
                Phase::Done(_) | Phase::Taken => Notification::Noop,
            }
        };
        notification.deliver();
    }

    #[inline]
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
        let try_start_from = |stage| {
            let result = (self.stage).compare_exchange(
                stage,
                stage::RUNNING,
                Ordering::AcqRel,
                Ordering::Acquire,
            );
            result.is_ok()
        };
        // Released it is when a handler had put it aside.
        if try_start_from(stage::QUEUED) || try_start_from(stage::RELEASED) {
            StartDecision::Proceed
        } else {
            StartDecision::Expired
        }
    }

    fn on_resume(&self, environment: &Environment) {
        if self.deadline.is_unset() {
            self.deadline
                .set(instant_after(DEFAULT_TIMEOUT), environment);
        }
        let (released, running) = (stage::RELEASED, stage::RUNNING);
        // Unless the wait has ended.
        let _ = self
            .stage
            .compare_exchange(released, running, Ordering::AcqRel, Ordering::Acquire);
    }

    fn criticality(&self) -> Criticality {
        Criticality::ALL[self.criticality.load(Ordering::Relaxed) as usize]
    }

    #[inline]
    fn deadline(&self, environment: &Environment) -> Option<Deadline> {
        self.deadline.deadline(environment)
    }

    fn on_poll_end(&self, status: &HandlerStatus) {
        if self.stage.load(Ordering::Acquire) == stage::CLOSED {
            return;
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

    fn is_finished(&self) -> bool {
        self.stage.load(Ordering::Acquire) == stage::CLOSED
    }

    fn on_refused(&self, reason: RefusalReason) {
        self.fail_with(|stage| match stage {
            stage::QUEUED => AskError::from(reason),
            // A handler had put it aside, and may have done something before.
            _ => AskError::NoReply,
        });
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

/// The deadline of one ask: nanoseconds since its system began, set by the asker, read by whoever
/// handles the message.
///
/// An atomic, since it is read for each poll of a handler. It publishes nothing but itself.
#[derive(Debug)]
pub(super) struct AskDeadline(AtomicU64);

/// Nobody has looked at the clock yet.
const UNSET: u64 = 0;
/// The answer was given: what is done after it must not end with the asker's patience.
const REPLIED: u64 = u64::MAX;

impl AskDeadline {
    const fn new() -> Self {
        Self(AtomicU64::new(UNSET))
    }

    pub(super) fn set(&self, instant: Instant, environment: &Environment) {
        let nanos = instant
            .saturating_duration_since(environment.origin)
            .as_nanos();
        let nanos = u64::try_from(nanos).unwrap_or(REPLIED - 1);
        // An answer may have been given meanwhile.
        let _ = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |current| {
                (current != REPLIED).then_some(nanos.clamp(UNSET + 1, REPLIED - 1))
            });
    }

    /// When it is, where that is set.
    pub(super) fn instant(&self, environment: &Environment) -> Option<Instant> {
        match self.0.load(Ordering::Relaxed) {
            UNSET | REPLIED => None,
            nanos => environment.origin.checked_add(Duration::from_nanos(nanos)),
        }
    }

    /// What the handler runs under.
    #[inline]
    pub(super) fn deadline(&self, environment: &Environment) -> Option<Deadline> {
        self.instant(environment).map(Deadline::at)
    }

    pub(super) fn is_unset(&self) -> bool {
        self.0.load(Ordering::Relaxed) == UNSET
    }

    /// The answer was given.
    #[inline]
    fn mark_replied(&self) {
        self.0.store(REPLIED, Ordering::Relaxed);
    }
}
