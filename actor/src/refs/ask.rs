//! The future of `ask`: room, then the answer, inside one time-out.

use std::fmt;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::{Criticality, Outcome};
use tokio::task::coop;
use tokio::time::Instant;

use super::DEFAULT_TIMEOUT;
use super::current::{self, WaitGuard};
use super::deliver::{AnyActor, Route, Router, Undelivered};
use super::error::AskError;
use super::reply::Reply;
use super::reply_slot::{AskDeadline, ReplySlot};
use crate::environment::Environment;
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation};
use crate::time::{TimerCallback, TimerId, instant_after};

/// A question on its way, and its answer; see [`ActorRef::ask`](crate::ActorRef::ask).
///
/// Its errors are [`AskError`]s.
///
/// # Panics
///
/// When it is polled again after it was ready.
///
/// # Cancel safety
///
/// Dropped before a handler has begun with the message, none will; dropped later, the answer is
/// lost.
#[must_use = "an ask does nothing unless awaited"]
pub struct Ask<'a, M, R: Send + 'static> {
    request: Request<'a, M>,
    /// Until the answer is there.
    slot: Option<Arc<ReplySlot<R>>>,
    timing: Timing,
}

/// The sending half of an [`Ask`], compiled once per message type rather than per reply type.
struct Request<'a, M> {
    route: Route<'a, M>,
    /// Who has chosen the actor out of several.
    router: Option<Arc<dyn Router<M>>>,
    /// Until it is queued.
    message: Option<M>,
    stage: Stage,
}

/// The timeout of an [`Ask`], which depends on neither of its types.
struct Timing {
    timeout: Duration,
    /// What a pipeline around it found, which keeps its own time-outs itself; `None` without one.
    outer_deadline: Option<OuterDeadline>,
    /// Whether it was polled without an answer. The alarm is set at the second time.
    has_waited: bool,
    timer: Option<TimerId>,
    wait_guard: Option<WaitGuard>,
}

#[derive(PartialEq, Eq)]
enum Stage {
    /// Not polled yet.
    Unsent,
    /// In line for a place.
    Reserving(Reservation),
    /// Queued; the answer is what is waited for.
    Sent,
    /// It was refused and never queued, or it was answered.
    Done,
}

