//! The [`Ask`] future, which waits for mailbox capacity and then the reply under one timeout.

use std::fmt;
use std::future::Future;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::{Criticality, Outcome};
use tokio::task::coop;
use tokio::time::Instant;

use super::delivery_traits::{AnyActor, Route, Router, Undelivered};
use super::error::AskError;
use super::reply::Reply;
use super::reply_slot::{ReplySlot, TimeLimits};
use super::wait::{AwaitedAsk, WaitGuard};
use super::{ask_cycles, current_actor};
use crate::environment::Environment;
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation};
use crate::time::{TimerCallback, TimerId, saturating_instant_add};

/// The shortest default timeout whose timer may be armed late, by up to 20 ms.
const MIN_DEFERRED_TIMEOUT: Duration = Duration::from_secs(1);

/// The future returned by [`ActorRef::ask`](crate::ActorRef::ask).
///
/// Resolves to the reply or an [`AskError`].
///
/// # Panics
///
/// Panics if polled after completion.
///
/// # Cancel safety
///
/// If the future is dropped before the handler starts, the message is never handled. If it is
/// dropped later, the reply is discarded.
#[must_use = "an ask does nothing unless awaited"]
pub struct Ask<'a, M, R: Send + 'static> {
    request: Request<'a, M>,
    slot: Arc<ReplySlot<R>>,
    timing: Timing,
}

/// The sending half of an [`Ask`], compiled once per message type rather than per reply type.
struct Request<'a, M> {
    route: Route<'a, M>,
    /// The router that selected the receiving actor, if the ask was sent to a pool.
    router: Option<Arc<dyn Router<M>>>,
    /// The message, until it is enqueued.
    message: Option<M>,
    stage: Stage,
}

/// The timeout state of an [`Ask`], independent of its message and reply types.
#[derive(Default)]
struct Timing {
    /// `None` for the default timeout of the system.
    timeout: Option<Duration>,
    /// The caller's own deadline, excluding the timeouts of the resilience pipeline that runs this
    /// ask and enforces them itself. `None` if the ask does not run in a pipeline.
    outer_deadline: Option<OuterDeadline>,
    /// Whether a poll has returned `Pending`. The timer is armed by the second such poll at the
    /// latest.
    has_waited: bool,
    timer: Option<TimerId>,
    wait_guard: Option<WaitGuard>,
}

#[derive(PartialEq, Eq)]
enum Stage {
    /// The ask has not been polled yet, so its message has not been sent.
    Unsent,
    /// Waiting for a mailbox slot.
    Reserving(Reservation),
    /// Enqueued and waiting for the reply.
    Sent,
    /// The ask is over: it has completed, or its message was refused without being enqueued.
    Done,
}

/// The caller's own deadline, excluding the pipeline's timeouts, for an ask that runs as one
/// attempt of a resilience pipeline.
#[derive(Debug, Clone, Copy)]
pub(super) struct OuterDeadline(pub(super) Option<Deadline>);

impl<'a, M: Send + 'static, R: Send + 'static> Ask<'a, M, R> {
    pub(crate) fn new(route: Route<'a, M>, make_message: impl FnOnce(Reply<R>) -> M) -> Self {
        let slot: Arc<ReplySlot<R>> = Arc::default();
        let message = make_message(Reply::new(Arc::clone(&slot)));
        Self {
            request: Request {
                route,
                router: None,
                message: Some(message),
                stage: Stage::Unsent,
            },
            slot,
            timing: Timing::default(),
        }
    }

