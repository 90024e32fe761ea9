//! [`Waiter`]: a queued caller that leaves the queue when dropped.

use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::semaphore::{AcquireError, Bulkhead};
use super::state_machine::{PollOutcome, RawPermit};
use super::wait_queue::Ticket;

/// A queued caller. The owner provides the timer, so that calls that never wait do not store one,
/// and must call [`expire`](Self::expire) after [`max_wait`](Self::max_wait).
#[derive(Debug)]
pub(crate) struct Waiter {
    bulkhead: Bulkhead,
    /// The handle to this caller's place in the bulkhead queue. `None` after the wait has
    /// completed.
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

    /// Returns the maximum wait, measured from the time the caller was queued.
    pub(crate) const fn max_wait(&self) -> Duration {
        self.max_wait
    }

    /// Polls for a permit. If the caller is still queued, registers the task to be woken.
    ///
    /// # Panics
    ///
    /// Panics if the wait has already completed.
    pub(crate) fn poll_acquire(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<RawPermit, AcquireError>> {
        self.poll_at(self.bulkhead.now(), cx.waker().clone())
    }

    /// Ends the wait because its timer has fired. Still returns a permit that was already granted.
    ///
    /// # Panics
    ///
    /// Panics if the wait has already completed.
    pub(crate) fn expire(&mut self) -> Result<RawPermit, AcquireError> {
        match self.poll_at(Duration::MAX, Waker::noop().clone()) {
            Poll::Ready(result) => result,
            Poll::Pending => unreachable!("every deadline has passed at `Duration::MAX`"),
        }
    }

    fn poll_at(&mut self, now: Duration, waker: Waker) -> Poll<Result<RawPermit, AcquireError>> {
        let ticket = self.ticket.take().expect("the wait has not completed yet");
        let slot = ticket.slot();

        let mut state = self.bulkhead.lock();
        let (poll, old_waker) = match state.core.poll(ticket, now) {
            PollOutcome::Pending(ticket) => {
                self.ticket = Some(ticket);
                (Poll::Pending, state.set_waker(slot, waker))
            }
            PollOutcome::Granted(permit) => (Poll::Ready(Ok(permit)), state.take_waker(slot)),
            PollOutcome::TimedOut => {
                let error = AcquireError::TimedOut {
                    waited: self.max_wait,
                };
                (Poll::Ready(Err(error)), state.take_waker(slot))
            }
            // The slot may have been reused, so its waker may belong to another waiter.
            PollOutcome::Displaced => (Poll::Ready(Err(AcquireError::Displaced)), None),
        };

        // Dropping a waker runs executor code, which must not run under the lock.
        drop(state);
        drop(old_waker);
        poll
    }
}

impl Drop for Waiter {
    // Marked cold because the drop glue of calls that never wait skips this function.
    #[cold]
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.bulkhead.cancel_wait(ticket);
        }
    }
}
