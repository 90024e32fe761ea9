//! The message loop of one instance.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use tokio::task::coop;
use tracing::Span;

use super::interrupt::{HookKind, Interrupt, interruptible};
use super::pool_worker::poll_pool_worker;
use super::task::{ActorTask, Lifecycle, TaskCore};
use crate::behavior::{self, Actor, Passivation, SelfStop};
use crate::dead_letters::DeadLetterReason;
use crate::failure::{ActorResult, Failure};
use crate::id::ActorId;
use crate::mailbox::{
    Attachment, Envelope, HandlerStatus, IdleBuffers, Received, RefusalReason, SignalPayload,
    StartDecision,
};
use crate::signal::Signal;
use crate::time::TimeSlice;
use crate::tree::{ActorCell, AnyCell, CellHeader, flag, handle_child_events, message_spans};
use crate::watchdog::ActivityRecorder;

/// The control flags that the message loop must handle before the next message.
pub(super) const CONTROL_FLAGS: u32 = flag::KILL
    | flag::OVERDUE
    | flag::HALT
    | flag::RESTART
    | flag::CHILD_EVENTS
    | flag::ESCALATED
    | flag::TIMER
    | flag::PASSIVATION;

/// The reason why an instance stopped running.
#[derive(Debug)]
pub(super) enum Exit {
    /// The actor was asked to stop, and has finished its work.
    Stopped,
    /// The actor was asked to stop, and has not finished its work within the grace period.
    Overdue,
    /// The actor stopped itself after the current message.
    Finished,
    /// Passivation was requested and the instance is idle.
    Passivated,
    Killed,
    /// A hook failed.
    Failed(Failure),
    /// A handler was interrupted at the actor's limit on its time.
    TimedOut(Failure),
    /// The factory or `started` failed.
    StartFailed(Failure),
    /// A child's failure was escalated, or a call on the context has exceeded a limit.
    Escalated(Failure),
    /// The instance was stopped to restart with its siblings. `forced` is set if its hook was
    /// interrupted.
    Halted {
        forced: bool,
    },
    /// The actor was told to restart. `forced` is set if its hook was interrupted.
    Restarted {
        forced: bool,
    },
}

impl Exit {
    /// Returns the exit of an instance whose hook was dropped because of `interrupt`.
    #[cold]
    pub(super) fn after(interrupt: Interrupt, cell: &dyn AnyCell) -> Self {
        match interrupt {
            Interrupt::Killed => Self::Killed,
            Interrupt::Halted => match take_escalated_failure(cell) {
                // The grace period was started by an escalation, not by a group restart.
                Some(failure) => Self::Escalated(failure),
                None => Self::Halted { forced: true },
            },
            Interrupt::Restarted => Self::Restarted { forced: true },
            Interrupt::TimedOut => Self::TimedOut(timeout_failure(cell.header())),
        }
    }
}

/// The next item for the message loop to process.
enum LoopItem<M> {
    /// A message to handle, already recorded as the actor's `CurrentMessage`.
    Message(M),
    Event(LoopEvent),
}

/// An event other than a message that the message loop must act on. Handled by type-erased code.
pub(super) enum LoopEvent {
    /// The actor has used up its time slice.
    Yield,
    /// A control flag, such as a stop or kill request, is set, or a lifecycle signal was dequeued.
    Control(Option<Box<Signal>>),
    /// The test kit has requested a failure on the current message.
    InjectFault,
    /// Passivation was requested and the instance is idle.
    Passivate,
    /// A stopping actor has finished its own work, and must now run `stopping` and stop its
    /// children.
    StopChildren,
    /// A stopping actor has finished all its work, and has closed its mailbox.
    Drained,
}

/// The result of polling the mailbox.
enum MailboxPoll<M> {
    Message(Envelope<M>),
    /// The message loop must check the control flags and the already dequeued messages, and then
    /// poll the mailbox again.
    Retry,
    Event(LoopEvent),
}

/// Waits for the next item. Unlike `poll_fn`, it is always inlined into the loop, because each copy
/// of a message through the stack costs more than the mailbox's lock.
struct Next<'a, A: Actor>(&'a mut ActorTask<A>);