    /// Sets the total time to wait for mailbox capacity and the reply. Default: the system's
    /// [default timeout](crate::SystemBuilder::default_timeout). `Duration::MAX` means no limit.
    ///
    /// A message that is still queued by then is never handled. A handler that has started is not
    /// affected.
    ///
    /// The current task's deadline applies if it is earlier. A zero timeout fails with
    /// [`AskError::ZeroTimeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timing.timeout = Some(timeout);
        self
    }

    /// Sets the message's criticality, which a mailbox uses for [load
    /// shedding](crate::MailboxConfig::shed). Default: critical.
    pub fn criticality(self, criticality: Criticality) -> Self {
        self.slot.set_criticality(criticality);
        self
    }

    /// Returns an ask that does not borrow its reference, so that it can run in a task. This costs
    /// as much as cloning the reference. An actor that wants the result as a message can use
    /// [`Context::pipe_ask`](crate::Context::pipe_ask) instead.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Rates;
    /// # #[actor] impl Rates { #[message] fn rate(&mut self) -> u32 { 7 } }
    /// # fn demo(rates: &ActorRef<RatesMsg>) {
    /// let rate = tokio::spawn(rates.rate().into_owned());
    /// # drop(rate) }
    /// ```
    pub fn into_owned(mut self) -> Ask<'static, M, R> {
        // What remains of `self` is a finished ask, whose destructor does nothing.
        let request = Request {
            route: self.request.route.to_static(),
            router: self.request.router.take(),
            message: self.request.message.take(),
            stage: mem::replace(&mut self.request.stage, Stage::Done),
        };

        Ask {
            request,
            slot: Arc::clone(&self.slot),
            timing: mem::take(&mut self.timing),
        }
    }

    /// Sends the message without waiting for the first poll, for an ask that a task will await.
    /// After an error, the ask must not be polled.
    pub(crate) fn send_now(&mut self) -> Result<(), AskError> {
        if self.request.stage != Stage::Unsent {
            return Ok(());
        }

        let limits = &self.slot.limits;
        match self.request.send(&self.slot, limits, &mut self.timing) {
            // Unlike the current handler, the task can wait for capacity.
            Err(AskError::SelfFull) => {
                self.request.stage = Stage::Unsent;
                Ok(())
            }
            result => result,
        }
    }

    pub(super) fn environment(&self) -> &Arc<Environment> {
        self.request.route.environment()
    }

    /// Marks this ask as an attempt of a pipeline, which enforces its own timeouts by canceling it.
    pub(super) fn with_outer_deadline(mut self, outer_deadline: OuterDeadline) -> Self {
        self.timing.outer_deadline = Some(outer_deadline);
        self
    }

    /// Resets an ask that was never enqueued, so that it can be sent again over `route`.
    pub(super) fn reset_for_retry(mut self, route: Route<'a, M>) -> Self {
        if let Some(message) = self.take_message() {
            // The timer may have fired while the ask was waiting for capacity.
            self.slot.reset();
            self.request.route = route;
            self.request.message = Some(message);
            self.request.stage = Stage::Unsent;
            self.timing.has_waited = false;
            self.timing.wait_guard = None;
        }

        self
    }

    /// Cancels the ask if it is still pending, and returns whether the message was refused or may
    /// have been handled.
    pub(super) fn cancel(&mut self) -> Outcome {
        self.cancel_timer();
        self.request.cancel_reservation();

        match self.request.stage {
            _ if self.is_unsent() => Outcome::Refused,
            Stage::Sent => {
                self.request.stage = Stage::Done;
                self.slot.abandon()
            }
            _ => Outcome::Unknown,
        }
    }

    /// Returns whether the ask still holds its message, meaning that it was never enqueued.
    pub(super) fn is_unsent(&self) -> bool {
        self.request.message.is_some()
    }

    /// Returns whether the ask waits without a timer, because its task will soon be woken anyway.
    pub(super) fn has_deferred_timer(&self) -> bool {
        self.timing.has_waited && self.timing.timer.is_none()
    }

    /// Cancels the timer and the reservation, and returns the message if it was never enqueued.
    pub(super) fn take_message(&mut self) -> Option<M> {
        self.cancel_timer();
        self.request.cancel_reservation();
        self.request.message.take()
    }

    /// Ensures that the task is woken for the timeout. The first call only registers with a short
    /// timer that all asks share (a deferred wakeup): most replies arrive before it fires, and a
    /// separate timer would be a large part of the cost of an ask.
    fn schedule_timeout(&mut self, cx: &mut Context<'_>) {
        let environment = self.request.route.environment();

        // With a long default timeout and no deadline, arming the timer slightly late is harmless.
        // A pipeline enforces its own timeouts, which are all that its ask has inherited then.
        let is_unhurried = match self.timing.outer_deadline {
            Some(OuterDeadline(deadline)) => deadline.is_none() && self.timing.timeout.is_none(),
            None => self.slot.limits.expiry.is_unset(),
        };
        let may_defer = !self.timing.has_waited
            && is_unhurried
            && environment.default_timeout >= MIN_DEFERRED_TIMEOUT;
        let is_deferred = may_defer && environment.timer_driver.defer_wakeup(cx);
        if !is_deferred {
            self.start_waiting(cx);
        }

        self.timing.has_waited = true;
    }

    #[cold]
    fn start_waiting(&mut self, cx: &mut Context<'_>) {
        let slot = &self.slot;
        let target = || Arc::clone(&*self.request.route) as _;
        let environment = self.request.route.environment();

        self.timing.arm_timer(environment, &slot.limits, slot);
        self.timing.record_wait(environment, &target, slot, cx);
    }

    /// Completes with `error`. Consumes cooperative budget first, so that a loop of refused asks
    /// does not starve other tasks.
    #[cold]
    fn on_refused(&mut self, error: AskError, cx: &mut Context<'_>) -> Poll<Result<R, AskError>> {
        if self.is_unsent() && poll_budget(cx).is_pending() {
            self.request.stage = Stage::Unsent;
            return Poll::Pending;
        }

        self.finish(Err(error))
    }

    fn finish(&mut self, result: Result<R, AskError>) -> Poll<Result<R, AskError>> {
        // Keep a refused message, so that `take_message` can return it.
        match self.request.stage {
            Stage::Sent => self.request.stage = Stage::Done,
            _ => self.request.cancel_reservation(),
        }
        Poll::Ready(result)
    }
}

