//! [`Waiting`]: a place in the queue that is given up when dropped.

use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::semaphore::{AcquireError, Bulkhead};
use super::state::{PollOutcome, RawPermit};
use super::wait_queue::Ticket;

/// A place in the queue. The driver brings the timer, so that it need not be held where nobody
/// waits: it calls [`expire`](Self::expire) after [`wait`](Self::wait).
#[derive(Debug)]
pub(crate) struct Waiter {
    bulkhead: Bulkhead,
    /// `None` once it is known what became of the waiter.
    ticket: Option<Ticket>,
    max_wait: Duration,
}

impl Waiter {
    pub(super) const fn new(bulkhead: Bulkhead, ticket: Ticket, max_wait: Duration) -> Self {
        Self {
            bulkhead,
            ticket: Some(ticket),
            max_wait,
        }
    }

    /// How long it may wait, from when it came.
    pub(crate) const fn max_wait(&self) -> Duration {
        self.max_wait
    }

    /// Says whether a place has been granted, and has the task woken when it has.
    ///
    /// # Panics
    ///
    /// If it was ready before.
    pub(crate) fn poll_acquire(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<RawPermit, AcquireError>> {
        self.poll_at(self.bulkhead.now(), cx.waker().clone())
    }

    /// Ends the wait, as the time for it is up. A place that has been granted is had nevertheless.
    ///
    /// # Panics
    ///
    /// If it was ready before.
    pub(crate) fn expire(&mut self) -> Result<RawPermit, AcquireError> {
        match self.poll_at(Duration::MAX, Waker::noop().clone()) {
            Poll::Ready(result) => result,
            Poll::Pending => unreachable!("no waiter waits beyond the end of time"),
        }
    }

    fn poll_at(&mut self, now: Duration, waker: Waker) -> Poll<Result<RawPermit, AcquireError>> {
        let ticket = self.ticket.take().expect("polled after its end");
        let slot = ticket.slot();
        let mut state = self.bulkhead.lock();
        let (poll, old_waker) = match state.core.poll(ticket, now) {
            PollOutcome::Pending(ticket) => {
                self.ticket = Some(ticket);
                (Poll::Pending, state.set_waker(slot, waker))
            }
            PollOutcome::Granted(permit) => (Poll::Ready(Ok(permit)), state.take_waker(slot)),
            PollOutcome::TimedOut => {
                let waited = self.max_wait;
                let error = AcquireError::TimedOut { waited };
                (Poll::Ready(Err(error)), state.take_waker(slot))
            }
            // The slot may have another holder by now, whose waker this would be.
            PollOutcome::Displaced => (Poll::Ready(Err(AcquireError::Displaced)), None),
        };
        drop(state);
        drop(old_waker);
        poll
    }
}

impl Drop for Waiter {
    // Calls that do not wait pass by it when they are dropped.
    #[cold]
    fn drop(&mut self) {
        let Some(ticket) = self.ticket.take() else {
            return;
        };
        self.bulkhead.cancel_wait(ticket);
    }
}