impl<A: Actor> Future for Next<'_, A> {
    type Output = LoopItem<A::Msg>;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_next(cx)
    }
}

// The largest state of the loop's future determines the size of an idle actor, so state is stored
// in `self` instead of in locals that live across an await.
impl<A: Actor> ActorTask<A> {
    /// Handles messages until the instance exits.
    // Not an `async fn`, which would store its arguments twice.
    pub(super) fn run_message_loop(&mut self) -> impl Future<Output = Exit> + Send {
        self.lifecycle().start_time_slice();
        async move {
            if self.typed.ctx.self_stop == Some(SelfStop::Immediate) {
                return Exit::Finished;
            }

            'next: loop {
                let event = 'message: {
                    // The block keeps `next` out of the future's state across the handler's await.
                    let message = {
                        let next = Next(self).await;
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

                    let origin = &self.typed.ctx.cell.header.environment.origin;
                    let is_used_up = self.core.current.time_slice.record_message(origin);
                    if !is_used_up {
                        continue 'next;
                    }

                    LoopEvent::Yield
                };

                // Handled here, which saves each actor an allocation.
                if matches!(event, LoopEvent::Drained) {
                    return Exit::Stopped;
                }

                if let Err(exit) = self.lifecycle().handle_event(event).await {
                    return exit;
                }
            }
        }
    }

    /// Waits for the next message or event. A message becomes the current message.
    #[inline(always)]
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<LoopItem<A::Msg>> {
        loop {
            // Check the flags first, so that no queued message starts after a kill.
            if self.typed.ctx.cell.header.has_flag(CONTROL_FLAGS) {
                self.core.current.wakeup_armed = false;
                return Poll::Ready(LoopItem::Event(LoopEvent::Control(None)));
            }

            let envelope = if self.typed.ctx.has_other_sources()
                && let Some(envelope) = self.next_from_other_sources(cx)
            {
                envelope
            } else if let Some(envelope) = self.typed.ctx.batch.pop() {
                self.typed.ctx.cell.header.stats.dequeued.record_started();
                envelope
            } else if std::mem::take(&mut self.core.current.wakeup_armed)
                && self.typed.ctx.self_stop.is_none()
            {
                // The mailbox wakes the task for its next message or a stop. Only an actor that is
                // passivating must confirm that nothing is queued.
                ready!(self.poll_idle());
                continue;
            } else if let Some(envelope) = self.recv_first(cx) {
                if self.typed.ctx.cell.header.has_flag(flag::RESTART) {
                    self.leave_for_next_instance(envelope);
                    continue;
                }

                self.typed.ctx.cell.header.stats.dequeued.record_started();
                envelope
            } else {
                match ready!(self.poll_mailbox(cx)) {
                    MailboxPoll::Message(envelope) => envelope,
                    MailboxPoll::Retry => continue,
                    MailboxPoll::Event(event) => return Poll::Ready(LoopItem::Event(event)),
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
            if decision == StartDecision::InjectFault {
                return Poll::Ready(LoopItem::Event(LoopEvent::InjectFault));
            }

            if self.core.current.traced && A::is_traced(&message) {
                self.core.current.open_span(&self.typed.ctx.cell.header);
            }
            return Poll::Ready(LoopItem::Message(message));
        }
    }

    /// Returns the next tick, or else the next item of a stream.
    #[inline(always)]
    fn next_from_other_sources(&mut self, cx: &mut Context<'_>) -> Option<Envelope<A::Msg>> {
        let mut next = None;
        self.read_other_sources(&mut next, cx);
        next
    }

    /// The message is written in place, because each call that returned it would copy it.
    #[inline(never)]
    fn read_other_sources(&mut self, next: &mut Option<Envelope<A::Msg>>, cx: &mut Context<'_>) {
        let ctx = &mut self.typed.ctx;
        if ctx.is_firing_timers() {
            *next = ctx.next_tick();
        }
        if next.is_none() {
            ctx.read_item(next, cx);
        }

        if next.is_some() {
            ctx.cell.mailbox.stop_waiting_for_jobs();
            self.start_sampling();
        }
    }

    /// Receives the first message of a time slice, if no other is queued.
    #[inline(always)]
    fn recv_first(&mut self, cx: &Context<'_>) -> Option<Envelope<A::Msg>> {
        if !self.core.current.time_slice.is_new() {
            return None;
        }

        let cell = &self.typed.ctx.cell;
        let batch = &self.typed.ctx.batch;
        let dequeued = &cell.header.stats.dequeued;
        let envelope = cell.mailbox.recv_single_and_park(batch, dequeued, cx)?;

        self.core.start_sampling(&cell.header, 0);
        self.core.current.wakeup_armed = true;

        Some(envelope)
    }

    /// Puts back a message that was received after the actor was told to restart. Its sender may
    /// have done so since the flags were checked, and then expects the new instance to handle it.
    #[cold]
    fn leave_for_next_instance(&mut self, envelope: Envelope<A::Msg>) {
        self.typed.ctx.batch.push_front(envelope);
    }

    #[inline(never)]
    fn poll_mailbox(&mut self, cx: &mut Context<'_>) -> Poll<MailboxPoll<A::Msg>> {
        // The first message of a time slice is not charged to the cooperative budget.
        let budget = if self.core.current.time_slice.is_new() {
            None
        } else {
            Some(ready!(poll_budget(cx)))
        };

        let mailbox = &self.typed.ctx.cell.mailbox;
        let dequeued = &self.typed.ctx.cell.header.stats.dequeued;
        let received = if mailbox.job_source().is_some() {
            let is_busy = self.core.current.time_slice.is_busy();
            match poll_pool_worker(&mut self.typed.ctx, is_busy, cx) {
                Poll::Ready(received) => received,
                Poll::Pending => return self.poll_empty(cx),
            }
        } else if self.core.current.time_slice.is_busy() {
            // A busy actor does not park on an empty mailbox, but yields and checks it again.
            mailbox.try_recv(&mut self.typed.ctx.batch, dequeued)
        } else {
            let buffers = self
                .core
                .idle_buffers(self.typed.ctx.batch.is_allocated(), cx);
            match mailbox.poll_recv(&mut self.typed.ctx.batch, dequeued, buffers, cx) {
                Poll::Ready(received) => received,
                Poll::Pending => return self.poll_empty(cx),
            }
        };

        consume_budget(budget);
        self.start_sampling();

        Poll::Ready(match received {
            Received::Message(envelope) if self.typed.ctx.cell.header.has_flag(flag::RESTART) => {
                self.leave_for_next_instance(envelope);
                MailboxPoll::Retry
            }
            Received::Message(envelope) => {
                self.typed.ctx.cell.header.stats.dequeued.record_started();
                MailboxPoll::Message(envelope)
            }
            Received::Batch => MailboxPoll::Retry,
            Received::Shed(envelope) => {
                let cell = &self.typed.ctx.cell;
                cell.dead_letter(envelope, RefusalReason::Shed, DeadLetterReason::Shed);
                MailboxPoll::Retry
            }
            Received::Signal(queued) if queued.is_superseded() => {
                queued.discard();
                MailboxPoll::Retry
            }
            Received::Signal(queued) => match queued.payload {
                SignalPayload::Lifecycle(signal) => {
                    MailboxPoll::Event(LoopEvent::Control(Some(signal)))
                }
                SignalPayload::ChildRestarted(child) => {
                    let signal = take_restart_signal(&self.typed.ctx.cell.header, child);
                    MailboxPoll::Event(LoopEvent::Control(signal))
                }
                SignalPayload::TimersDue(due_by) => {
                    self.typed.ctx.fire_timers(due_by);
                    MailboxPoll::Retry
                }
                SignalPayload::Message(message) => MailboxPoll::Message(Envelope::new(message)),
            },
            // A kill also closes the mailbox, and may have arrived since the flags were checked.
            Received::Drained if self.typed.ctx.cell.header.has_flag(flag::KILL) => {
                MailboxPoll::Retry
            }
            Received::Drained => MailboxPoll::Event(LoopEvent::Drained),
            Received::Empty => {
                ready!(self.core.poll_recheck(cx));
                MailboxPoll::Retry
            }
        })
    }

    /// Starts sampling statistics if no message has been handled in this time slice yet.
    #[inline]
    fn start_sampling(&mut self) {
        let ctx = &self.typed.ctx;
        self.core.start_sampling(&ctx.cell.header, ctx.batch.len());
    }

    /// Ends the time slice when there is no message to handle. The task must already be registered
    /// with the mailbox to be woken by the next message. Is ready if a control flag is set.
    #[inline]
    fn poll_idle(&mut self) -> Poll<()> {
        self.typed.ctx.record_idle();

        let header = &self.typed.ctx.cell.header;
        self.core.sampler.end_slice(&header.stats);
        self.core.current.time_slice = TimeSlice::default();

        // Check the flags after parking, so that no wakeup is lost.
        if header.has_flag(CONTROL_FLAGS) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Goes idle after the mailbox was found empty, unless the instance is stopping or passivating.
    fn poll_empty(&mut self, cx: &mut Context<'_>) -> Poll<MailboxPoll<A::Msg>> {
        // The streams were not polled if it was the mailbox's turn.
        if self.typed.ctx.has_other_sources()
            && let Some(envelope) = self.next_from_other_sources(cx)
        {
            return Poll::Ready(MailboxPoll::Message(envelope));
        }

        if self.poll_idle().is_ready() {
            return Poll::Ready(MailboxPoll::Retry);
        }

        let ctx = &self.typed.ctx;
        let event = match ctx.self_stop {
            _ if ctx.cell.header.has_flag(flag::STOP) => ready!(self.lifecycle().poll_stop(cx)),
            Some(SelfStop::Passivate(passivation)) => {
                ready!(self.lifecycle().actor.poll_passivation(passivation, cx));

                // The last task may have just queued its result.
                let is_idle = self.typed.ctx.cell.mailbox.is_empty();
                is_idle.then_some(LoopEvent::Passivate)
            }
            Some(SelfStop::Immediate) | None => return Poll::Pending,
        };
        Poll::Ready(event.map_or(MailboxPoll::Retry, MailboxPoll::Event))
    }
}

impl<'a> Lifecycle<'a> {
    fn handle_event(mut self, event: LoopEvent) -> BoxFuture<'a, Result<(), Exit>> {
        Box::pin(async move { self.process_event(event).await })
    }

    /// Handles a loop event: yielding, control flags, a signal, or the exit of the instance.
    async fn process_event(&mut self, event: LoopEvent) -> Result<(), Exit> {
        self.core.cell.stop_waiting_for_jobs();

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
            LoopEvent::StopChildren => return self.stop_children_gracefully().await,
            LoopEvent::Drained => return Err(Exit::Stopped),
        };

        if self.core.cell.header().has_flag(flag::KILL) {
            return Err(Exit::Killed);
        }

        self.start_sampling();

        // Like a dequeued message, a dequeued signal is handled before later control flags.
        if let Some(signal) = signal {
            self.deliver_signal(*signal).await?;
        }

        let header = self.core.cell.header();
        if header.has_flag(flag::OVERDUE) {
            return Err(Exit::Overdue);
        }

        if header.has_flag(flag::HALT) {
            return Err(Exit::Halted { forced: false });
        }

        if header.has_flag(flag::CHILD_EVENTS) {
            handle_child_events(&*self.core.cell);
        }

        if let Some(passivation) = take_passivation_request(header) {
            self.actor.request_passivation(passivation);
        }

        let is_timer_due = header.clear_flags(flag::TIMER) != 0;
        if is_timer_due {
            self.actor.queue_ticks();
        }

        if header.clear_flags(flag::ESCALATED) != 0
            && let Some(failure) = take_escalated_failure(&*self.core.cell)
                .or_else(|| self.actor.take_pending_failure())
        {
            return Err(Exit::Escalated(failure));
        }

        // A stopping actor that is not stuck in a handler gains nothing from a new instance.
        let is_told_to_restart = header.clear_flags(flag::RESTART) != 0;
        if is_told_to_restart && !header.has_flag(flag::STOP) {
            return Err(Exit::Restarted { forced: false });
        }

        let origin = &self.core.cell.header().environment.origin;
        let is_used_up = self.core.current.time_slice.record_message(origin);
        if is_used_up {
            self.yield_time_slice().await;
        }

        Ok(())
    }

    async fn deliver_signal(&mut self, signal: Signal) -> Result<(), Exit> {
        self.core.current.wakeup_armed = false;

        self.core.current.recorder.start_handler("signal");
        let hook = self.actor.signal(signal).ok_or(Exit::Killed)?;
        let result = interruptible(self.core, hook).await;
        check_hook_result(&*self.core.cell, result)?;
        self.core.current.recorder.end_handler();

        if self.actor.self_stop() == Some(SelfStop::Immediate) {
            return Err(Exit::Finished);
        }

        Ok(())
    }

    /// Ends the time slice and yields to other tasks.
    async fn yield_time_slice(&mut self) {
        self.core.sampler.end_slice(&self.core.cell.header().stats);

        let mut has_yielded = false;
        poll_fn(|cx| {
            if has_yielded {
                return Poll::Ready(());
            }
            has_yielded = true;
            self.core.poll_yield(cx)
        })
        .await;

        self.start_time_slice();
    }

    /// Starts a time slice, a period of handling messages without yielding. The task may have
    /// consumed a wakeup, so the mailbox is checked again.
    fn start_time_slice(&mut self) {
        self.core.current.time_slice = TimeSlice::default();
        self.core.current.wakeup_armed = false;
        // With an empty batch, sampling starts when a message is received.
        if self.actor.batch_len() > 0 {
            self.start_sampling();
        }
    }

    pub(super) fn start_sampling(&mut self) {
        let cell = Arc::clone(&self.core.cell);
        self.core
            .start_sampling(cell.header(), self.actor.batch_len());
    }

    /// Counts a message that was skipped as expired or stale. An overloaded actor may have
    /// thousands of them, so they use up its time slice too.
    fn poll_skipped(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let header = self.core.cell.header();
        let origin = &header.environment.origin;
        let is_used_up = self.core.current.time_slice.record_message(origin);
        if !is_used_up {
            return Poll::Ready(());
        }

        self.core.sampler.end_slice(&header.stats);
        let poll = self.core.poll_yield(cx);
        self.start_time_slice();
        poll
    }
}

