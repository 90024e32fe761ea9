//! Awaiting a hook of the user's without being deaf: the control lane is polled beside it.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use greenroom_resilience::deadline::Deadline;
use pin_project::pin_project;

use super::life::Core;
use crate::failure::ActorResult;
use crate::mailbox::{Attachment, Verdict};
use crate::tree::{Resident, flag, is_at_standstill, supervise};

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
pub(super) struct Guard<'a, F> {
    #[pin]
    hook: F,
    core: &'a mut Core,
}

/// Guards `hook`. If it handles an ask, the asker is updated at each await.
pub(super) fn guard<F>(core: &mut Core, hook: F) -> Guard<'_, F> {
    core.hand.awaited = false;
    Guard { hook, core }
}

impl<F: Future<Output = ActorResult>> Future for Guard<'_, F> {
    type Output = Result<ActorResult, Interrupt>;

    #[inline(always)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let core = &mut **this.core;
        let polled = match core.resume() {
            None if core.hand.span.is_none() => this.hook.poll(cx),
            deadline => core.poll_in_scope(this.hook, deadline, cx),
        };
        match polled {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => core.suspend(cx).map(Err),
        }
    }
}

impl Core {
    /// Prepares a poll of the hook, and returns the asker's deadline.
    #[inline]
    fn resume(&self) -> Option<Deadline> {
        let attachment = self.hand.attachment.as_ref()?;
        let environment = self.cell.environment();
        if self.hand.awaited {
            attachment.resume(environment);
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
        let _entered = self.hand.span.as_ref().map(|span| span.enter());
        match deadline {
            None => hook.poll(cx),
            Some(deadline) => deadline.sync_scope(|| hook.poll(cx)),
        }
    }

    /// Records that the hook is pending, and checks whether it must be interrupted.
    fn suspend(&mut self, cx: &mut Context<'_>) -> Poll<Interrupt> {
        let interrupt = poll_control(&*self.cell, self.hand.attachment.as_ref(), cx);
        self.hand.awaited = true;
        // The next poll may be for whatever came meanwhile.
        self.hand.dozing = false;
        interrupt
    }
}

/// What an actor looks at when its hook has to wait.
fn poll_control(
    resident: &dyn Resident,
    attachment: Option<&Arc<dyn Attachment>>,
    cx: &mut Context<'_>,
) -> Poll<Interrupt> {
    if let Some(attachment) = attachment {
        attachment.settle(&Verdict::Awaiting);
    }
    // Registered first and looked at second, so that nothing can slip in between.
    resident.register(cx);
    let head = resident.head();
    if head.has(flag::EVENTS) {
        supervise(resident);
    }
    let interrupt = if head.has(flag::KILL) {
        Interrupt::Killed
    } else if head.has(flag::DROP) {
        Interrupt::Halted
    } else if is_at_standstill(resident) {
        // As when its grace is over.
        match head.has(flag::STOP) {
            true => Interrupt::Killed,
            false => Interrupt::Halted,
        }
    } else {
        return Poll::Pending;
    };
    // What its drop does to the reply counts as done in this poll.
    if let Some(attachment) = attachment {
        attachment.resume(resident.environment());
    }
    Poll::Ready(interrupt)
}
