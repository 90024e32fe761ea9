//! The message loop of one instance.

use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use tokio::task::coop;
use tracing::Span;

use super::interrupt::{Interrupt, interruptible};
use super::task::{ActorTask, Lifecycle, TaskCore};
use crate::behavior::{self, Actor, SelfStop};
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::failure::{ActorResult, Failure};
use crate::mailbox::{
    Attachment, Envelope, HandlerStatus, Received, RefusalReason, SignalPayload, StartDecision,
    poll_yield,
};
use crate::signal::Signal;
use crate::tree::{ActorCell, AnyCell, CellHeader, flag, handle_child_events, spans};

/// What makes the loop look up from its messages.
const CONTROL_FLAGS: u16 =
    flag::KILL | flag::HALT | flag::CHILD_EVENTS | flag::SIGNALS | flag::TIMER | flag::PASSIVATE;

/// How an instance came to its end.
#[derive(Debug)]
pub(super) enum Exit {
    /// The stop mark is reached.
    Stopped,
    /// It ended itself.
    Finished,
    /// It has nothing to do, and was to go then.
    Passivated,
    Killed,
    /// A hook of it failed.
    Failed(Failure),
    /// It failed to start.
    StartFailed(Failure),
    /// A child escalated.
    Escalated(Failure),
    /// For a sibling's sake; `dropped` when its grace was over.
    Halted {
        forced: bool,
    },
}

/// What comes next in the loop.
enum LoopItem<M> {
    /// The message that is in hand now.
    Message(M),
    Event(LoopEvent),
}

/// Anything but a message. Events are handled by type-erased code.
enum LoopEvent {
    /// The actor has used up its time slice.
    Yield,
    /// Something in the control lane, or a signal.
    Control(Option<Box<Signal>>),
    /// It is to fail over the message in hand, for a test's sake.
    InjectFault,
    /// It has nothing to do, and is to go.
    Passivate,
    Drained,
}

/// What a look at the mailbox found.
enum MailboxPoll<M> {
    Message(Envelope<M>),
    /// Something else, perhaps: the control lane and what was taken come first.
    Retry,
    Signal(Box<Signal>),
    /// Nothing, so that the instance can go.
    Passivate,
    Drained,
}