// Neither the message nor the reply is ever pinned.
impl<M, R: Send + 'static> Unpin for Ask<'_, M, R> {}

impl<M: Send + 'static, R: Send + 'static> Future for Ask<'_, M, R> {
    type Output = Result<R, AskError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        // The reply bypasses the other paths, which would copy it as often as an error.
        if this.request.stage == Stage::Sent
            && let Some(reply) = this.slot.take_reply()
        {
            this.request.stage = Stage::Done;
            return Poll::Ready(Ok(reply));
        }

        this.poll_slow(cx)
    }
}

impl<M: Send + 'static, R: Send + 'static> Ask<'_, M, R> {
    #[inline(never)]
    fn poll_slow(&mut self, cx: &mut Context<'_>) -> Poll<Result<R, AskError>> {
        if self.request.stage == Stage::Unsent {
            let limits = &self.slot.limits;
            let sent = self.request.send(&self.slot, limits, &mut self.timing);
            if let Err(error) = sent {
                return self.on_refused(error, cx);
            }
        }

        if matches!(self.request.stage, Stage::Reserving(..)) {
            let reserved = self
                .request
                .poll_reservation(&self.slot, &mut self.timing, cx);
            if let Poll::Ready(Err(error)) = reserved {
                return self.finish(Err(error));
            }
        }

        assert!(
            matches!(self.request.stage, Stage::Sent | Stage::Reserving(..)),
            "`Ask` polled after completion"
        );

        // Before the first wait the slot has no waker, so passing a clone saves a second lock.
        let waker = (!self.timing.has_waited).then(|| cx.waker().clone());
        if self.slot.poll_done(cx, waker).is_pending() {
            self.schedule_timeout(cx);
            return Poll::Pending;
        }

        match self.slot.take_result() {
            // The timeout expired before the message could be enqueued.
            Err(AskError::Expired) if matches!(self.request.stage, Stage::Reserving(..)) => {
                if self.request.route.is_reachable() {
                    self.finish(Err(AskError::Full))
                } else {
                    self.finish(Err(AskError::Unreachable))
                }
            }
            result => self.finish(result),
        }
    }
}

impl<M, R: Send + 'static> Ask<'_, M, R> {
    #[cold]
    #[inline(never)]
    fn abandon(&mut self) {
        self.cancel_timer();
        if self.request.stage == Stage::Sent {
            self.slot.abandon();
        }
        self.request.cancel_reservation();
    }

    fn cancel_timer(&mut self) {
        if let Some(id) = self.timing.timer.take() {
            self.request.route.environment().timer_driver.cancel(id);
        }
    }
}