impl TaskCore {
    fn poll_yield(&self, cx: &mut Context<'_>) -> Poll<()> {
        let driver = &self.cell.environment().timer_driver;
        self.current.time_slice.poll_yield(driver, cx)
    }

    /// Keeps the buffers of a burst for a moment, in which the next one often arrives. A buffer
    /// that one thread allocates and another frees makes them contend for the allocator's lock.
    fn idle_buffers(&self, is_allocated: bool, cx: &mut Context<'_>) -> IdleBuffers {
        if is_allocated && self.current.time_slice.follows_messages() {
            let driver = &self.cell.environment().timer_driver;
            if driver.has_thread() && driver.defer_wakeup(cx) {
                return IdleBuffers::Keep;
            }
        }

        IdleBuffers::Free
    }

    /// Yields to check the mailbox once more, as more messages are likely after a busy time slice.
    fn poll_recheck(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let poll = self.poll_yield(cx);
        self.current.time_slice = TimeSlice::recheck();
        poll
    }

    /// Starts sampling statistics if no message has been handled in this time slice yet. Takes
    /// `header` from the caller to avoid a virtual call in the message loop.
    #[inline]
    fn start_sampling(&mut self, header: &CellHeader, batch_len: usize) {
        if self.current.time_slice.is_new() {
            let queued = || batch_len + self.cell.len_and_capacity().0;
            self.sampler.start_slice(&header.stats, queued);
        }
    }
}