// An idle actor is as large as the largest state of this function: what it needs is in `self`, and
// nothing is kept in variables across an await.
impl<A: Actor> ActorTask<A> {
    /// Handles messages until the instance comes to its end.
    // Not an `async fn`: that would keep its arguments twice.
    pub(super) fn run_message_loop(&mut self) -> impl Future<Output = Exit> + Send {
        self.lifecycle().start_time_slice();
        async move {
            if self.typed.ctx.self_stop == Some(SelfStop::Immediate) {
                return Exit::Finished;
            }
            'next: loop {
                let event = 'message: {
                    // In a block, at whose end nothing is left of it.
                    let message = {
                        let next = poll_fn(|cx| self.poll_next(cx)).await;
                        match next {
                            LoopItem::Message(message) => message,
                            LoopItem::Event(event) => break 'message event,
                        }
                    };
                    let handler = match &mut self.typed.instance {
                        Some(actor) => actor.handle(message, &mut self.typed.ctx),
                        None => {
                            // Dropping it in place would force every message onto the stack.
                            drop(message);
                            return Exit::Killed;
                        }
                    };
                    let result = interruptible(&mut self.core, handler).await;
                    if let Err(exit) = check_hook_result(&*self.core.cell, result) {
                        return exit;
                    }
                    self.core.current.complete(&mut self.typed.ctx);
                    self.typed.ctx.cell.header.stats.record_handled();
                    if self.typed.ctx.self_stop == Some(SelfStop::Immediate) {
                        return Exit::Finished;
                    }
                    let environment = &self.typed.ctx.cell.header.environment;
                    if !self.core.current.time_slice.record_message(environment) {
                        continue 'next;
                    }
                    LoopEvent::Yield
                };
                if let Err(exit) = self.lifecycle().handle_event(event).await {
                    return exit;
                }
            }
        }
    }

    /// Waits for what comes next, and takes it in hand if it is a message.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<LoopItem<A::Msg>> {
        loop {
            // What was queued before a kill must not begin after it.
            if self.typed.ctx.cell.header.has_flag(CONTROL_FLAGS) {
                self.core.current.wakeup_armed = false;
                return Poll::Ready(LoopItem::Event(LoopEvent::Control(None)));
            }
            let envelope = if self.typed.ctx.has_due_timers()
                && let Some(tick) = self.typed.ctx.next_tick()
            {
                Envelope::new(tick)
            } else if let Some(envelope) = self.typed.ctx.batch.pop() {
                self.typed.ctx.cell.header.stats.dequeued.record_started();
                envelope
            } else {
                match ready!(self.poll_mailbox(cx)) {
                    MailboxPoll::Message(envelope) => envelope,
                    MailboxPoll::Retry => continue,
                    MailboxPoll::Signal(signal) => {
                        return Poll::Ready(LoopItem::Event(LoopEvent::Control(Some(signal))));
                    }
                    // Since the look above it may have been killed, which closes the mailbox too.
                    MailboxPoll::Drained if self.typed.ctx.cell.header.has_flag(flag::KILL) => {
                        continue;
                    }
                    MailboxPoll::Passivate => {
                        return Poll::Ready(LoopItem::Event(LoopEvent::Passivate));
                    }
                    MailboxPoll::Drained => {
                        return Poll::Ready(LoopItem::Event(LoopEvent::Drained));
                    }
                }
            };
            let Envelope {
                message,
                attachment,
            } = envelope;
            let decision = match self.core.current.admit(attachment, &mut self.typed.ctx) {
                Ok(decision) => decision,
                Err(expired) => {
                    expired.dead_letter(&self.typed.ctx.cell, message);
                    ready!(self.lifecycle().poll_skipped(cx));
                    continue;
                }
            };
            self.core.current.set_variant::<A>(&message);
            return Poll::Ready(match decision {
                StartDecision::InjectFault => LoopItem::Event(LoopEvent::InjectFault),
                _ => {
                    if self.core.current.traced {
                        self.core.current.open_span(&self.typed.ctx.cell.header);
                    }
                    LoopItem::Message(message)
                }
            });
        }
    }

    fn poll_mailbox(&mut self, cx: &mut Context<'_>) -> Poll<MailboxPoll<A::Msg>> {
        // One that is to go has to know that nothing is queued.
        if std::mem::take(&mut self.core.current.wakeup_armed) && self.typed.ctx.self_stop.is_none()
        {
            return self.poll_idle(cx);
        }
        // The task's budget is for those who go on and on.
        let budget = match self.core.current.time_slice.is_new() {
            true => None,
            false => Some(ready!(poll_budget(cx))),
        };
        let dequeued = &self.typed.ctx.cell.header.stats.dequeued;
        if !self.core.current.time_slice.is_busy()
            && let Some(envelope) = self.typed.ctx.cell.mailbox.recv_single_and_park(
                &self.typed.ctx.batch,
                dequeued,
                cx,
            )
        {
            consume_budget(budget);
            self.start_sampling();
            self.typed.ctx.cell.header.stats.dequeued.record_started();
            self.core.current.wakeup_armed = true;
            return Poll::Ready(MailboxPoll::Message(envelope));
        }
        let received = if self.core.current.time_slice.is_busy() {
            self.typed
                .ctx
                .cell
                .mailbox
                .try_recv(&mut self.typed.ctx.batch, dequeued)
        } else {
            let mailbox = &self.typed.ctx.cell.mailbox;
            match mailbox.poll_recv(&mut self.typed.ctx.batch, dequeued, cx) {
                Poll::Ready(received) => received,
                Poll::Pending => return self.poll_idle(cx),
            }
        };
        consume_budget(budget);
        self.start_sampling();
        Poll::Ready(match received {
            Received::Message(envelope) => {
                self.typed.ctx.cell.header.stats.dequeued.record_started();
                MailboxPoll::Message(envelope)
            }
            Received::Batch => MailboxPoll::Retry,
            Received::Shed(envelope) => {
                self.typed.ctx.cell.dead_letter(
                    envelope,
                    RefusalReason::Shed,
                    DeadLetterReason::Shed,
                );
                MailboxPoll::Retry
            }
            Received::Signal(queued) if queued.is_superseded() => {
                queued.discard();
                MailboxPoll::Retry
            }
            Received::Signal(queued) => match queued.payload {
                SignalPayload::Terminated(terminated) => {
                    MailboxPoll::Signal(Box::new(Signal::Terminated(terminated)))
                }
                SignalPayload::Message(message) => MailboxPoll::Message(Envelope::new(message)),
            },
            Received::Drained => MailboxPoll::Drained,
            Received::Empty => {
                // After a visit so busy that more can be expected: others first, then once more.
                self.core.current.time_slice = TimeSlice::recheck();
                return poll_yield(cx).map(|()| MailboxPoll::Retry);
            }
        })
    }

    /// Notes that a visit begins, if one does.
    #[inline]
    fn start_sampling(&mut self) {
        self.core
            .start_sampling(&self.typed.ctx.cell.header, self.typed.ctx.batch.len());
    }

    /// Ends a visit: there is nothing to do, and the mailbox knows whom to wake.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<MailboxPoll<A::Msg>> {
        self.core
            .sampler
            .end_slice(&self.typed.ctx.cell.header.stats);
        self.core.current.time_slice = TimeSlice::default();
        // Looked at after the mailbox knows, so that nothing slips between.
        if self.typed.ctx.cell.header.has_flag(CONTROL_FLAGS) {
            Poll::Ready(MailboxPoll::Retry)
        } else if self.typed.ctx.self_stop == Some(SelfStop::Passivate)
            && self.typed.ctx.stash_len() == 0
        {
            ready!(self.typed.ctx.poll_tasks_finished(cx));
            // The last of them may just have left its result.
            Poll::Ready(match self.typed.ctx.cell.mailbox.len_and_capacity().0 {
                0 => MailboxPoll::Passivate,
                _ => MailboxPoll::Retry,
            })
        } else {
            Poll::Pending
        }
    }
}

