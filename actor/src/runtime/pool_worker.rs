//! The step of the message loop in which the worker of a pool receives a job or a message.

use std::task::{self, Poll};

use crate::behavior::{Actor, Context};
use crate::mailbox::{Received, Receiver, StashState};

/// Receives from the pool's queue or from the worker's own mailbox. If `is_busy`, it returns
/// [`Received::Empty`] instead of waiting.
pub(super) fn poll_pool_worker<A: Actor>(
    ctx: &mut Context<A>,
    is_busy: bool,
    cx: &mut task::Context<'_>,
) -> Poll<Received<A::Msg>> {
    let stash = if ctx.stash_len() == 0 {
        StashState::Empty
    } else if ctx.extras_mut().timers.has_one_shot()
        || ctx.extras_mut().tasks.poll_awaited(cx).is_pending()
    {
        StashState::AwaitsOwnWork
    } else {
        StashState::AwaitsMessage(ctx.stash_len())
    };

    let receiver = Receiver {
        batch: &mut ctx.batch,
        dequeued: &ctx.cell.header.stats.dequeued,
        stash,
        is_busy,
    };

    let mailbox = &ctx.cell.mailbox;
    let jobs = mailbox.job_source().expect("the actor is a worker");
    jobs.poll_recv(mailbox, receiver, cx)
}
