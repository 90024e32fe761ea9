//! The [`Acquire`] future and the [`BulkheadPermit`] that it resolves to.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project::pin_project;
use tokio::time::{Sleep, sleep_until};

use super::semaphore::{AcquireError, Admission, Bulkhead};
use super::state_machine::RawPermit;
use super::waiter::Waiter;
use crate::Deadline;

/// The future returned by [`Bulkhead::acquire`].
///
/// Holding this future without polling it can block other callers: a permit that has been granted
/// to it stays reserved until it is polled or dropped.
#[pin_project]
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Acquire {
    bulkhead: Bulkhead,
    priority: u8,
    stage: Stage,
    /// The `max_wait` timer. Created only if the caller is queued.
    #[pin]
    timer: Option<Sleep>,
}

#[derive(Debug)]
enum Stage {
    Initial,
    Waiting(Waiter),
    Done,
}

impl Acquire {
    pub(super) const fn new(bulkhead: Bulkhead, priority: u8) -> Self {
        Self {
            bulkhead,
            priority,
            stage: Stage::Initial,
            timer: None,
        }
    }
}

impl Future for Acquire {
    type Output = Result<BulkheadPermit, AcquireError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();

        if let Stage::Initial = this.stage {
            *this.stage = Stage::Done;
            match this.bulkhead.acquire_or_enqueue(*this.priority) {
                Ok(Admission::Acquired(permit)) => {
                    return Poll::Ready(Ok(BulkheadPermit::new(this.bulkhead.clone(), permit)));
                }
                Ok(Admission::Queued(waiter)) => {
                    let deadline = Deadline::after(waiter.max_wait()).instant();
                    *this.stage = Stage::Waiting(waiter);
                    this.timer.set(Some(sleep_until(deadline)));
                }
                Err(error) => return Poll::Ready(Err(error)),
            }
        }

        let Stage::Waiting(waiter) = this.stage else {
            panic!("`Acquire` polled after completion");
        };

        let result = match waiter.poll_acquire(cx) {
            Poll::Ready(result) => result,
            Poll::Pending => {
                let timer = this.timer.as_mut().as_pin_mut();
                ready!(timer.expect("a queued caller has a timer").poll(cx));
                waiter.expire()
            }
        };

        *this.stage = Stage::Done;
        this.timer.set(None);
        Poll::Ready(result.map(|permit| BulkheadPermit::new(this.bulkhead.clone(), permit)))
    }
}

/// A permit for one concurrent call, released on drop. It can be moved to another task or thread.
///
/// Hold the permit for exactly the duration of the call.
#[derive(Debug)]
#[must_use = "the permit is released as soon as it is dropped"]
pub struct BulkheadPermit {
    bulkhead: Bulkhead,
    /// The permit to return to the bulkhead. `None` only during `drop`.
    permit: Option<RawPermit>,
}

impl BulkheadPermit {
    pub(crate) const fn new(bulkhead: Bulkhead, permit: RawPermit) -> Self {
        Self {
            bulkhead,
            permit: Some(permit),
        }
    }
}

impl Drop for BulkheadPermit {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.bulkhead.release(permit);
        }
    }
}
