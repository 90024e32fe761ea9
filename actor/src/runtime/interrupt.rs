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
use std::sync::Arc;
use std::task::{Context, Poll};

use greenroom_resilience::deadline::Deadline;
use pin_project::pin_project;

use super::task::TaskCore;
use crate::failure::ActorResult;
use crate::mailbox::{Attachment, HandlerStatus};
use crate::tree::{AnyCell, flag, handle_child_events, is_deadlocked};

/// The reason why a hook was dropped at an await point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interrupt {
    /// The actor was killed, or is stopping and the hook has outlasted its grace period.
    Killed,
    /// The grace period for stopping the instance, such as in a group restart, has expired.
    Halted,
}

/// A running hook that can be interrupted. It adds no cost if the hook completes on its first poll.
#[pin_project]
pub(super) struct Interruptible<'a, F> {
    #[pin]
    hook: F,
    core: &'a mut TaskCore,
}

/// Wraps the future `hook` so that a kill or an expired grace period can cancel it at an await
/// point. The current message's metadata (`Attachment`) is notified at each await point.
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

    /// Records that the hook is pending, and checks whether it must be interrupted.
    fn on_pending(&mut self, cx: &mut Context<'_>) -> Poll<Interrupt> {
        let interrupt = poll_control(&*self.cell, self.current.attachment.as_ref(), cx);
        self.current.has_suspended = true;
        // The next poll may consume the wakeup for a new message, so the mailbox must be checked
        // again.
        self.current.wakeup_armed = false;
        interrupt
    }
}

/// Handles child events and checks for an interrupt while a hook is pending.
fn poll_control(
    cell: &dyn AnyCell,
    attachment: Option<&Arc<dyn Attachment>>,
    cx: &mut Context<'_>,
) -> Poll<Interrupt> {
    if let Some(attachment) = attachment {
        attachment.on_poll_end(&HandlerStatus::Pending);
    }

    // Register the waker before checking the flags, so that no wakeup is lost.
    cell.register_waker(cx);
    let header = cell.header();
    if header.has_flag(flag::CHILD_EVENTS) {
        handle_child_events(cell);
    }

    let interrupt = if header.has_flag(flag::KILL) {
        Interrupt::Killed
    } else if header.has_flag(flag::FORCE_HALT) || is_deadlocked(cell) {
        // A deadlock acts as if the grace period had already expired.
        if header.has_flag(flag::STOP) {
            Interrupt::Killed
        } else {
            Interrupt::Halted
        }
    } else {
        return Poll::Pending;
    };

    // Attribute the effects of dropping the hook, such as dropping its reply, to this poll.
    if let Some(attachment) = attachment {
        attachment.on_resume();
    }

    Poll::Ready(interrupt)
}