impl<'a> Lifecycle<'a> {
    fn handle_event(mut self, event: LoopEvent) -> BoxFuture<'a, Result<(), Exit>> {
        Box::pin(async move { self.process_event(event).await })
    }

    /// Sees to what is not a message: the control lane, a signal, the end.
    async fn process_event(&mut self, event: LoopEvent) -> Result<(), Exit> {
        let signal = match event {
            LoopEvent::Yield => {
                self.yield_time_slice().await;
                return Ok(());
            }
            LoopEvent::Control(signal) => signal,
            LoopEvent::InjectFault => {
                return Err(Exit::Failed(Failure::message("a fault was injected")));
            }
            LoopEvent::Passivate => return Err(Exit::Passivated),
            LoopEvent::Drained if self.actor.self_stop() == Some(SelfStop::AfterDrain) => {
                return Err(Exit::Finished);
            }
            LoopEvent::Drained => return Err(Exit::Stopped),
        };
        if self.core.cell.header().has_flag(flag::KILL) {
            return Err(Exit::Killed);
        }
        self.start_sampling();
        // As a message in hand, it is seen to before what came later.
        if let Some(signal) = signal {
            self.deliver_signal(*signal).await?;
        }
        let header = self.core.cell.header();
        if header.has_flag(flag::HALT) {
            return Err(Exit::Halted { forced: false });
        }
        if header.has_flag(flag::CHILD_EVENTS) {
            handle_child_events(&*self.core.cell);
        }
        if header.clear_flags(flag::PASSIVATE) != 0 {
            self.actor.passivate();
        }
        if header.clear_flags(flag::TIMER) != 0 {
            self.actor.fire_timers();
        }
        if header.clear_flags(flag::SIGNALS) != 0 {
            while let Some(signal) = next_signal(&*self.core.cell)? {
                self.deliver_signal(signal).await?;
            }
        }
        if self
            .core
            .current
            .time_slice
            .record_message(&self.core.cell.header().environment)
        {
            self.yield_time_slice().await;
        }
        Ok(())
    }

    async fn deliver_signal(&mut self, signal: Signal) -> Result<(), Exit> {
        self.core.current.wakeup_armed = false;
        let hook = self.actor.signal(signal).ok_or(Exit::Killed)?;
        let result = interruptible(self.core, hook).await;
        check_hook_result(&*self.core.cell, result)?;
        if self.actor.self_stop() == Some(SelfStop::Immediate) {
            return Err(Exit::Finished);
        }
        Ok(())
    }

    /// Ends a turn, so that others have theirs.
    async fn yield_time_slice(&mut self) {
        self.core.sampler.end_slice(&self.core.cell.header().stats);
        tokio::task::yield_now().await;
        self.start_time_slice();
    }

    /// A poll of the task that may be for whatever came since the last one.
    fn start_time_slice(&mut self) {
        self.core.current.time_slice = TimeSlice::default();
        self.core.current.wakeup_armed = false;
        // Else it begins with what the mailbox has.
        if self.actor.batch_len() > 0 {
            self.start_sampling();
        }
    }

    fn start_sampling(&mut self) {
        let cell = Arc::clone(&self.core.cell);
        self.core
            .start_sampling(cell.header(), self.actor.batch_len());
    }

    /// Counts a message that was skipped as expired or stale. An overloaded actor may have
    /// thousands of them, so they use up its time slice too.
    fn poll_skipped(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let header = self.core.cell.header();
        if !self
            .core
            .current
            .time_slice
            .record_message(&header.environment)
        {
            return Poll::Ready(());
        }
        self.core.sampler.end_slice(&header.stats);
        self.start_time_slice();
        poll_yield(cx)
    }
}