/// Polls tokio's cooperative budget, without inlining its thread-local access into every loop.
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

/// Converts the result of a hook into the instance's exit reason, if it must exit.
#[inline]
fn check_hook_result(
    cell: &dyn AnyCell,
    result: Result<ActorResult, Interrupt>,
) -> Result<(), Exit> {
    match result {
        Ok(Ok(())) => Ok(()),
        Ok(Err(failure)) => Err(Exit::Failed(failure)),
        Err(interrupt) => Err(Exit::after(interrupt, cell)),
    }
}

/// Returns the failure of an actor whose running handler has exceeded its time limit.
fn timeout_failure(header: &CellHeader) -> Failure {
    let timer = header.handler_timer().expect("only a limit times out");
    let handler = header.activity.running_handler();
    let name = handler.expect("the handler has not ended yet").name;

    Failure::message(format!(
        "the handler `{name}` did not finish within its `handler_timeout` of {:?}",
        timer.limit
    ))
}

/// Clears the flags that ask for passivation, and returns the most urgent request among them.
fn take_passivation_request(header: &CellHeader) -> Option<Passivation> {
    match header.clear_flags(flag::PASSIVATION) {
        0 => None,
        flags if flags & flag::MOVE != 0 => Some(Passivation::Move),
        flags if flags & flag::EVICT != 0 => Some(Passivation::Evict),
        _ => Some(Passivation::Idle),
    }
}

