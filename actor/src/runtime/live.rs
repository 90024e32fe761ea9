//! The message loop of one instance.

use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use tokio::task::coop;

use super::guard::{Interrupt, guard};
use super::life::{Core, Life, Lifecycle};
use super::visit::Visit;
use crate::behavior::{Actor, Ending};
use crate::dead_letters::DeadLetterReason;
use crate::failure::{ActorResult, Failure};
use crate::mailbox::{Begin, Envelope, News, Refusal, Taken, poll_yield};
use crate::signal::Signal;
use crate::tree::{Head, Resident, flag, supervise};

/// What makes the loop look up from its messages.
const URGENT: u16 =
    flag::KILL | flag::HALT | flag::EVENTS | flag::SIGNALS | flag::TIMER | flag::PASSIVATE;

/// How an instance came to its end.
#[derive(Debug)]
pub(super) enum Exit {
    /// The stop mark is reached.
    Stopped,
    /// It ended itself.
    Finished,
    /// It has nothing to do, and was to go then.
    Passive,
    Killed,
    /// A hook of it failed.
    Failed(Failure),
    /// It failed to start.
    Unstarted(Failure),
    /// A child escalated.
    Escalated(Failure),
    /// For a sibling's sake; `dropped` when its grace was over.
    Halted {
        dropped: bool,
    },
}

/// What comes next in the loop.
enum Next<M> {
    /// The message that is in hand now.
    Message(M),
    Event(Event),
}

/// Anything but a message. Events are handled by type-erased code.
enum Event {
    /// The actor has used up its time slice.
    Yield,
    /// Something in the control lane, or a signal.
    Attend(Option<Box<Signal>>),
    /// It is to fail over the message in hand, for a test's sake.
    Fault,
    /// It has nothing to do, and is to go.
    Leave,
    Drained,
}

/// What a look at the mailbox found.
enum Found<M> {
    Message(Envelope<M>),
    /// Something else, perhaps: the control lane and what was taken come first.
    Look,
    Signal(Box<Signal>),
    /// Nothing, so that the instance can go.
    Leave,
    Drained,
}

// An idle actor is as large as the largest state of this function: what it needs is in `self`, and
// nothing is kept in variables across an await.
impl<A: Actor> Life<A> {
    /// Handles messages until the instance comes to its end.
    // Not an `async fn`: that would keep its arguments twice.
    pub(super) fn live(&mut self) -> impl Future<Output = Exit> + Send {
        self.lifecycle().begin_visit();
        async move {
            if self.typed.ctx.ending == Some(Ending::Now) {
                return Exit::Finished;
            }
            'next: loop {
                let event = 'message: {
                    // In a block, at whose end nothing is left of it.
                    let message = {
                        let next = poll_fn(|cx| self.poll_next(cx)).await;
                        match next {
                            Next::Message(message) => message,
                            Next::Event(event) => break 'message event,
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
                    let ended = guard(&mut self.core, handler).await;
                    if let Err(exit) = came_to(&*self.core.cell, ended) {
                        return exit;
                    }
                    self.core.hand.put_down(&mut self.typed.ctx);
                    self.typed.ctx.cell.head.vitals.count();
                    if self.typed.ctx.ending == Some(Ending::Now) {
                        return Exit::Finished;
                    }
                    let environment = &self.typed.ctx.cell.head.environment;
                    if !self.core.hand.visit.count(environment) {
                        continue 'next;
                    }
                    Event::Yield
                };
                if let Err(exit) = self.lifecycle().handle_event(event).await {
                    return exit;
                }
            }
        }
    }