impl TaskCore {
    /// Takes `head` from the caller to avoid a virtual call in the message loop.
    #[inline]
    fn start_sampling(&mut self, header: &CellHeader, batch_len: usize) {
        if self.current.time_slice.is_new() {
            self.sampler
                .start_slice(&header.stats, || batch_len + self.cell.len_and_capacity().0);
        }
    }
}

/// Keeps tokio's thread-local access from being inlined into every message loop.
#[inline(never)]
fn poll_budget(cx: &mut Context<'_>) -> Poll<coop::RestoreOnPending> {
    coop::poll_proceed(cx)
}

#[inline]
fn consume_budget(budget: Option<coop::RestoreOnPending>) {
    if let Some(budget) = budget {
        budget.made_progress();
    }
}

/// What the end of a hook means for the instance.
#[inline]
fn check_hook_result(
    cell: &dyn AnyCell,
    result: Result<ActorResult, Interrupt>,
) -> Result<(), Exit> {
    match result {
        Ok(Ok(())) => Ok(()),
        Ok(Err(failure)) => Err(Exit::Failed(failure)),
        Err(Interrupt::Killed) => Err(Exit::Killed),
        Err(Interrupt::Halted) => Err(match take_escalated_failure(cell) {
            // Its grace was for that, and not for a sibling.
            Some(failure) => Exit::Escalated(failure),
            None => Exit::Halted { forced: true },
        }),
    }
}

/// The failure of a child for which this actor has to fail.
fn take_escalated_failure(cell: &dyn AnyCell) -> Option<Failure> {
    let mut children = cell.header().children.lock();
    children
        .as_mut()
        .and_then(|children| children.escalated.take())
}

/// The next signal of a child, or the failure for which this actor has to fail.
fn next_signal(cell: &dyn AnyCell) -> Result<Option<Signal>, Exit> {
    let mut children = cell.header().children.lock();
    let Some(children) = children.as_mut() else {
        return Ok(None);
    };
    match children.escalated.take() {
        Some(failure) => Err(Exit::Escalated(failure)),
        None => Ok(children.signals.pop_front()),
    }
}

/// The message that is being handled, for the case that it ends badly.
#[derive(Default)]
pub(super) struct CurrentMessage {
    pub(super) variant: Option<&'static str>,
    pub(super) attachment: Option<Arc<dyn Attachment>>,
    /// Its span, where the actor traces its messages.
    pub(super) span: Option<Box<Span>>,
    /// The visit in which it is handled.
    time_slice: TimeSlice,
    /// Whether whatever comes into the mailbox wakes the actor's task, since this poll of it.
    pub(super) wakeup_armed: bool,
    /// Whether the handler has had to wait.
    pub(super) has_suspended: bool,
    /// Whether each message gets a span: a copy, since the original lies where senders write.
    traced: bool,
}

impl CurrentMessage {
    pub(super) fn new(traced: bool) -> Self {
        Self {
            traced,
            ..Self::default()
        }
    }

    /// Asks what travels beside a message whether its handler may begin, and keeps it if so.
    #[inline]
    fn admit<A: Actor>(
        &mut self,
        attachment: Option<Arc<dyn Attachment>>,
        ctx: &mut behavior::Context<A>,
    ) -> Result<StartDecision, ExpiredMessage> {
        let Some(attachment) = attachment else {
            return Ok(StartDecision::Proceed);
        };
        match attachment.on_start(ctx.instance) {
            decision @ (StartDecision::Expired | StartDecision::Stale) => Err(ExpiredMessage {
                decision,
                attachment,
            }),
            decision @ (StartDecision::Proceed | StartDecision::InjectFault) => {
                ctx.on_message_start();
                self.attachment = Some(attachment);
                Ok(decision)
            }
        }
    }

    /// Names the message in hand. The user's code may panic, which is a failure over this message,
    /// so it has a name before.
    #[inline]
    fn set_variant<A: Actor>(&mut self, message: &A::Msg) {
        self.variant = Some(std::any::type_name::<A::Msg>());
        self.variant = Some(A::describe(message));
    }

