//! [`Clock`] and [`CachedNow`]: tokio's time as a [`Duration`] since an origin, for the policies'
//! state machines.

use std::time::Duration;

use tokio::time::Instant;

use crate::deadline::FAR_FUTURE;

/// A clock whose origin is its creation time. It uses tokio's clock, so tests can pause it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
        }
    }

    /// Returns the time since this clock was created.
    #[inline]
    pub(crate) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Returns the time from this clock's creation to `instant`, or zero if `instant` is earlier.
    #[inline]
    pub(crate) fn since_origin(&self, instant: Instant) -> Duration {
        instant.saturating_duration_since(self.origin)
    }
}

/// The current time, read on first use and then cached, because reading the clock costs more than
/// most policies do. It never advances, so create a new one after any wait.
#[derive(Debug, Default)]
pub(crate) struct CachedNow(Option<Instant>);

impl CachedNow {
    #[inline]
    pub(crate) fn instant(&mut self) -> Instant {
        *self.0.get_or_insert_with(Instant::now)
    }

    /// Returns the current time relative to the origin of `clock`.
    #[inline]
    pub(crate) fn since_origin(&mut self, clock: &Clock) -> Duration {
        clock.since_origin(self.instant())
    }

    /// Returns the instant `timeout` from now, with `timeout` capped at 30 years to avoid overflow.
    #[inline]
    pub(crate) fn deadline_after(&mut self, timeout: Duration) -> Instant {
        self.instant() + timeout.min(FAR_FUTURE)
    }
}