    /// Waits for what comes next, and takes it in hand if it is a message.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Next<A::Msg>> {
        loop {
            // What was queued before a kill must not begin after it.
            if self.typed.ctx.cell.head.has(URGENT) {
                self.core.hand.dozing = false;
                return Poll::Ready(Next::Event(Event::Attend(None)));
            }
            let envelope = if self.typed.ctx.is_ringing()
                && let Some(tick) = self.typed.ctx.next_tick()
            {
                Envelope::plain(tick)
            } else if let Some(taken) = self.typed.ctx.batch.pop() {
                self.typed.ctx.cell.head.vitals.custody.begin();
                taken
            } else {
                match ready!(self.poll_mailbox(cx)) {
                    Found::Message(envelope) => envelope,
                    Found::Look => continue,
                    Found::Signal(signal) => {
                        return Poll::Ready(Next::Event(Event::Attend(Some(signal))));
                    }
                    // Since the look above it may have been killed, which closes the mailbox too.
                    Found::Drained if self.typed.ctx.cell.head.has(flag::KILL) => continue,
                    Found::Leave => return Poll::Ready(Next::Event(Event::Leave)),
                    Found::Drained => return Poll::Ready(Next::Event(Event::Drained)),
                }
            };
            let Envelope {
                message,
                attachment,
            } = envelope;
            let begin = match self.core.hand.admit(attachment, &mut self.typed.ctx) {
                Ok(begin) => begin,
                Err(late) => {
                    late.bury(&self.typed.ctx.cell, message);
                    ready!(self.lifecycle().poll_skipped(cx));
                    continue;
                }
            };
            self.core.hand.name::<A>(&message);
            return Poll::Ready(match begin {
                Begin::Fault => Next::Event(Event::Fault),
                _ => {
                    if self.core.hand.traced {
                        self.core.hand.trace(&self.typed.ctx.cell.head);
                    }
                    Next::Message(message)
                }
            });
        }
    }

    fn poll_mailbox(&mut self, cx: &mut Context<'_>) -> Poll<Found<A::Msg>> {
        // One that is to go has to know that nothing is queued.
        if std::mem::take(&mut self.core.hand.dozing) && self.typed.ctx.ending.is_none() {
            return self.rest(cx);
        }
        // The task's budget is for those who go on and on.
        let budget = match self.core.hand.visit.is_new() {
            true => None,
            false => Some(ready!(poll_budget(cx))),
        };
        let custody = &self.typed.ctx.cell.head.vitals.custody;
        if !self.core.hand.visit.is_busy()
            && let Some(only) =
                self.typed
                    .ctx
                    .cell
                    .mailbox
                    .take_only(&self.typed.ctx.batch, custody, cx)
        {
            spend(budget);
            self.begin_pulse();
            self.typed.ctx.cell.head.vitals.custody.begin();
            self.core.hand.dozing = true;
            return Poll::Ready(Found::Message(only));
        }
        let taken = if self.core.hand.visit.is_busy() {
            self.typed
                .ctx
                .cell
                .mailbox
                .take(&mut self.typed.ctx.batch, custody)
        } else {
            let mailbox = &self.typed.ctx.cell.mailbox;
            match mailbox.poll_take(&mut self.typed.ctx.batch, custody, cx) {
                Poll::Ready(taken) => taken,
                Poll::Pending => return self.rest(cx),
            }
        };
        spend(budget);
        self.begin_pulse();
        Poll::Ready(match taken {
            Taken::Message(envelope) => {
                self.typed.ctx.cell.head.vitals.custody.begin();
                Found::Message(envelope)
            }
            Taken::Messages => Found::Look,
            Taken::Shed(envelope) => {
                self.typed
                    .ctx
                    .cell
                    .bury(envelope, Refusal::Shed, DeadLetterReason::Shed);
                Found::Look
            }
            Taken::Notice(notice) if notice.is_replaced() => {
                notice.discard();
                Found::Look
            }
            Taken::Notice(notice) => match notice.news {
                News::Terminated(it) => Found::Signal(Box::new(Signal::Terminated(it))),
                News::Message(message) => Found::Message(Envelope::plain(message)),
            },
            Taken::Drained => Found::Drained,
            Taken::Nothing => {
                // After a visit so busy that more can be expected: others first, then once more.
                self.core.hand.visit = Visit::second_look();
                return poll_yield(cx).map(|()| Found::Look);
            }
        })
    }

    /// Notes that a visit begins, if one does.
    #[inline]
    fn begin_pulse(&mut self) {
        self.core
            .begin_pulse(&self.typed.ctx.cell.head, self.typed.ctx.batch.len());
    }

    /// Ends a visit: there is nothing to do, and the mailbox knows whom to wake.
    fn rest(&mut self, cx: &mut Context<'_>) -> Poll<Found<A::Msg>> {
        self.core.pulse.end(&self.typed.ctx.cell.head.vitals);
        self.core.hand.visit = Visit::default();
        // Looked at after the mailbox knows, so that nothing slips between.
        if self.typed.ctx.cell.head.has(URGENT) {
            Poll::Ready(Found::Look)
        } else if self.typed.ctx.ending == Some(Ending::Passive) && self.typed.ctx.stashed() == 0 {
            ready!(self.typed.ctx.poll_tasks(cx));
            // The last of them may just have left its result.
            Poll::Ready(match self.typed.ctx.cell.mailbox.fill().0 {
                0 => Found::Leave,
                _ => Found::Look,
            })
        } else {
            Poll::Pending
        }
    }
}

