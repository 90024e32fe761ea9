//! The phi accrual failure detector, used for monitoring only.

use std::f64::consts::LOG10_E;
use std::time::Duration;

/// Message arrival statistics for one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct PhiAccrual {
    /// The last arrival time. Stored in milliseconds to save space, since every node has one per
    /// member.
    last_seen_ms: u64,
    /// The exponentially weighted moving average of the inter-arrival time, in milliseconds.
    mean_interval_ms: u32,
}

impl PhiAccrual {
    /// Creates an estimator with `interval` as the initial mean inter-arrival time.
    pub(super) fn new(now: Duration, interval: Duration) -> Self {
        Self {
            last_seen_ms: millis(now),
            mean_interval_ms: clamped_millis(interval),
        }
    }

    pub(super) fn record_heartbeat(&mut self, now: Duration) {
        let interval = clamped_millis(self.elapsed(now));
        self.mean_interval_ms = (self.mean_interval_ms / 8 * 7)
            .saturating_add(interval / 8)
            .max(1);
        self.last_seen_ms = millis(now);
    }

    fn elapsed(&self, now: Duration) -> Duration {
        now.saturating_sub(Duration::from_millis(self.last_seen_ms))
    }

    /// Returns the suspicion level phi (Hayashibara et al., *The phi accrual failure detector*,
    /// 2004): 1 if a live member would be silent for this long 1 time in 10, 2 for 1 time in 100,
    /// and so on. Gossip messages arrive at random times, so inter-arrival times are modeled as
    /// exponentially distributed.
    pub(super) fn phi(&self, now: Duration) -> f64 {
        let elapsed_ms = self.elapsed(now).as_secs_f64() * 1e3;
        elapsed_ms / f64::from(self.mean_interval_ms) * LOG10_E
    }
}

const fn millis(duration: Duration) -> u64 {
    duration.as_secs() * 1_000 + duration.subsec_millis() as u64
}

fn clamped_millis(interval: Duration) -> u32 {
    u32::try_from(millis(interval)).unwrap_or(u32::MAX).max(1)
}
