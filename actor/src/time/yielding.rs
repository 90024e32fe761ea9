//! Yields a thread without depending on what it runs next.
//!
//! # Design
//!
//! Tokio has two ways to yield. After `yield_now`, a worker polls sockets and timers before it
//! resumes the task, but no other worker can steal the task, so it waits for a handler that blocks
//! in between. A task that wakes itself can be stolen, but its worker polls sockets and timers only
//! after 61 tasks.
//!
//! An idle worker both steals and polls, so a task wakes itself if there is one. Otherwise it uses
//! `yield_now`, and the timer thread wakes it in case its worker blocks.

use std::pin::pin;
use std::task::{Context, Poll};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::yield_now;

use super::driver::TimerDriver;

impl TimerDriver {
    /// Schedules the current task behind the others or on an idle worker, and returns `Pending`.
    pub(crate) fn poll_yield(&self, cx: &mut Context<'_>) -> Poll<()> {
        if !has_idle_worker() {
            return self.poll_yield_locally(cx);
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Like `poll_yield`, but does not wake another worker. Use it for a task under load, which
    /// would yield in the same way if it read a tokio channel and exhausted its budget.
    pub(crate) fn poll_yield_locally(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_thread() && !self.defer_wakeup(cx) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        pin!(yield_now()).poll(cx)
    }
}

fn has_idle_worker() -> bool {
    let Ok(runtime) = Handle::try_current() else {
        return false;
    };
    if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
        return false;
    }

    // The count is odd while the worker is parked.
    let metrics = runtime.metrics();
    (0..metrics.num_workers()).any(|worker| metrics.worker_park_unpark_count(worker) % 2 == 1)
}
