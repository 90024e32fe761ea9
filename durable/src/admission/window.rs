//! [`Window`]: counts the calls that are on their way to one owner, and adapts their limit.

use std::time::Duration;

/// The smallest window. Fewer calls would share too few writes.
const MIN_SIZE: usize = 16;

/// How many times its lowest latency a probe may take before the window stops doubling. Even
/// without an overload, it can wait for a call to the store that has just begun, and the next one.
const SLOW_START_FACTOR: f64 = 2.5;

/// How many times its lowest latency a probe should take on average after that.
const STEADY_FACTOR: f64 = 1.5;

/// The most time that those factors may add, so that a very slow store leaves calls their time.
const MAX_EXTRA_LATENCY: Duration = Duration::from_millis(750);

/// What the calls of a window may add to that. Heartbeats and renewals of leases share the CPU with
/// them, and must not wait much longer.
const QUEUEING_TARGET: Duration = Duration::from_millis(50);

/// The longest that a caller should wait for the CPU after it has got its place. A probe can miss
/// that wait, because Tokio runs a few recently woken tasks ahead of a long backlog.
const MAX_SCHEDULING_DELAY: Duration = Duration::from_millis(200);

/// The size below which that wait no longer shrinks the window, because it has another cause.
const MIN_SIZE_FOR_CPU: usize = 128;

/// The time without a probe after which the size is halved. The next burst may be of other calls.
const HALF_LIFE: Duration = Duration::from_secs(2);

/// The time before each probe, in which the calls that have just got their places are sent.
pub(crate) const PROBE_DELAY: Duration = Duration::from_millis(1);

/// The number of probes that had begun when a call was sent.
pub(crate) type Round = u64;

/// Each `now` is an uptime.
#[derive(Debug)]
pub(crate) struct Window {
    size: usize,
    resized_at: Duration,
    /// The calls that have a place, but whose tasks have not run yet.
    reserved: usize,
    /// The calls that were sent after the last probe began.
    unprobed: usize,
    /// The calls that were sent before that, but after the probe before it.
    probed: usize,
    round: Round,
    /// The calls of earlier rounds have lost their places.
    first_counted_round: Round,
    lowest_latency: Duration,
    /// The longest wait of a caller for the CPU since the last probe was answered.
    scheduling_delay: Duration,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No probe has been late, so each one doubles the size.
    SlowStart,
    /// The size follows the ratio of the target to the latency.
    Steady,
}

impl Window {
    pub(crate) const fn new() -> Self {
        Self {
            size: MIN_SIZE,
            resized_at: Duration::ZERO,
            reserved: 0,
            unprobed: 0,
            probed: 0,
            round: 0,
            first_counted_round: 0,
            lowest_latency: Duration::MAX,
            scheduling_delay: Duration::ZERO,
            phase: Phase::SlowStart,
        }
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    /// Returns the number of places that are taken.
    pub(crate) const fn len(&self) -> usize {
        self.reserved + self.unprobed + self.probed
    }

    pub(crate) const fn has_room(&self) -> bool {
        self.len() < self.size
    }

    /// Returns whether a larger window would no longer let more calls finish.
    pub(crate) fn is_steady(&self) -> bool {
        self.phase == Phase::Steady
    }

    /// Returns whether the window has not been full or shrunk for a while.
    pub(crate) fn is_stale(&self, now: Duration) -> bool {
        now.saturating_sub(self.resized_at) >= HALF_LIFE
    }

    /// Shrinks a window that has not been full for a while.
    pub(crate) fn decay(&mut self, now: Duration) {
        if !self.is_stale(now) {
            return;
        }

        let idle_for = now - self.resized_at;
        let halvings = idle_for.div_duration_f64(HALF_LIFE) as u32;
        self.size = self.size.checked_shr(halvings).unwrap_or(0).max(MIN_SIZE);
        self.resized_at = now;
        self.phase = Phase::SlowStart;
    }

    pub(crate) const fn reserved(&self) -> usize {
        self.reserved
    }

    pub(crate) const fn reserve(&mut self) {
        self.reserved += 1;
    }

    pub(crate) const fn cancel_reservation(&mut self) {
        self.reserved -= 1;
    }

    /// Notes that a caller has run `delay` after it was woken.
    pub(crate) fn on_scheduled(&mut self, delay: Duration) {
        self.scheduling_delay = self.scheduling_delay.max(delay);
    }

    /// Gives a place to a call that is being sent.
    pub(crate) const fn send(&mut self) -> Round {
        self.unprobed += 1;
        self.round
    }

    /// Frees the place of a call that was sent in `round`, unless a probe has done so.
    pub(crate) const fn release(&mut self, round: Round) {
        if round == self.round {
            self.unprobed -= 1;
        } else if round >= self.first_counted_round {
            self.probed -= 1;
        }
    }

    pub(crate) const fn begin_probe(&mut self) {
        self.probed += self.unprobed;
        self.unprobed = 0;
        self.round += 1;
    }

    pub(crate) fn on_probe_answered(&mut self, now: Duration, latency: Duration) {
        self.end_probe();

        // The smallest window adds little, so the store or the network itself has become slower.
        self.lowest_latency = match self.size {
            MIN_SIZE => latency,
            _ => self.lowest_latency.min(latency),
        };

        let scheduling_delay = std::mem::take(&mut self.scheduling_delay);
        let lacks_cpu = scheduling_delay > MAX_SCHEDULING_DELAY && self.size > MIN_SIZE_FOR_CPU;
        if lacks_cpu || latency > self.target(SLOW_START_FACTOR) {
            self.phase = Phase::Steady;
        }

        let mut factor = match self.phase {
            Phase::SlowStart => 2.0,
            Phase::Steady => self.target(STEADY_FACTOR).div_duration_f64(latency),
        };
        if self.size > MIN_SIZE_FOR_CPU {
            factor = factor.min(MAX_SCHEDULING_DELAY.div_duration_f64(scheduling_delay));
        }

        let size = self.size as f64 * factor.clamp(0.5, 2.0);
        self.size = (size as usize).max(MIN_SIZE);
        self.resized_at = now;
    }

    fn target(&self, factor: f64) -> Duration {
        let lowest = self.lowest_latency;
        lowest.mul_f64(factor).min(lowest + MAX_EXTRA_LATENCY) + QUEUEING_TARGET
    }

    /// Lets a few more calls try, because only some shards may be unavailable.
    pub(crate) const fn on_probe_failed(&mut self) {
        self.end_probe();
        self.size = MIN_SIZE;
        self.phase = Phase::SlowStart;
    }

    const fn end_probe(&mut self) {
        self.probed = 0;
        self.first_counted_round = self.round;
    }
}
