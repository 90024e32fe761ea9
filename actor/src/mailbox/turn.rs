//! The turn of a sender that never has to wait, measured by the budget of its task.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use tokio::task::coop;

/// Whether the task that is being polled has used up its budget; takes one from it if not.
///
/// It wakes nobody: who is told so has to yield by itself.
pub(crate) fn must_yield() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    coop::poll_proceed(&mut context)
        .map(|budget| budget.made_progress())
        .is_pending()
}

/// Schedules the current task behind the others, and returns `Pending`.
pub(crate) fn poll_yield(cx: &mut Context<'_>) -> Poll<()> {
    pin!(tokio::task::yield_now()).poll(cx)
}