/// Takes the child failure that was escalated to this actor, if any.
fn take_escalated_failure(cell: &dyn AnyCell) -> Option<Failure> {
    cell.header()
        .with_children(|children| children.escalated.take())
        .flatten()
}

/// Takes the `ChildRestarted` signal of `child`, unless its instance has stopped since.
fn take_restart_signal(header: &CellHeader, child: ActorId) -> Option<Box<Signal>> {
    let signal = header.with_children(|children| children.signals.remove(&child));
    signal.flatten().map(Box::new)
}

/// The state of the message that is being handled, kept so that a failure can be reported.
pub(super) struct CurrentMessage {
    pub(super) recorder: ActivityRecorder,
    pub(super) variant: Option<&'static str>,
    pub(super) attachment: Option<Arc<dyn Attachment>>,
    /// The message's span, if the actor traces its messages.
    pub(super) span: Option<Box<Span>>,
    /// The time slice in which the message is handled.
    time_slice: TimeSlice,
    /// Whether the task registered with the mailbox during this poll to be woken by the next
    /// message, so that it can go idle without checking the mailbox again.
    pub(super) wakeup_armed: bool,
    /// Whether the handler has returned `Pending` at least once.
    pub(super) has_suspended: bool,
    pub(super) hook: HookKind,
    /// Whether each message gets a span. Copied from the cell, whose memory senders write to.
    traced: bool,
}

