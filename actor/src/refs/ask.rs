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
use super::current::{self, Waiting};
use super::deliver::{Choose, Subject, Undelivered, Way};
use super::due::Due;
use super::error::AskError;
use super::reply::Reply;
use super::slot::Slot;
use crate::environment::Environment;
use crate::mailbox::{Attachment, Envelope, Refusal, Refused, Ticket};
use crate::time::{Alarm, AlarmKey, later};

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
    slot: Option<Arc<Slot<R>>>,
    timing: Timing,
}

/// The sending half of an [`Ask`], compiled once per message type rather than per reply type.
struct Request<'a, M> {
    port: Way<'a, M>,
    /// Who has chosen the actor out of several.
    several: Option<Arc<dyn Choose<M>>>,
    /// Until it is queued.
    message: Option<M>,
    stage: Stage,
}

/// The timeout of an [`Ask`], which depends on neither of its types.
struct Timing {
    timeout: Duration,
    /// What a pipeline around it found, which keeps its own time-outs itself; `None` without one.
    outside: Option<Outside>,
    /// Whether it was polled without an answer. The alarm is set at the second time.
    waited: bool,
    alarm: Option<AlarmKey>,
    waiting: Option<Waiting>,
}

#[derive(PartialEq, Eq)]
enum Stage {
    /// Not polled yet.
    Unsent,
    /// In line for a place.
    InLine(Ticket),
    /// Queued; the answer is what is waited for.
    Sent,
    /// It was refused and never queued, or it was answered.
    Ended,
}

/// The deadline around the pipeline that an ask is an attempt of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outside(pub(super) Option<Deadline>);

