//! The machine of an adaptive limit, without clock, lock or future.

use std::time::Duration;

use thiserror::Error;

use super::algorithm::{BACKOFF_RATIO, LimitEstimator, WindowSample};
use super::config::AdaptiveLimiterConfig;
use crate::classification::Classification;

/// How many calls a window has at least: with fewer, one slow call is the average.
const MIN_CALLS: u32 = 10;

/// After how many windows the limit is halved for one, to see how long calls take without a queue:
/// that costs a hundredth of the throughput, and finds within seconds that a service has changed.
const PROBE_INTERVAL_WINDOWS: u32 = 50;

/// From which fill of a queue further on the limit falls.
const QUEUE_HIGH_WATERMARK: f64 = 0.8;

/// Leave to make one call, stamped with the limit that gave it.
///
/// When the limit falls, calls that began before say nothing more: they were measured under the
/// limit that was too high, and would lower it again for what it has been lowered for.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a permit that is neither recorded nor cancelled keeps its place"]
pub struct Permit {
    generation: u64,
    started_at: Duration,
}

/// As many calls run as the limit allows. The call was not begun: its outcome is
/// [`Refused`](crate::Outcome::Refused).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the adaptive limit of {limit} calls at once is reached")]
#[non_exhaustive]
pub struct LimitExceeded {
    /// What the limit was.
    pub limit: usize,
}

/// An adaptive limit. `now` is the time since some origin; one that is earlier than another before
/// it counts as that one.
#[derive(Debug, Clone)]
pub(super) struct AdaptiveLimiterCore {
    config: AdaptiveLimiterConfig,
    estimator: LimitEstimator,
    limit: f64,
    in_flight: usize,
    /// The most that were in flight at once since the window was opened.
    peak_in_flight: usize,
    /// How often the limit has fallen.
    generation: u64,
    window: Option<Window>,
    /// Windows since the last probe.
    windows_since_probe: u32,
    /// While it probes, the limit to come back to.
    limit_before_probe: Option<f64>,
    /// Since when a full queue further on may lower the limit again.
    next_decrease_at: Duration,
    last_now: Duration,
}

/// What became of calls, from the first one that ended in it on.
#[derive(Debug, Clone, Copy)]
struct Window {
    started_at: Duration,
    calls: u32,
    failed: u32,
    total_latency: Duration,
}

