//! [`Forecast`]: predicts the wait in a queue from the rate at which it has been served.

use std::time::Duration;

use greenroom_resilience::shed::CodelConfig;
use greenroom_resilience::unstable::Codel;

/// The shortest time over which the rate is measured. It spans several batches of most stores.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The weight that the earlier samples keep when one is added. Calls end in batches, so it takes
/// several samples of a slow queue to know its rate. A fast one should soon show a change.
const SLOW_DECAY: f64 = 0.8;
const FAST_DECAY: f64 = 0.4;

/// The calls in a sample from which a queue counts as fast.
const FAST_SAMPLE_COUNT: u32 = 200;

/// A queue stands once its wait has exceeded 100 ms in two samples in a row.
const STANDING_QUEUE: CodelConfig =
    CodelConfig::target(Duration::from_millis(100)).interval(SAMPLE_INTERVAL);

/// Once a queue has refused a call, the share of their timeouts that calls may wait falls by this
/// much per second. A full queue only helps with a burst, and leaves no time for a slow reply. The
/// share is whole again once the burst has ended, or else each dip of the rate would refuse calls
/// while the queue drains.
const SHARE_DECLINE: f64 = 0.1;

/// The share at which that ends. Queues that compete for a CPU get very unequal parts of it, so
/// after a burst, the slowest one refuses calls until the others have drained.
const MIN_SHARE: f64 = 0.25;

/// What is known about a queue since it was last empty. Each `now` is an uptime.
#[derive(Debug)]
pub(crate) struct Forecast {
    codel: Codel,
    sample_start: Duration,
    /// The calls that have been served in the current sample.
    sample_count: u32,
    /// The calls that have arrived at the standing queue in the current sample.
    sample_arrivals: u32,
    /// The calls and the seconds of the earlier samples, weighted.
    served: f64,
    arrived: f64,
    seconds: f64,
    refusing_since: Option<Duration>,
}

impl Forecast {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            codel: Codel::new(STANDING_QUEUE),
            sample_start: now,
            sample_count: 0,
            sample_arrivals: 0,
            served: 0.0,
            arrived: 0.0,
            seconds: 0.0,
            refusing_since: None,
        }
    }

    pub(crate) fn is_standing(&self) -> bool {
        self.codel.is_overloaded()
    }

    /// Notes that a call has been served, and that `len` others remain.
    pub(crate) fn on_served(&mut self, now: Duration, len: usize) {
        self.sample_count += 1;
        let elapsed = now.saturating_sub(self.sample_start);
        if elapsed < SAMPLE_INTERVAL {
            return;
        }

        let decay = match self.sample_count {
            ..FAST_SAMPLE_COUNT => SLOW_DECAY,
            _ => FAST_DECAY,
        };
        self.served = self.served * decay + f64::from(self.sample_count);
        self.arrived = self.arrived * decay + f64::from(self.sample_arrivals);
        self.seconds = self.seconds * decay + elapsed.as_secs_f64();
        self.sample_start = now;
        self.sample_count = 0;
        self.sample_arrivals = 0;

        self.codel.observe(self.time_for(len), now);
        if !self.is_standing() || self.arrived < self.served {
            self.refusing_since = None;
        }
    }

    /// Returns the time in which `count` calls are served. There must have been a sample.
    pub(crate) fn time_for(&self, count: usize) -> Duration {
        debug_assert!(self.served > 0.0, "each sample ends with a served call");
        Duration::from_secs_f64(self.seconds / self.served * count as f64)
    }

    /// Decides on a call that would be served as number `position`, and can wait for `patience`.
    /// The error is the wait that it would have had.
    pub(crate) fn admit(
        &mut self,
        now: Duration,
        position: usize,
        patience: Duration,
    ) -> Result<(), Duration> {
        if !self.is_standing() {
            return Ok(());
        }

        self.sample_arrivals = self.sample_arrivals.saturating_add(1);
        let refusing_for = now.saturating_sub(self.refusing_since.unwrap_or(now));
        let share = (1.0 - SHARE_DECLINE * refusing_for.as_secs_f64()).max(MIN_SHARE);
        let wait = self.time_for(position);
        if wait.as_secs_f64() <= patience.as_secs_f64() * share {
            return Ok(());
        }

        self.refusing_since.get_or_insert(now);
        Err(wait)
    }
}

#[test]
fn queue_that_drains_after_a_burst_refuses_nothing_although_its_rate_dips() {
    const TICK: Duration = Duration::from_millis(1);
    const BURST_END: Duration = Duration::from_secs(10);

    let mut forecast = Forecast::new(Duration::ZERO);
    let mut len = 0;
    let mut last_refusal = Duration::ZERO;
    for tick in 0..20_000 {
        let now = TICK * tick;
        let arrivals = if now < BURST_END { 30 } else { 6 };
        for _ in 0..arrivals {
            match forecast.admit(now, len + 1, Duration::from_secs(5)) {
                Ok(()) => len += 1,
                Err(_) => last_refusal = now,
            }
        }

        // A busy CPU is a third slower in every third second.
        let rate = if now.as_secs().is_multiple_of(3) {
            7
        } else {
            10
        };
        for _ in 0..rate.min(len) {
            len -= 1;
            forecast.on_served(now, len);
        }
    }

    let recovery = last_refusal.saturating_sub(BURST_END);
    assert!(last_refusal > BURST_END / 2, "{last_refusal:?}");
    assert!(recovery < Duration::from_secs(1), "{recovery:?}");
}