/// The deadline around the pipeline that an ask is an attempt of.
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
            slot: Some(slot),
            timing: Timing {
                timeout: DEFAULT_TIMEOUT,
                outer_deadline: None,
                has_waited: false,
                timer: None,
                wait_guard: None,
            },
        }
    }

    /// Sets how long to wait for room and answer together; 5 s unless set, as for a tell. The
    /// task's deadline counts if it is sooner. Zero is [`AskError::ZeroTimeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timing.timeout = timeout;
        self
    }

    /// Sets how much it matters that the message is handled, for a mailbox that
    /// [sheds](crate::MailboxConfig::shed); critical unless set.
    pub fn criticality(self, criticality: Criticality) -> Self {
        if let Some(slot) = &self.slot {
            slot.set_criticality(criticality);
        }
        self
    }

    /// As attempt of a pipeline, whose time-outs end it from outside.
    pub(super) fn with_outer_deadline(mut self, outer_deadline: OuterDeadline) -> Self {
        self.timing.outer_deadline = Some(outer_deadline);
        self
    }

    /// Makes one that was never queued as good as new, to go by this way.
    pub(super) fn reset_for_retry(mut self, route: Route<'a, M>) -> Self {
        if let Some(message) = self.take_message() {
            // The alarm may have rung while it was in line.
            if let Some(slot) = &self.slot {
                slot.reset();
            }
            (self.request.route, self.request.message, self.request.stage) =
                (route, Some(message), Stage::Unsent);
            (self.timing.has_waited, self.timing.wait_guard) = (false, None);
        }
        self
    }

    /// Gives up what has not ended, and says what is known of the message.
    pub(super) fn cancel(&mut self) -> Outcome {
        self.cancel_timer();
        self.request.cancel_reservation();
        match &self.slot {
            _ if self.is_unsent() => Outcome::Refused,
            Some(slot) if self.request.stage == Stage::Sent => {
                self.request.stage = Stage::Done;
                slot.abandon()
            }
            _ => Outcome::Unknown,
        }
    }

    /// Whether the message is still here, as it was never queued.
    pub(super) fn is_unsent(&self) -> bool {
        self.request.message.is_some()
    }

    /// The message, if it was never queued.
    pub(super) fn take_message(&mut self) -> Option<M> {
        self.cancel_timer();
        self.request.cancel_reservation();
        self.request.message.take()
    }

    fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<Result<R, AskError>> {
        let slot = self.slot.take().expect("polled again after it was ready");
        let slot = match self.timing.has_waited {
            false => slot,
            // Once nobody else has it, there is an answer, and no lock to take.
            true => match Arc::try_unwrap(slot) {
                Ok(slot) => return Poll::Ready(slot.into_result()),
                Err(slot) => slot,
            },
        };
        let initial_waker = match self.timing.has_waited {
            false => Some(cx.waker().clone()),
            true => None,
        };
        let result = slot.poll(cx, initial_waker);
        self.slot = Some(slot);
        result
    }

    /// Sees to it that the wait ends: by an alarm, or at first by being polled again in a moment.
    /// Most answers are there by then, and an alarm costs half as much as all the rest.
    fn schedule_timeout(&mut self, cx: &mut Context<'_>) {
        // A moment more makes no difference with the default timeout and no deadline.
        let has_default_timeout = matches!(&self.slot, Some(slot) if slot.deadline.is_unset());
        let is_deferred = !self.timing.has_waited
            && has_default_timeout
            && self
                .request
                .route
                .environment()
                .timer_driver
                .defer_wakeup(cx);
        if !is_deferred {
            self.arm_timer();
        }
        self.timing.has_waited = true;
    }

    #[cold]
    fn arm_timer(&mut self) {
        if let Some(slot) = &self.slot {
            let target = || Arc::clone(&*self.request.route) as _;
            let environment = self.request.route.environment();
            self.timing
                .arm_timer(environment, &target, &slot.deadline, slot);
        }
    }

    /// Tells of a refusal. Who asks on and on in spite of it lets others have their turns.
    #[cold]
    fn on_refused(&mut self, error: AskError, cx: &mut Context<'_>) -> Poll<Result<R, AskError>> {
        if self.is_unsent() && poll_budget(cx).is_pending() {
            self.request.stage = Stage::Unsent;
            return Poll::Pending;
        }
        self.finish(Err(error))
    }

    fn finish(&mut self, result: Result<R, AskError>) -> Poll<Result<R, AskError>> {
        // What was refused stays, for whoever would have it back.
        match self.request.stage {
            Stage::Sent => self.request.stage = Stage::Done,
            _ => self.request.cancel_reservation(),
        }
        Poll::Ready(result)
    }
}

// Neither message nor answer is ever pinned.
impl<M, R: Send + 'static> Unpin for Ask<'_, M, R> {}

impl<M: Send + 'static, R: Send + 'static> Future for Ask<'_, M, R> {
    type Output = Result<R, AskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.request.stage == Stage::Unsent
            && let Some(slot) = &this.slot
            && let Err(error) = this.request.send(slot, &slot.deadline, &mut this.timing)
        {
            return this.on_refused(error, cx);
        }
        if matches!(this.request.stage, Stage::Reserving(..))
            && let Some(slot) = &this.slot
            && let Poll::Ready(Err(error)) =
                this.request.poll_reservation(slot, &mut this.timing, cx)
        {
            return this.finish(Err(error));
        }
        assert!(
            matches!(this.request.stage, Stage::Sent | Stage::Reserving(..)),
            "polled again after it was ready"
        );
        match this.poll_reply(cx) {
            Poll::Ready(Err(AskError::Expired))
                if matches!(this.request.stage, Stage::Reserving(..)) =>
            {
                // The time-out passed before there was room.
                this.finish(Err(AskError::Full))
            }
            Poll::Ready(result) => this.finish(result),
            Poll::Pending => {
                this.schedule_timeout(cx);
                Poll::Pending
            }
        }
    }
}