impl<'a> Lifecycle<'a> {
    fn handle_event(mut self, event: Event) -> BoxFuture<'a, Result<(), Exit>> {
        Box::pin(async move { self.attend(event).await })
    }

    /// Sees to what is not a message: the control lane, a signal, the end.
    async fn attend(&mut self, event: Event) -> Result<(), Exit> {
        let signal = match event {
            Event::Yield => {
                self.yield_turn().await;
                return Ok(());
            }
            Event::Attend(signal) => signal,
            Event::Fault => return Err(Exit::Failed(Failure::message("a fault was injected"))),
            Event::Leave => return Err(Exit::Passive),
            Event::Drained if self.actor.ending() == Some(Ending::Drained) => {
                return Err(Exit::Finished);
            }
            Event::Drained => return Err(Exit::Stopped),
        };
        if self.core.cell.head().has(flag::KILL) {
            return Err(Exit::Killed);
        }
        self.begin_pulse();
        // As a message in hand, it is seen to before what came later.
        if let Some(signal) = signal {
            self.tell(*signal).await?;
        }
        let head = self.core.cell.head();
        if head.has(flag::HALT) {
            return Err(Exit::Halted { dropped: false });
        }
        if head.has(flag::EVENTS) {
            supervise(&*self.core.cell);
        }
        if head.lower(flag::PASSIVATE) != 0 {
            self.actor.passivate();
        }
        if head.lower(flag::TIMER) != 0 {
            self.actor.ring_timers();
        }
        if head.lower(flag::SIGNALS) != 0 {
            while let Some(signal) = next_signal(&*self.core.cell)? {
                self.tell(signal).await?;
            }
        }
        if self
            .core
            .hand
            .visit
            .count(&self.core.cell.head().environment)
        {
            self.yield_turn().await;
        }
        Ok(())
    }

    async fn tell(&mut self, signal: Signal) -> Result<(), Exit> {
        self.core.hand.dozing = false;
        let hook = self.actor.signal(signal).ok_or(Exit::Killed)?;
        let told = guard(self.core, hook).await;
        came_to(&*self.core.cell, told)?;
        if self.actor.ending() == Some(Ending::Now) {
            return Err(Exit::Finished);
        }
        Ok(())
    }

    /// Ends a turn, so that others have theirs.
    async fn yield_turn(&mut self) {
        self.core.pulse.end(&self.core.cell.head().vitals);
        tokio::task::yield_now().await;
        self.begin_visit();
    }

    /// A poll of the task that may be for whatever came since the last one.
    fn begin_visit(&mut self) {
        self.core.hand.visit = Visit::default();
        self.core.hand.dozing = false;
        // Else it begins with what the mailbox has.
        if self.actor.batch_len() > 0 {
            self.begin_pulse();
        }
    }

    fn begin_pulse(&mut self) {
        let cell = Arc::clone(&self.core.cell);
        self.core.begin_pulse(cell.head(), self.actor.batch_len());
    }

    /// Counts a message that was skipped as expired or stale. An overloaded actor may have
    /// thousands of them, so they use up its time slice too.
    fn poll_skipped(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let head = self.core.cell.head();
        if !self.core.hand.visit.count(&head.environment) {
            return Poll::Ready(());
        }
        self.core.pulse.end(&head.vitals);
        self.begin_visit();
        poll_yield(cx)
    }
}

impl Core {
    /// Takes `head` from the caller to avoid a virtual call in the message loop.
    #[inline]
    fn begin_pulse(&mut self, head: &Head, batch_len: usize) {
        if self.hand.visit.is_new() {
            self.pulse
                .begin(&head.vitals, || batch_len + self.cell.fill().0);
        }
    }
}

/// Keeps tokio's thread-local access from being inlined into every message loop.
#[inline(never)]
fn poll_budget(cx: &mut Context<'_>) -> Poll<coop::RestoreOnPending> {
    coop::poll_proceed(cx)
}

#[inline]
fn spend(budget: Option<coop::RestoreOnPending>) {
    if let Some(budget) = budget {
        budget.made_progress();
    }
}

/// What the end of a hook means for the instance.
#[inline]
fn came_to(resident: &dyn Resident, ended: Result<ActorResult, Interrupt>) -> Result<(), Exit> {
    match ended {
        Ok(Ok(())) => Ok(()),
        Ok(Err(failure)) => Err(Exit::Failed(failure)),
        Err(Interrupt::Killed) => Err(Exit::Killed),
        Err(Interrupt::Halted) => Err(match escalated(resident) {
            // Its grace was for that, and not for a sibling.
            Some(failure) => Exit::Escalated(failure),
            None => Exit::Halted { dropped: true },
        }),
    }
}

/// The failure of a child for which this actor has to fail.
fn escalated(resident: &dyn Resident) -> Option<Failure> {
    let mut family = resident.head().family.lock();
    family.as_mut().and_then(|family| family.escalated.take())
}

/// The next signal of a child, or the failure for which this actor has to fail.
fn next_signal(resident: &dyn Resident) -> Result<Option<Signal>, Exit> {
    let mut family = resident.head().family.lock();
    let Some(family) = family.as_mut() else {
        return Ok(None);
    };
    match family.escalated.take() {
        Some(failure) => Err(Exit::Escalated(failure)),
        None => Ok(family.signals.pop_front()),
    }
}