impl CurrentMessage {
    pub(super) fn new(traced: bool, recorder: ActivityRecorder) -> Self {
        Self {
            recorder,
            variant: None,
            attachment: None,
            span: None,
            time_slice: TimeSlice::default(),
            wakeup_armed: false,
            has_suspended: false,
            hook: HookKind::Handler,
            traced,
        }
    }

    /// Checks the message's metadata (`attachment`) for whether the handler may start, and stores
    /// the metadata if so. Fails if the message has expired or belongs to an earlier instance.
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

    /// Records the name of the current message. The type name is stored first, so that the failure
    /// can be attributed to the message if the user's `describe` panics.
    #[inline]
    fn set_variant<A: Actor>(&mut self, message: &A::Msg) {
        self.variant = Some(std::any::type_name::<A::Msg>());
        let variant = A::describe(message);
        self.variant = Some(variant);
        self.recorder.start_handler(variant);
    }

    /// Opens the span of the current message.
    #[cold]
    fn open_span(&mut self, header: &CellHeader) {
        let variant = self.variant.unwrap_or_default();
        let span = message_spans::message_span(header, variant, self.attachment.as_ref());
        self.span = Some(Box::new(span));
    }

    /// Clears the current message after its handler has succeeded.
    #[inline]
    fn complete<A: Actor>(&mut self, ctx: &mut behavior::Context<A>) {
        self.variant = None;
        self.recorder.end_handler();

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

    /// Reports the handler's final `status` to the message's metadata (`Attachment`), such as an
    /// ask's reply state, and returns that metadata.
    #[inline]
    pub(super) fn report_status(&mut self, status: &HandlerStatus) -> Option<Arc<dyn Attachment>> {
        let attachment = self.attachment.take()?;
        attachment.on_poll_end(status);
        Some(attachment)
    }
}

/// The metadata of a message that is skipped because it has expired or was produced by a background
/// task of an earlier instance of the actor.
struct ExpiredMessage {
    decision: StartDecision,
    attachment: Arc<dyn Attachment>,
}

impl ExpiredMessage {
    /// Records the skipped message as a dead letter, and fails its ask, if any.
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

        let envelope = Envelope {
            message,
            attachment: Some(attachment),
        };
        cell.dead_letter(envelope, refusal, reason);
    }
}