impl AdaptiveLimiterCore {
    /// A limit as it is at the beginning. The settings must have been
    /// [checked](AdaptiveLimiterConfig::check).
    #[must_use]
    pub(super) fn new(config: AdaptiveLimiterConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "settings are checked first");
        Self {
            config,
            estimator: LimitEstimator::new(config),
            limit: config.initial_limit as f64,
            in_flight: 0,
            peak_in_flight: 0,
            generation: 0,
            window: None,
            windows_since_probe: 0,
            limit_before_probe: None,
            next_decrease_at: Duration::ZERO,
            last_now: Duration::ZERO,
        }
    }

    /// Implements [`super::AdaptiveLimiter::reconfigure`].
    pub(super) fn reconfigure(&mut self, config: AdaptiveLimiterConfig) {
        debug_assert_eq!(config.validate(), Ok(()), "settings are checked first");
        self.estimator.reconfigure(config);
        self.config = config;
        self.limit = (self.limit_before_probe.take().unwrap_or(self.limit))
            .clamp(config.min_limit as f64, config.max_limit as f64);
        self.window = None;
        self.generation += 1;
    }

    /// Asks for leave to make a call.
    ///
    /// # Errors
    ///
    /// [`LimitExceeded`], where as many run as the limit allows.
    pub(super) fn try_acquire(&mut self, now: Duration) -> Result<Permit, LimitExceeded> {
        let limit = self.limit();
        if self.in_flight >= limit {
            return Err(LimitExceeded { limit });
        }
        self.in_flight += 1;
        self.peak_in_flight = self.peak_in_flight.max(self.in_flight);
        Ok(Permit {
            generation: self.generation,
            started_at: self.advance_clock(now),
        })
    }

    /// Takes a place back, and measures how long the call took that had it. What says nothing about
    /// the service is not measured.
    pub(super) fn record(&mut self, permit: Permit, classification: Classification, now: Duration) {
        let now = self.advance_clock(now);
        if permit.generation == self.generation && classification != Classification::Ignored {
            self.record_sample(now - permit.started_at, classification.is_failure(), now);
        }
        self.cancel(permit);
    }

    /// Takes a place back of a call that was dropped before its end: nobody knows how long it would
    /// have taken.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "a permit is used up, so that no place is left twice"
    )]
    pub(super) fn cancel(&mut self, permit: Permit) {
        debug_assert!(permit.generation <= self.generation && self.in_flight > 0);
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// Implements [`super::AdaptiveLimiter::observe_queue_utilization`].
    pub(super) fn observe_queue_utilization(&mut self, utilization: f64, now: Duration) {
        let now = self.advance_clock(now);
        if utilization >= QUEUE_HIGH_WATERMARK && now >= self.next_decrease_at {
            self.end_probe();
            self.set_limit(self.limit * BACKOFF_RATIO);
            self.next_decrease_at = now.saturating_add(self.config.window);
        }
    }

    /// How many calls may run at once now.
    #[must_use]
    pub(super) fn limit(&self) -> usize {
        self.limit as usize
    }

    /// How many run. More than the limit for a while after that has fallen.
    #[must_use]
    pub(super) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether the limit is another than at the beginning.
    pub(super) fn has_limit_changed(&self) -> bool {
        self.limit() != self.config.initial_limit
    }

    fn advance_clock(&mut self, now: Duration) -> Duration {
        self.last_now = self.last_now.max(now);
        self.last_now
    }

    fn record_sample(&mut self, latency: Duration, failed: bool, now: Duration) {
        let window = self.window.get_or_insert(Window {
            started_at: now,
            calls: 0,
            failed: 0,
            total_latency: Duration::ZERO,
        });
        window.calls = window.calls.saturating_add(1);
        window.failed += u32::from(failed);
        window.total_latency = window.total_latency.saturating_add(latency);
        let window = *window;
        if window.calls >= MIN_CALLS && now - window.started_at >= self.config.window {
            self.update_limit(window);
        }
    }

    fn update_limit(&mut self, window: Window) {
        let saturated = self.peak_in_flight >= self.limit();
        let is_utilized = self.peak_in_flight * 2 >= self.limit();
        let is_probe = self.limit_before_probe.is_some();
        self.end_probe();
        let calls = f64::from(window.calls);
        let next = if f64::from(window.failed) > self.config.failure_rate * calls {
            self.limit * BACKOFF_RATIO
        } else {
            let sample = WindowSample {
                latency: window.total_latency.as_secs_f64() / calls,
                saturated,
                is_probe,
            };
            self.estimator.next_limit(self.limit, sample)
        };
        // Under half of the limit it is the callers that hold back, and not the limit: that they
        // are served well says nothing about more of them. Nor does a probe.
        let next = if is_utilized && !is_probe {
            next
        } else {
            next.min(self.limit)
        };
        self.set_limit(next);
        self.maybe_start_probe();
    }

    /// Lowers the limit for a window, now and then.
    fn maybe_start_probe(&mut self) {
        self.windows_since_probe += 1;
        if self.windows_since_probe >= PROBE_INTERVAL_WINDOWS && self.estimator.needs_probing() {
            self.windows_since_probe = 0;
            let limit = self.limit;
            self.set_limit(limit / 2.0);
            self.limit_before_probe = Some(limit);
        }
    }

    fn end_probe(&mut self) {
        if let Some(limit) = self.limit_before_probe.take() {
            self.limit = limit;
        }
    }

    fn set_limit(&mut self, limit: f64) {
        let previous = self.limit;
        let (min, max) = (self.config.min_limit as f64, self.config.max_limit as f64);
        self.limit = limit.clamp(min, max);
        if self.limit < previous {
            self.generation += 1;
        }
        self.window = None;
        self.peak_in_flight = self.in_flight;
    }
}
