//! Polls a user hook together with the actor's control flags, so that the hook can be interrupted.
//!
//! # Design
//!
//! A handler may be waiting for a child that has just failed, so supervision must continue while
//! hooks are suspended. The parent's task makes the decision here, and the child's task executes
//! it.
//!
//! A handler is polled under the deadline of its caller, if the caller has one.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use greenroom_resilience::deadline::Deadline;
use pin_project::pin_project;

use super::task::TaskCore;
use crate::failure::ActorResult;
use crate::mailbox::HandlerStatus;
use crate::tree::{flag, handle_child_events, is_deadlocked};

/// The reason why a hook was dropped at an await point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interrupt {
    /// The actor was killed, or is stopping and the hook has outlasted its grace period.
    Killed,
    /// The grace period for stopping the instance, such as in a group restart, has expired.
    Halted,
    /// The actor was told to restart.
    Restarted,
    /// The handler has exceeded the actor's limit on its time.
    TimedOut,
}

/// The kind of hook that an actor is running, which determines what can interrupt it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HookKind {
    /// An async factory or `started`. It has no time limit, because it may have to load state.
    Start,
    /// The handler of a message or a signal.
    Handler,
    /// `stopping` or `stopped`. Its grace period limits it, and the instance ends anyway.
    Stop,
}

/// A running hook that can be interrupted. It adds no cost if the hook completes on its first poll.
#[pin_project]
pub(super) struct Interruptible<'a, F> {
    #[pin]
    hook: F,
    core: &'a mut TaskCore,
}

/// Wraps the future `hook` so that an [`Interrupt`] can cancel it at an await point. The current
/// message's metadata (`Attachment`) is notified at each await point.
pub(super) fn interruptible<F>(core: &mut TaskCore, hook: F) -> Interruptible<'_, F> {
    core.current.has_suspended = false;
    Interruptible { hook, core }
}

impl<F: Future<Output = ActorResult>> Future for Interruptible<'_, F> {
    type Output = Result<ActorResult, Interrupt>;

    #[inline(always)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let core = &mut **this.core;
        let polled = match core.before_poll() {
            None if core.current.span.is_none() => this.hook.poll(cx),
            deadline => core.poll_in_scope(this.hook, deadline, cx),
        };

        match polled {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => core.on_pending(cx).map(Err),
        }
    }
}

impl TaskCore {
    /// Returns the deadline of the message being handled, if any. If its handler was suspended,
    /// first tells the message's metadata (`Attachment`) that the handler is resuming.
    #[inline]
    fn before_poll(&self) -> Option<Deadline> {
        let attachment = self.current.attachment.as_ref()?;
        let environment = self.cell.environment();

        if self.current.has_suspended {
            attachment.on_resume();
        }

        attachment.deadline(environment)
    }

    /// Polls the hook inside the message's span and deadline, which its own asks inherit.
    fn poll_in_scope(
        &self,
        hook: Pin<&mut dyn Future<Output = ActorResult>>,
        deadline: Option<Deadline>,
        cx: &mut Context<'_>,
    ) -> Poll<ActorResult> {
        let _entered = self.current.span.as_ref().map(|span| span.enter());
        match deadline {
            None => hook.poll(cx),
            Some(deadline) => deadline.sync_scope(|| hook.poll(cx)),
        }
    }

    /// Records that the hook is pending, handles child events, and checks for an interrupt.
    fn on_pending(&mut self, cx: &mut Context<'_>) -> Poll<Interrupt> {
        if let Some(attachment) = &self.current.attachment {
            attachment.on_poll_end(&HandlerStatus::Pending);
        }

        // Register the waker before checking the flags, so that no wakeup is lost.
        self.cell.register_waker(cx);
        if self.cell.header().has_flag(flag::CHILD_EVENTS) {
            handle_child_events(&*self.cell);
        }

        let interrupt = self.due_interrupt();
        self.current.has_suspended = true;
        // The next poll may consume the wakeup for a new message, so the mailbox must be checked
        // again.
        self.current.wakeup_armed = false;

        let Some(interrupt) = interrupt else {
            return Poll::Pending;
        };

        // Attribute the effects of dropping the hook, such as dropping its reply, to this poll.
        if let Some(attachment) = &self.current.attachment {
            attachment.on_resume();
        }

        Poll::Ready(interrupt)
    }

    /// Returns the strongest reason to drop the pending hook, if there is any.
    fn due_interrupt(&self) -> Option<Interrupt> {
        let header = self.cell.header();
        if header.has_flag(flag::KILL) {
            return Some(Interrupt::Killed);
        }

        // A deadlock acts as if the grace period had already expired.
        if header.has_flag(flag::FORCE_HALT) || is_deadlocked(&*self.cell) {
            return Some(if header.has_flag(flag::STOP) {
                Interrupt::Killed
            } else {
                Interrupt::Halted
            });
        }

        let hook = self.current.hook;
        if hook != HookKind::Stop && header.has_flag(flag::RESTART) {
            return Some(Interrupt::Restarted);
        }

        let timer = header
            .handler_timer()
            .filter(|_| hook == HookKind::Handler)?;
        if !self.current.has_suspended {
            timer.start();
        }
        timer
            .poll_expired(&self.cell)
            .then_some(Interrupt::TimedOut)
    }
}
