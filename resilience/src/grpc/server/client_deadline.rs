//! [`ClientDeadline`]: the deadline that a client sent in `grpc-timeout`.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::sleep_until;

use crate::deadline::Deadline;

/// The deadline that a client sent in `grpc-timeout`.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientDeadline {
    deadline: Deadline,
    timeout: Duration,
}

impl ClientDeadline {
    /// Creates the server's deadline for a call, which expires after 99% of the client's `timeout`.
    ///
    /// gRPC's C core rounds the header up by as much as 1%. The margin also puts this deadline
    /// before the timer that tonic starts for the same header, which answers `CANCELLED`.
    pub(super) fn after(timeout: Duration) -> Self {
        let deadline = Deadline::after(timeout.saturating_sub(timeout / 100));
        Self { deadline, timeout }
    }

    pub(super) fn remaining(self) -> Duration {
        self.deadline.remaining()
    }

    /// Returns whether at most 10% of the client's timeout remains, so that a timeout in the
    /// handler was probably caused by this deadline. Such a timeout can come early, because each
    /// downstream server shortens the timeout that it receives.
    pub(super) fn is_nearly_expired(self) -> bool {
        self.remaining() <= self.timeout / 10
    }

    /// Runs `future` in the scope of this deadline. Returns `None` if the deadline expires first.
    pub(super) async fn run<F: Future>(self, future: F) -> Option<F::Output> {
        let mut future = pin!(self.deadline.scope(future));
        let mut timer = pin!(sleep_until(self.deadline.instant()));
        poll_fn(|cx| {
            // Checked first, so that the client does not get whatever error the handler makes of
            // its own calls timing out at the same instant.
            if !self.deadline.is_expired()
                && let Poll::Ready(output) = future.as_mut().poll(cx)
            {
                return Poll::Ready(Some(output));
            }

            // After a long poll the clock can be ahead of this timer, and tonic's is polled next.
            if timer.as_mut().poll(cx).is_ready() || self.deadline.is_expired() {
                Poll::Ready(None)
            } else {
                Poll::Pending
            }
        })
        .await
    }
}