    /// Opens the span of the message.
    #[cold]
    fn open_span(&mut self, header: &CellHeader) {
        let variant = self.variant.unwrap_or_default();
        let span = spans::message_span(&header.path(), variant, self.attachment.as_ref());
        self.span = Some(Box::new(span));
    }

    /// The handler has ended well.
    #[inline]
    fn complete<A: Actor>(&mut self, ctx: &mut behavior::Context<A>) {
        self.variant = None;
        if self.span.is_some() {
            self.close_span();
        }
        if let Some(attachment) = self.report_status(&HandlerStatus::Handled) {
            ctx.on_message_end(attachment);
        }
    }

    #[cold]
    fn close_span(&mut self) {
        self.span = None;
    }

    /// Tells the asker how the handler has ended, and returns the message's attachment.
    #[inline]
    pub(super) fn report_status(&mut self, status: &HandlerStatus) -> Option<Arc<dyn Attachment>> {
        let attachment = self.attachment.take()?;
        attachment.on_poll_end(status);
        Some(attachment)
    }
}

/// A message that came too late for its handler.
struct ExpiredMessage {
    decision: StartDecision,
    attachment: Arc<dyn Attachment>,
}

impl ExpiredMessage {
    /// Counts the message, and tells its asker.
    #[cold]
    fn dead_letter<M: Send + 'static>(self, cell: &ActorCell<M>, message: M) {
        let Self {
            decision,
            attachment,
        } = self;
        let (refusal, reason) = match decision {
            StartDecision::Stale => (RefusalReason::Stopped, DeadLetterReason::Stale),
            StartDecision::Proceed | StartDecision::Expired | StartDecision::InjectFault => {
                (RefusalReason::Expired, DeadLetterReason::Expired)
            }
        };
        let attachment = Some(attachment);
        cell.dead_letter(
            Envelope {
                message,
                attachment,
            },
            refusal,
            reason,
        );
    }
}

/// A visit ends after this time, so that others get their turn: long enough for thousands of small
/// messages, short enough that nobody notices the wait.
const MAX_SLICE_MICROS: u32 = 100;
/// Or after so many messages, whatever the clock says: it may be paused.
const MAX_SLICE_MESSAGES: u16 = 4_096;
/// The clock is read after the 2nd, 4th, 8th .. message of a visit, and from here on after so many
/// more each time, since to read it costs more than a message.
const MAX_MESSAGES_PER_CLOCK_READ: u16 = 64;

/// After a visit with this many messages the actor yields once before it sleeps: its senders are
/// at work, and to be woken by the next message costs more than to look again. An actor that is
/// asked one thing at a time sleeps at once.
const BUSY_SLICE_MESSAGES: u16 = 16;

/// One turn of the actor on its thread.
struct TimeSlice {
    /// In microseconds, wrapped around: no visit lasts an hour.
    started_micros: u32,
    messages: u16,
    /// After which message the clock is read next.
    next_clock_read: u16,
    /// Whether it began with another look after a busy one.
    is_recheck: bool,
}

impl Default for TimeSlice {
    #[inline]
    fn default() -> Self {
        Self {
            started_micros: 0,
            messages: 0,
            next_clock_read: 2,
            is_recheck: false,
        }
    }
}

impl TimeSlice {
    fn recheck() -> Self {
        Self {
            is_recheck: true,
            ..Self::default()
        }
    }

    /// Counts a message; true when the turn is over.
    #[inline]
    fn record_message(&mut self, environment: &Environment) -> bool {
        self.messages += 1;
        self.messages >= self.next_clock_read && self.is_exhausted(environment)
    }

    fn is_exhausted(&mut self, environment: &Environment) -> bool {
        let now = environment.uptime().as_micros() as u32;
        if self.messages == 2 {
            self.started_micros = now;
        }
        self.next_clock_read += self.messages.min(MAX_MESSAGES_PER_CLOCK_READ);
        self.messages >= MAX_SLICE_MESSAGES
            || now.wrapping_sub(self.started_micros) >= MAX_SLICE_MICROS
    }

    /// Whether anything was handled in it yet.
    fn is_new(&self) -> bool {
        self.messages == 0
    }

    /// Whether its senders are at work, so that more can be expected; if a second look has found
    /// anything, they are.
    fn is_busy(&self) -> bool {
        self.messages >= BUSY_SLICE_MESSAGES || (self.is_recheck && self.messages > 0)
    }
}