impl<M, R: Send + 'static> Ask<'_, M, R> {
    #[cold]
    #[inline(never)]
    fn abandon(&mut self) {
        self.cancel_timer();
        if self.request.stage == Stage::Sent
            && let Some(slot) = &self.slot
        {
            slot.abandon();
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

/// A slot with its reply type erased.
trait AnyReplySlot {
    fn attachment(&self) -> Arc<dyn Attachment>;

    fn timer_callback(&self) -> Arc<dyn TimerCallback>;
}

impl<R: Send + 'static> AnyReplySlot for Arc<ReplySlot<R>> {
    fn attachment(&self) -> Arc<dyn Attachment> {
        Self::clone(self)
    }

    fn timer_callback(&self) -> Arc<dyn TimerCallback> {
        Self::clone(self)
    }
}

impl<M> Request<'_, M> {
    #[inline]
    fn send(
        &mut self,
        slot: &dyn AnyReplySlot,
        ask_deadline: &AskDeadline,
        timing: &mut Timing,
    ) -> Result<(), AskError> {
        let Some(message) = self.message.take() else {
            return Ok(());
        };
        if timing.timeout.is_zero() {
            return Err(self.refuse(message, AskError::ZeroTimeout));
        }
        // Nobody would wait for the answer: it must not be handled.
        let task_deadline = Deadline::current();
        if task_deadline.is_some_and(Deadline::is_expired) {
            return Err(self.refuse(message, AskError::Expired));
        }
        if let Some(router) = self.route.resolve(&message) {
            self.router = Some(router);
        }
        // Else 5 s: whoever needs that looks at the clock, which costs as much as a message.
        if task_deadline.is_some() || timing.timeout != DEFAULT_TIMEOUT {
            timing.set_deadline(ask_deadline, task_deadline, self.route.environment());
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

    /// Stands in line where that makes sense.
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
            RefusalReason::Full { may_wait: true } if current::is(&**self.route) => {
                Err(self.refuse(message, AskError::SelfFull))
            }
            RefusalReason::Full { may_wait: true } => {
                self.message = Some(message);
                self.stage = Stage::Reserving(Reservation::Idle);
                Ok(())
            }
            // The one that was chosen out of several has ended, and there is another.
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
            let message = self.message.take().expect("it stands in line");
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
    /// Sets the alarm of the first of time-out and the task's deadline, once.
    fn arm_timer(
        &mut self,
        environment: &Environment,
        target: &dyn Fn() -> Arc<dyn AnyActor>,
        ask_deadline: &AskDeadline,
        slot: &dyn AnyReplySlot,
    ) {
        if self.timer.is_none() {
            let expires_at = match self.outer_deadline {
                None => ask_deadline.instant(environment).unwrap_or_else(|| {
                    self.set_deadline(ask_deadline, Deadline::current(), environment)
                }),
                Some(OuterDeadline(deadline)) => self.effective_deadline(deadline),
            };
            self.timer = Some(
                environment
                    .timer_driver
                    .schedule(expires_at, slot.timer_callback()),
            );
        }
        if self.wait_guard.is_none() {
            self.wait_guard = WaitGuard::register(target);
        }
    }

    fn set_deadline(
        &self,
        ask_deadline: &AskDeadline,
        deadline: Option<Deadline>,
        environment: &Environment,
    ) -> Instant {
        let expires_at = self.effective_deadline(deadline);
        ask_deadline.set(expires_at, environment);
        expires_at
    }

    /// The end of its time-out, or of the deadline if that is sooner.
    fn effective_deadline(&self, deadline: Option<Deadline>) -> Instant {
        let timeout_at = instant_after(self.timeout);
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
