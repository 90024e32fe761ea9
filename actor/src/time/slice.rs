//! Limits how long actors keep their thread.

use std::task::{Context, Poll};

use tokio::time::Instant;

use super::driver::TimerDriver;

/// The maximum length of a time slice, in microseconds.
const MAX_SLICE_MICROS: u32 = 100;
/// The maximum number of messages per time slice. It applies even if the clock is paused. If they
/// are small, they take about as long as those after which a tokio channel yields, so other tasks
/// wait no longer beside a saturated actor.
const MAX_SLICE_MESSAGES: u32 = 256;
/// The maximum number of messages between clock reads. A read costs more than a message, so the
/// clock is read after messages 2, 4, 8 and so on, until the gap reaches this limit.
const MAX_MESSAGES_PER_CLOCK_READ: u32 = 64;

/// After a time slice with this many messages, the actor yields and checks its mailbox again before
/// it parks. Its senders are evidently active, and a second check is cheaper than a wakeup. An
/// actor that receives one request at a time parks immediately.
const BUSY_SLICE_MESSAGES: u32 = 16;

/// The number of messages after which a task that reads a tokio channel yields.
const TOKIO_BUDGET: u32 = 128;

/// A period in which the actor handles messages without yielding its thread.
pub(crate) struct TimeSlice {
    /// The start time in microseconds. It wraps after about an hour, far longer than any slice.
    started_micros: u32,
    /// The number of messages handled so far. The field is as wide as the load that reads it, which
    /// would otherwise wait for the last store.
    messages: u32,
    /// The message count at which the clock is read next.
    next_clock_read: u16,
    /// Whether the previous time slice was busy, so that the actor yielded and is now checking its
    /// mailbox again instead of having parked.
    is_recheck: bool,
}

impl Default for TimeSlice {
    #[inline]
    fn default() -> Self {
        Self {
            started_micros: 0,
            messages: 0,
            next_clock_read: 2,
            is_recheck: false,
        }
    }
}

impl TimeSlice {
    pub(crate) fn recheck() -> Self {
        Self {
            is_recheck: true,
            ..Self::default()
        }
    }

    /// Counts a message, and returns whether the time slice is used up. `origin` must be the same
    /// in each call.
    #[inline]
    pub(crate) fn record_message(&mut self, origin: &Instant) -> bool {
        self.messages += 1;
        self.messages >= self.next_clock_read.into() && self.is_exhausted(origin)
    }

    fn is_exhausted(&mut self, origin: &Instant) -> bool {
        let now = origin.elapsed().as_micros() as u32;
        // The slice is timed from the first clock read.
        if self.messages == 2 {
            self.started_micros = now;
        }

        self.next_clock_read += self.messages.min(MAX_MESSAGES_PER_CLOCK_READ) as u16;
        self.messages >= MAX_SLICE_MESSAGES
            || now.wrapping_sub(self.started_micros) >= MAX_SLICE_MICROS
    }

    /// Yields the thread at the end of this time slice, and returns `Pending`.
    pub(crate) fn poll_yield(&self, driver: &TimerDriver, cx: &mut Context<'_>) -> Poll<()> {
        if self.messages >= TOKIO_BUDGET {
            driver.poll_yield_locally(cx)
        } else {
            driver.poll_yield(cx)
        }
    }

    /// Returns whether no message has been handled in this time slice yet.
    pub(crate) fn is_new(&self) -> bool {
        self.messages == 0
    }

    /// Returns whether the actor has handled a message since it was last woken.
    pub(crate) fn follows_messages(&self) -> bool {
        self.messages > 0 || self.is_recheck
    }

    /// Returns whether more messages are likely: the actor handled at least `BUSY_SLICE_MESSAGES`
    /// messages in this time slice, or at least one if the previous time slice was busy.
    pub(crate) fn is_busy(&self) -> bool {
        self.messages >= BUSY_SLICE_MESSAGES || (self.is_recheck && self.messages > 0)
    }
}
