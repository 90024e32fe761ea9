//! [`PhiAccrual`]: how often a member is heard from.

use std::f64::consts::LOG10_E;
use std::time::Duration;

/// How often a member is heard from, and when it was last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct PhiAccrual {
    /// In milliseconds of the clock, since there is one of these for each member in each node.
    last_seen_ms: u64,
    /// The mean time between, in milliseconds, recent ones counting more.
    mean_interval_ms: u32,
}

impl PhiAccrual {
    /// Nothing was heard yet; it is expected after about this time.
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

    /// How sure it is that the member is gone: 1 if one silence in ten is as long though it is
    /// there, 2 for one in a hundred, and so on. It is the phi of Hayashibara and others (*The phi
    /// accrual failure detector*, 2004), for messages that come at random times, as those of gossip
    /// do: silences are then distributed exponentially.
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
