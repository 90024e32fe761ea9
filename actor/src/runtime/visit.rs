//! One turn of an actor on its thread, and when it is over.

use crate::environment::Environment;

/// A visit ends after this time, so that others get their turn: long enough for thousands of small
/// messages, short enough that nobody notices the wait.
const MAX_SLICE_MICROS: u32 = 100;
/// Or after so many messages, whatever the clock says: it may be paused.
const MAX_SLICE_MESSAGES: u16 = 4_096;
/// The clock is read after the 2nd, 4th, 8th .. message of a visit, and from here on after so many
/// more each time, since to read it costs more than a message.
const MAX_MESSAGES_PER_CLOCK_READ: u16 = 64;

/// After a visit with this many messages the actor yields once before it sleeps: its senders are
/// at work, and to be woken by the next message costs more than to look again. An actor that is
/// asked one thing at a time sleeps at once.
const BUSY_SLICE_MESSAGES: u16 = 16;

/// One turn of the actor on its thread.
pub(super) struct TimeSlice {
    /// In microseconds, wrapped around: no visit lasts an hour.
    started_micros: u32,
    messages: u16,
    /// After which message the clock is read next.
    next_clock_read: u16,
    /// Whether it began with another look after a busy one.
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
    pub(super) fn recheck() -> Self {
        Self {
            is_recheck: true,
            ..Self::default()
        }
    }

    /// Counts a message; true when the turn is over.
    #[inline]
    pub(super) fn record_message(&mut self, environment: &Environment) -> bool {
        self.messages += 1;
        self.messages >= self.next_clock_read && self.is_exhausted(environment)
    }

    fn is_exhausted(&mut self, environment: &Environment) -> bool {
        let now = environment.uptime().as_micros() as u32;
        if self.messages == 2 {
            self.started_micros = now;
        }
        self.next_clock_read += self.messages.min(MAX_MESSAGES_PER_CLOCK_READ);
        self.messages >= MAX_SLICE_MESSAGES
            || now.wrapping_sub(self.started_micros) >= MAX_SLICE_MICROS
    }

    /// Whether anything was handled in it yet.
    pub(super) fn is_new(&self) -> bool {
        self.messages == 0
    }

    /// Whether its senders are at work, so that more can be expected; if a second look has found
    /// anything, they are.
    pub(super) fn is_busy(&self) -> bool {
        self.messages >= BUSY_SLICE_MESSAGES || (self.is_recheck && self.messages > 0)
    }
}