impl<'a, M: Send + 'static, R: Send + 'static> Ask<'a, M, R> {
    pub(crate) fn new(port: Way<'a, M>, make: impl FnOnce(Reply<R>) -> M) -> Self {
        let slot: Arc<Slot<R>> = Arc::default();
        let message = make(Reply::new(Arc::clone(&slot)));
        Self {
            request: Request {
                port,
                several: None,
                message: Some(message),
                stage: Stage::Unsent,
            },
            slot: Some(slot),
            timing: Timing {
                timeout: DEFAULT_TIMEOUT,
                outside: None,
                waited: false,
                alarm: None,
                waiting: None,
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
    /// [sheds](crate::MailboxSettings::shed); critical unless set.
    pub fn criticality(self, criticality: Criticality) -> Self {
        if let Some(slot) = &self.slot {
            slot.classify(criticality);
        }
        self
    }

    /// As attempt of a pipeline, whose time-outs end it from outside.
    pub(super) fn within(mut self, outside: Outside) -> Self {
        self.timing.outside = Some(outside);
        self
    }

    /// Makes one that was never queued as good as new, to go by this way.
    pub(super) fn again(mut self, port: Way<'a, M>) -> Self {
        if let Some(message) = self.take_back() {
            // The alarm may have rung while it was in line.
            if let Some(slot) = &self.slot {
                slot.reopen();
            }
            (self.request.port, self.request.message, self.request.stage) =
                (port, Some(message), Stage::Unsent);
            (self.timing.waited, self.timing.waiting) = (false, None);
        }
        self
    }

    /// Gives up what has not ended, and says what is known of the message.
    pub(super) fn give_up(&mut self) -> Outcome {
        self.disarm();
        self.request.leave_line();
        match &self.slot {
            _ if self.is_unsent() => Outcome::Refused,
            Some(slot) if self.request.stage == Stage::Sent => {
                self.request.stage = Stage::Ended;
                slot.forsake()
            }
            _ => Outcome::Unknown,
        }
    }

    /// Whether the message is still here, as it was never queued.
    pub(super) fn is_unsent(&self) -> bool {
        self.request.message.is_some()
    }

    /// The message, if it was never queued.
    pub(super) fn take_back(&mut self) -> Option<M> {
        self.disarm();
        self.request.leave_line();
        self.request.message.take()
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<R, AskError>> {
        let slot = self.slot.take().expect("polled again after it was ready");
        let slot = match self.timing.waited {
            false => slot,
            // Once nobody else has it, there is an answer, and no lock to take.
            true => match Arc::try_unwrap(slot) {
                Ok(slot) => return Poll::Ready(slot.into_answer()),
                Err(slot) => slot,
            },
        };
        let first = match self.timing.waited {
            false => Some(cx.waker().clone()),
            true => None,
        };
        let answer = slot.poll(cx, first);
        self.slot = Some(slot);
        answer
    }

    /// Sees to it that the wait ends: by an alarm, or at first by being polled again in a moment.
    /// Most answers are there by then, and an alarm costs half as much as all the rest.
    fn see_to_the_end(&mut self, cx: &mut Context<'_>) {
        // A moment more makes no difference with the default timeout and no deadline.
        let has_time = matches!(&self.slot, Some(slot) if slot.due.is_unset());
        let soon =
            !self.timing.waited && has_time && self.request.port.environment().alarms.remind(cx);
        if !soon {
            self.arm();
        }
        self.timing.waited = true;
    }

    #[cold]
    fn arm(&mut self) {
        if let Some(slot) = &self.slot {
            let target = || Arc::clone(&*self.request.port) as _;
            let environment = self.request.port.environment();
            self.timing.arm(environment, &target, &slot.due, slot);
        }
    }

    /// Tells of a refusal. Who asks on and on in spite of it lets others have their turns.
    #[cold]
    fn refused(&mut self, error: AskError, cx: &mut Context<'_>) -> Poll<Result<R, AskError>> {
        if self.is_unsent() && poll_budget(cx).is_pending() {
            self.request.stage = Stage::Unsent;
            return Poll::Pending;
        }
        self.end(Err(error))
    }

    fn end(&mut self, result: Result<R, AskError>) -> Poll<Result<R, AskError>> {
        // What was refused stays, for whoever would have it back.
        match self.request.stage {
            Stage::Sent => self.request.stage = Stage::Ended,
            _ => self.request.leave_line(),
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
            && let Err(error) = this.request.send(slot, &slot.due, &mut this.timing)
        {
            return this.refused(error, cx);
        }
        if matches!(this.request.stage, Stage::InLine(..))
            && let Some(slot) = &this.slot
            && let Poll::Ready(Err(error)) = this.request.poll_in_line(slot, &mut this.timing, cx)
        {
            return this.end(Err(error));
        }
        assert!(
            matches!(this.request.stage, Stage::Sent | Stage::InLine(..)),
            "polled again after it was ready"
        );
        match this.poll_answer(cx) {
            Poll::Ready(Err(AskError::Expired))
                if matches!(this.request.stage, Stage::InLine(..)) =>
            {
                // The time-out passed before there was room.
                this.end(Err(AskError::Full))
            }
            Poll::Ready(result) => this.end(result),
            Poll::Pending => {
                this.see_to_the_end(cx);
                Poll::Pending
            }
        }
    }
}

impl<M, R: Send + 'static> Ask<'_, M, R> {
    #[cold]
    #[inline(never)]
    fn forsake(&mut self) {
        self.disarm();
        if self.request.stage == Stage::Sent
            && let Some(slot) = &self.slot
        {
            slot.forsake();
        }
        self.request.leave_line();
    }

    fn disarm(&mut self) {
        if let Some(key) = self.timing.alarm.take() {
            self.request.port.environment().alarms.cancel(key);
        }
    }
}

impl<M, R: Send + 'static> Drop for Ask<'_, M, R> {
    #[inline]
    fn drop(&mut self) {
        if self.timing.alarm.is_some() || self.request.stage != Stage::Ended {
            self.forsake();
        }
    }
}

/// A slot with its reply type erased.
trait SharedSlot {
    fn attachment(&self) -> Arc<dyn Attachment>;

    fn alarm(&self) -> Arc<dyn Alarm>;
}

impl<R: Send + 'static> SharedSlot for Arc<Slot<R>> {
    fn attachment(&self) -> Arc<dyn Attachment> {
        Self::clone(self)
    }

    fn alarm(&self) -> Arc<dyn Alarm> {
        Self::clone(self)
    }
}

impl<M> Request<'_, M> {
    #[inline]
    fn send(
        &mut self,
        slot: &dyn SharedSlot,
        due: &Due,
        timing: &mut Timing,
    ) -> Result<(), AskError> {
        let Some(message) = self.message.take() else {
            return Ok(());
        };
        if timing.timeout.is_zero() {
            return Err(self.keep(message, AskError::ZeroTimeout));
        }
        // Nobody would wait for the answer: it must not be handled.
        let current = Deadline::current();
        if current.is_some_and(Deadline::is_expired) {
            return Err(self.keep(message, AskError::Expired));
        }
        if let Some(several) = self.port.settle(&message) {
            self.several = Some(several);
        }
        // Else 5 s: whoever needs that looks at the clock, which costs as much as a message.
        if current.is_some() || timing.timeout != DEFAULT_TIMEOUT {
            timing.set_due(due, current, self.port.environment());
        }
        self.push(message, slot, timing)
    }

    #[inline]
    fn push(
        &mut self,
        message: M,
        slot: &dyn SharedSlot,
        timing: &mut Timing,
    ) -> Result<(), AskError> {
        let envelope = Envelope {
            message,
            attachment: Some(slot.attachment()),
        };
        match self.port.push(envelope) {
            Ok(()) => self.stage = Stage::Sent,
            Err(why) => self.not_pushed(why, slot, timing)?,
        }
        Ok(())
    }

    #[cold]
    fn keep(&mut self, message: M, error: AskError) -> AskError {
        self.message = Some(message);
        self.stage = Stage::Ended;
        error
    }

    /// Stands in line where that makes sense.
    #[cold]
    fn not_pushed(
        &mut self,
        why: Undelivered<M>,
        slot: &dyn SharedSlot,
        timing: &mut Timing,
    ) -> Result<(), AskError> {
        let (message, why) = match why {
            Undelivered::Refused(refused) => (refused.envelope.message, refused.why),
            Undelivered::Lost(why) => return Err(why.into()),
        };
        match why {
            Refusal::Full { may_wait: true } if current::is(&**self.port) => {
                Err(self.keep(message, AskError::SelfFull))
            }
            Refusal::Full { may_wait: true } => {
                self.message = Some(message);
                self.stage = Stage::InLine(Ticket::Idle);
                Ok(())
            }
            // The one that was chosen out of several has ended, and there is another.
            Refusal::Stopped
                if let Some(several) = &self.several
                    && self.port.settle_anew(&**several, &message) =>
            {
                timing.waiting = None;
                self.push(message, slot, timing)
            }
            why => Err(self.keep(message, why.into())),
        }
    }

    #[cold]
    fn poll_in_line(
        &mut self,
        slot: &dyn SharedSlot,
        timing: &mut Timing,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), AskError>> {
        while let Stage::InLine(ticket) = &mut self.stage {
            let reserved = ready!(self.port.poll_reserve(ticket, cx));
            let message = self.message.take().expect("it stands in line");
            let envelope = Envelope {
                message,
                attachment: Some(slot.attachment()),
            };
            let pushed = match reserved {
                Ok(()) => self.port.push_reserved(ticket, envelope),
                Err(why) => Err(Refused { envelope, why }.into()),
            };
            match pushed {
                Ok(()) => self.stage = Stage::Sent,
                Err(why) => self.not_pushed(why, slot, timing)?,
            }
        }
        Poll::Ready(Ok(()))
    }

    fn leave_line(&mut self) {
        if let Stage::InLine(ticket) = &mut self.stage {
            self.port.release(ticket);
            self.stage = Stage::Ended;
        }
    }
}

impl Timing {
    /// Sets the alarm of the first of time-out and the task's deadline, once.
    fn arm(
        &mut self,
        environment: &Environment,
        target: &dyn Fn() -> Arc<dyn Subject>,
        due: &Due,
        slot: &dyn SharedSlot,
    ) {
        if self.alarm.is_none() {
            let at = match self.outside {
                None => due
                    .at(environment)
                    .unwrap_or_else(|| self.set_due(due, Deadline::current(), environment)),
                Some(Outside(deadline)) => self.first_of(deadline),
            };
            self.alarm = Some(environment.alarms.set(at, slot.alarm()));
        }
        if self.waiting.is_none() {
            self.waiting = Waiting::begin(target);
        }
    }

    fn set_due(&self, due: &Due, deadline: Option<Deadline>, environment: &Environment) -> Instant {
        let at = self.first_of(deadline);
        due.set(at, environment);
        at
    }

    /// The end of its time-out, or of the deadline if that is sooner.
    fn first_of(&self, deadline: Option<Deadline>) -> Instant {
        let latest = later(self.timeout);
        deadline.map_or(latest, |deadline| latest.min(deadline.instant()))
    }
}

fn poll_budget(cx: &mut Context<'_>) -> Poll<()> {
    pin!(coop::consume_budget()).poll(cx)
}

impl<M, R: Send + 'static> fmt::Debug for Ask<'_, M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ask")
            .field("target", &self.request.port.path())
            .finish_non_exhaustive()
    }
}
