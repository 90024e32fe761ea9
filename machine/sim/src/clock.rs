//! [`Clock`]: the local clock of a node.

use std::time::Duration;

const MILLION: i64 = 1_000_000;

/// A node's monotonic clock, which can jump forward and drift relative to world time (the
/// simulator's global virtual time).
#[derive(Debug, Clone, Default)]
pub(crate) struct Clock {
    /// The world time of the last adjustment. `base_local_time` is the local time at that moment.
    base_time: Duration,
    base_local_time: Duration,
    /// Drift in parts per million. A positive value makes the clock run fast.
    drift_ppm: i32,
}

impl Clock {
    /// Converts the world time `now` to local time.
    pub(crate) fn local_time(&self, now: Duration) -> Duration {
        let elapsed = now.saturating_sub(self.base_time).as_nanos();
        self.base_local_time + nanos(elapsed * self.rate() / MILLION as u128)
    }

    /// Returns the earliest world time at which the clock reaches `local_time`.
    pub(crate) fn world_time(&self, local_time: Duration) -> Duration {
        let remaining = local_time.saturating_sub(self.base_local_time).as_nanos();
        self.base_time + nanos((remaining * MILLION as u128).div_ceil(self.rate()))
    }

    pub(crate) fn jump(&mut self, now: Duration, offset: Duration) {
        // The local time is computed from the old base, so `base_time` changes last.
        self.base_local_time = self.local_time(now) + offset;
        self.base_time = now;
    }

    pub(crate) fn set_drift(&mut self, now: Duration, drift_ppm: i32) {
        // Move the base to now, so that the new rate applies only to the time from here on.
        self.jump(now, Duration::ZERO);
        self.drift_ppm = drift_ppm;
    }

    /// Returns the local microseconds per world second: at least 1, so that the clock never stops.
    fn rate(&self) -> u128 {
        (MILLION + i64::from(self.drift_ppm)).max(1) as u128
    }
}

fn nanos(nanos: u128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A node that is woken at the converted deadline must find that its timer has expired.
        #[test]
        fn world_time_is_the_first_instant_the_local_deadline_is_reached(
            base_nanos in 0..1_000_000_u64,
            drift_ppm in -999_999..5_000_000_i32,
            offset_nanos in 0..u64::from(u32::MAX),
        ) {
            let mut clock = Clock::default();
            clock.set_drift(Duration::from_nanos(base_nanos), drift_ppm);
            let deadline = Duration::from_nanos(base_nanos + offset_nanos);
            let at = clock.world_time(deadline);
            prop_assert!(clock.local_time(at) >= deadline);
            let before = at.saturating_sub(Duration::from_nanos(1));
            prop_assert!(offset_nanos == 0 || clock.local_time(before) < deadline);
        }
    }
}
