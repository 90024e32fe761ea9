//! Awaiting a hook of the user's without being deaf: the control lane is polled beside it.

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

/// Why a hook was dropped at its await.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interrupt {
    /// The actor was killed.
    Killed,
    /// The grace for a sibling's restart is over.
    Halted,
}

/// A hook under way. A first poll that is ready costs nothing more than the hook itself.
#[pin_project]
pub(super) struct Interruptible<'a, F> {
    #[pin]
    hook: F,
    core: &'a mut TaskCore,
}

/// Guards `hook`. If it handles an ask, the asker is updated at each await.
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
    /// Prepares a poll of the hook, and returns the asker's deadline.
    #[inline]
    fn before_poll(&self) -> Option<Deadline> {
        let attachment = self.current.attachment.as_ref()?;
        let environment = self.cell.environment();
        if self.current.has_suspended {
            attachment.on_resume(environment);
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
        // The next poll may be for whatever came meanwhile.
        self.current.wakeup_armed = false;
        interrupt
    }
}

/// What an actor looks at when its hook has to wait.
fn poll_control(
    cell: &dyn AnyCell,
    attachment: Option<&Arc<dyn Attachment>>,
    cx: &mut Context<'_>,
) -> Poll<Interrupt> {
    if let Some(attachment) = attachment {
        attachment.on_poll_end(&HandlerStatus::Pending);
    }
    // Registered first and looked at second, so that nothing can slip in between.
    cell.register_waker(cx);
    let header = cell.header();
    if header.has_flag(flag::CHILD_EVENTS) {
        handle_child_events(cell);
    }
    let interrupt = if header.has_flag(flag::KILL) {
        Interrupt::Killed
    } else if header.has_flag(flag::FORCE_HALT) {
        Interrupt::Halted
    } else if is_deadlocked(cell) {
        // As when its grace is over.
        match header.has_flag(flag::STOP) {
            true => Interrupt::Killed,
            false => Interrupt::Halted,
        }
    } else {
        return Poll::Pending;
    };
    // What its drop does to the reply counts as done in this poll.
    if let Some(attachment) = attachment {
        attachment.on_resume(cell.environment());
    }
    Poll::Ready(interrupt)
}