impl<M, R: Send + 'static> Drop for Ask<'_, M, R> {
    #[inline]
    fn drop(&mut self) {
        if self.timing.timer.is_some() || self.request.stage != Stage::Done {
            self.abandon();
        }
    }
}

/// A reply slot with its reply type erased.
trait AnyReplySlot {
    fn attachment(&self) -> Arc<dyn Attachment>;

    fn timer_callback(&self) -> Arc<dyn TimerCallback>;

    fn awaited_ask(&self) -> Arc<dyn AwaitedAsk>;
}

impl<R: Send + 'static> AnyReplySlot for Arc<ReplySlot<R>> {
    fn attachment(&self) -> Arc<dyn Attachment> {
        Self::clone(self)
    }

    fn timer_callback(&self) -> Arc<dyn TimerCallback> {
        Self::clone(self)
    }

    fn awaited_ask(&self) -> Arc<dyn AwaitedAsk> {
        Self::clone(self)
    }
}

impl<M> Request<'_, M> {
    #[inline]
    fn send(
        &mut self,
        slot: &dyn AnyReplySlot,
        limits: &TimeLimits,
        timing: &mut Timing,
    ) -> Result<(), AskError> {
        let Some(message) = self.message.take() else {
            return Ok(());
        };

        if timing.timeout == Some(Duration::ZERO) {
            return Err(self.refuse(message, AskError::ZeroTimeout));
        }

        // If the caller's deadline has already expired, the message must not be handled.
        let task_deadline = Deadline::current();
        let now = task_deadline.map(|_| Instant::now());
        if task_deadline
            .zip(now)
            .is_some_and(|(deadline, now)| deadline.instant() <= now)
        {
            return Err(self.refuse(message, AskError::Expired));
        }

        if let Some(router) = self.route.resolve(&message) {
            self.router = Some(router);
        }

        if task_deadline.is_some() || timing.timeout.is_some() {
            timing.set_limits(limits, task_deadline, now, self.route.environment());
        }

        self.push(message, slot, timing)
    }

    #[inline]
    fn push(
        &mut self,
        message: M,
        slot: &dyn AnyReplySlot,
        timing: &mut Timing,
    ) -> Result<(), AskError> {
        let envelope = Envelope {
            message,
            attachment: Some(slot.attachment()),
        };

        match self.route.push(envelope) {
            Ok(()) => self.stage = Stage::Sent,
            Err(undelivered) => self.handle_undelivered(undelivered, slot, timing)?,
        }

        Ok(())
    }

    #[cold]
    fn refuse(&mut self, message: M, error: AskError) -> AskError {
        self.message = Some(message);
        self.stage = Stage::Done;
        error
    }

    /// Handles a failed push: waits for capacity if allowed, reroutes if possible, and otherwise
    /// returns the error.
    #[cold]
    fn handle_undelivered(
        &mut self,
        undelivered: Undelivered<M>,
        slot: &dyn AnyReplySlot,
        timing: &mut Timing,
    ) -> Result<(), AskError> {
        let (message, reason) = match undelivered {
            Undelivered::Refused(refused) => (refused.envelope.message, refused.reason),
            Undelivered::Lost(reason) => return Err(reason.into()),
        };

        match reason {
            RefusalReason::Full { may_wait: true } if current_actor::is(&**self.route) => {
                Err(self.refuse(message, AskError::SelfFull))
            }
            RefusalReason::Full { may_wait: true } => {
                self.message = Some(message);
                self.stage = Stage::Reserving(Reservation::Idle);
                Ok(())
            }
            // The selected actor has stopped, but the router can select another.
            RefusalReason::Stopped
                if let Some(router) = &self.router
                    && self.route.reroute(&**router, &message) =>
            {
                timing.wait_guard = None;
                self.push(message, slot, timing)
            }
            reason => Err(self.refuse(message, reason.into())),
        }
    }

    #[cold]
    fn poll_reservation(
        &mut self,
        slot: &dyn AnyReplySlot,
        timing: &mut Timing,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), AskError>> {
        while let Stage::Reserving(reservation) = &mut self.stage {
            let reserved = ready!(self.route.poll_reserve(reservation, cx));
            let message = self.message.take().expect("a waiting ask has its message");
            let envelope = Envelope {
                message,
                attachment: Some(slot.attachment()),
            };
            let result = match reserved {
                Ok(()) => self.route.push_reserved(reservation, envelope),
                Err(reason) => Err(Refused { envelope, reason }.into()),
            };

            match result {
                Ok(()) => self.stage = Stage::Sent,
                Err(undelivered) => self.handle_undelivered(undelivered, slot, timing)?,
            }
        }

        Poll::Ready(Ok(()))
    }

    fn cancel_reservation(&mut self) {
        if let Stage::Reserving(reservation) = &mut self.stage {
            self.route.release(reservation);
            self.stage = Stage::Done;
        }
    }
}

