//! [`Clock`]: what a node takes for the time.

use std::time::Duration;

const MILLION: i64 = 1_000_000;

/// A clock that was set, or that goes too fast or too slow. It never goes back.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clock {
    /// When it was touched last, and what it showed then.
    base_time: Duration,
    base_local_time: Duration,
    /// By how many millionths it goes too fast.
    drift_ppm: i32,
}

impl Clock {
    /// What it shows at this time of the world.
    pub(crate) fn local_time(&self, now: Duration) -> Duration {
        let elapsed = now.saturating_sub(self.base_time).as_nanos();
        self.base_local_time + nanos(elapsed * self.rate() / MILLION as u128)
    }

    /// The first time of the world at which it shows this.
    pub(crate) fn world_time(&self, local_time: Duration) -> Duration {
        let remaining = local_time.saturating_sub(self.base_local_time).as_nanos();
        self.base_time + nanos((remaining * MILLION as u128).div_ceil(self.rate()))
    }

    pub(crate) fn jump(&mut self, now: Duration, offset: Duration) {
        (self.base_time, self.base_local_time) = (now, self.local_time(now) + offset);
    }

    pub(crate) fn set_drift(&mut self, now: Duration, drift_ppm: i32) {
        self.jump(now, Duration::ZERO);
        self.drift_ppm = drift_ppm;
    }

    /// Millionths of a second that it goes on in a second: at least one, so that it never stands.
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
        /// A machine that is woken when its clock says so finds that its time has come.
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