impl Timing {
    /// Arms the timer, unless it is already armed, for the earlier of the timeout and the task's
    /// deadline.
    fn arm_timer(
        &mut self,
        environment: &Environment,
        limits: &TimeLimits,
        slot: &dyn AnyReplySlot,
    ) {
        if self.timer.is_none() {
            let expires_at = match self.outer_deadline {
                None => limits.expiry.get(environment).unwrap_or_else(|| {
                    let expires_at = self.expiry(Instant::now(), Deadline::current(), environment);
                    limits.expiry.set(expires_at, environment);
                    expires_at
                }),
                Some(OuterDeadline(deadline)) => self.expiry(Instant::now(), deadline, environment),
            };

            let driver = &environment.timer_driver;
            self.timer = Some(driver.schedule(expires_at, slot.timer_callback()));
        }
    }

    /// Records that the current actor, if any, waits for the ask, and checks for a cycle.
    fn record_wait(
        &mut self,
        environment: &Environment,
        target: &dyn Fn() -> Arc<dyn AnyActor>,
        slot: &dyn AnyReplySlot,
        cx: &mut Context<'_>,
    ) {
        match &self.wait_guard {
            Some(guard) if guard.is_current() => return guard.record_poll(),
            // The ask may have moved to a task or to another actor.
            _ => self.wait_guard = None,
        }

        let Some(waiter) = current_actor::get() else {
            return;
        };

        // Without a timer thread, a deferred wakeup would cost more than the record that it saves.
        let driver = &environment.timer_driver;
        let may_defer = !self.has_waited && driver.has_thread();
        let is_deferred = may_defer && driver.defer_wakeup(cx);
        if !is_deferred {
            let guard = WaitGuard::register(waiter, target(), Some(slot.awaited_ask()));
            ask_cycles::check(&guard.target);
            self.wait_guard = Some(guard);
        }
    }

    /// Records when the caller stops waiting, and which deadline the handler inherits.
    fn set_limits(
        &self,
        limits: &TimeLimits,
        task_deadline: Option<Deadline>,
        now: Option<Instant>,
        environment: &Environment,
    ) {
        // The default expiry is computed lazily: reading the clock costs as much as a send.
        if task_deadline.is_none() && self.timeout == Some(environment.default_timeout) {
            return;
        }

        let expires_at = self.expiry(now.unwrap_or_else(Instant::now), task_deadline, environment);
        limits.expiry.set(expires_at, environment);

        // Inside a pipeline, the task's deadline includes timeouts, which the handler must not see.
        if let Some(deadline) = Deadline::explicit() {
            limits.deadline.set(deadline.instant(), environment);
        }
    }

    /// Returns the earlier of `deadline` and the end of the timeout, measured from now.
    fn expiry(
        &self,
        now: Instant,
        deadline: Option<Deadline>,
        environment: &Environment,
    ) -> Instant {
        let timeout_at =
            saturating_instant_add(now, self.timeout.unwrap_or(environment.default_timeout));
        deadline.map_or(timeout_at, |deadline| timeout_at.min(deadline.instant()))
    }
}

fn poll_budget(cx: &mut Context<'_>) -> Poll<()> {
    pin!(coop::consume_budget()).poll(cx)
}

impl<M, R: Send + 'static> fmt::Debug for Ask<'_, M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ask")
            .field("target", &self.request.route.path())
            .finish_non_exhaustive()
    }
}
