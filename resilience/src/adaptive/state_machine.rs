//! The state machine of the adaptive limiter, free of clocks, locks and futures.

use std::time::Duration;

use thiserror::Error;

use super::algorithm::{BACKOFF_RATIO, LimitEstimator, WindowSample};
use super::config::AdaptiveLimiterConfig;
use super::latency::Latencies;
use crate::classification::Classification;

/// Minimum number of calls per window. With fewer, one slow call dominates the mean.
const MIN_CALLS: u32 = 10;

/// Least number of windows between probes. A probe halves a limit that holds calls back, to measure
/// the no-load latency. This costs a few percent of throughput.
const PROBE_INTERVAL_WINDOWS: u32 = 50;

/// The relative error of the latency at which a probe ends. Its result stands until the next one.
const PROBE_PRECISION: f64 = 0.1;

/// Downstream queue utilization at which the concurrency limit decreases.
const QUEUE_HIGH_WATERMARK: f64 = 0.8;

/// A permit for one call through an adaptive limiter.
///
/// A call is not measured if the limit has decreased or been reconfigured since its permit was
/// issued. After a decrease, it ran under the old, excessive limit, and would lower the limit again
/// for the same congestion event.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a permit is released only by `record` or `cancel`"]
pub struct AdaptivePermit {
    generation: u64,
    started_at: Duration,
}

impl AdaptivePermit {
    /// Leaves `duration`, a part of the time since the call started, out of its latency.
    pub(crate) fn exclude_from_latency(&mut self, duration: Duration) {
        self.started_at = self.started_at.saturating_add(duration);
    }
}

/// The error returned when the adaptive concurrency limit is reached. The call was not started, so
/// its outcome is [`Refused`](crate::Outcome::Refused).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("adaptive concurrency limit of {limit} calls reached")]
#[non_exhaustive]
pub struct LimitExceeded {
    /// The concurrency limit when the call was rejected.
    pub limit: usize,
}

/// The state of an adaptive limiter. `now` is the time since an arbitrary origin. If it goes
/// backward, the latest value seen is used.
#[derive(Debug, Clone)]
pub(super) struct AdaptiveLimiterCore {
    config: AdaptiveLimiterConfig,
    estimator: LimitEstimator,
    limit: f64,
    in_flight: usize,
    /// Maximum of `in_flight` during the current window.
    peak_in_flight: usize,
    /// A counter of limit decreases and reconfigurations. Calls admitted under an earlier value are
    /// not measured.
    generation: u64,
    window: Option<Window>,
    windows_since_probe: u32,
    probe: Option<Probe>,
    /// Earliest time at which `observe_queue_utilization` may lower the concurrency limit again.
    next_decrease_at: Duration,
    last_now: Duration,
}

/// The statistics of a sampling window, which starts when its first call completes.
#[derive(Debug, Clone, Copy)]
struct Window {
    started_at: Duration,
    failed: u32,
    latencies: Latencies,
}

/// A window in which the limit is halved, to measure the no-load latency.
#[derive(Debug, Clone, Copy)]
struct Probe {
    limit_before: f64,
    /// How many more of its calls are not measured. The first ones to finish are the fastest.
    calls_to_skip: usize,
}

impl AdaptiveLimiterCore {
    /// Creates the initial state. `config` must be [valid](AdaptiveLimiterConfig::validate).
    #[must_use]
    pub(super) fn new(config: AdaptiveLimiterConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "config must be valid");

        Self {
            config,
            estimator: LimitEstimator::new(config),
            limit: config.initial_limit as f64,
            in_flight: 0,
            peak_in_flight: 0,
            generation: 0,
            window: None,
            windows_since_probe: 0,
            probe: None,
            next_decrease_at: Duration::ZERO,
            last_now: Duration::ZERO,
        }
    }

    /// Applies `config`, clamps the concurrency limit to its range and stops measuring the calls in
    /// flight.
    pub(super) fn reconfigure(&mut self, config: AdaptiveLimiterConfig) {
        debug_assert_eq!(config.validate(), Ok(()), "config must be valid");

        self.estimator.reconfigure(config);
        self.config = config;

        self.end_probe();
        let min = config.min_limit as f64;
        let max = config.max_limit as f64;
        self.limit = self.limit.clamp(min, max);

        self.window = None;
        self.generation += 1;
    }

    /// Tries to acquire a permit for one call.
    ///
    /// # Errors
    ///
    /// Returns [`LimitExceeded`] if the number of calls in flight has reached the limit.
    pub(super) fn try_acquire(&mut self, now: Duration) -> Result<AdaptivePermit, LimitExceeded> {
        let limit = self.limit();
        if self.in_flight >= limit {
            return Err(LimitExceeded { limit });
        }

        let permit = self.force_acquire(now);
        self.peak_in_flight = self.peak_in_flight.max(self.in_flight);
        Ok(permit)
    }

    /// Acquires a permit regardless of the limit.
    pub(super) fn force_acquire(&mut self, now: Duration) -> AdaptivePermit {
        self.in_flight += 1;
        AdaptivePermit {
            generation: self.generation,
            started_at: self.advance_clock(now),
        }
    }

    /// Releases `permit` and records the latency of its call and whether it failed. Nothing is
    /// recorded if `classification` is `Ignored` or `Conflict`, or if the call started before the
    /// limit was last lowered or reconfigured.
    pub(super) fn record(
        &mut self,
        permit: AdaptivePermit,
        classification: Classification,
        now: Duration,
    ) {
        let now = self.advance_clock(now);
        if permit.generation == self.generation && classification.is_counted() {
            self.record_sample(now - permit.started_at, classification.is_failure(), now);
        }

        self.cancel(permit);
    }

    /// Releases `permit` without recording a sample, because the latency of a dropped call is
    /// unknown.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the permit prevents releasing it twice"
    )]
    pub(super) fn cancel(&mut self, permit: AdaptivePermit) {
        debug_assert!(
            permit.generation <= self.generation,
            "the permit is from a later generation"
        );
        debug_assert!(self.in_flight > 0, "a call must be in flight");

        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// Lowers the concurrency limit, at most once per window, if the `utilization` of a downstream
    /// queue has reached `QUEUE_HIGH_WATERMARK`.
    pub(super) fn observe_queue_utilization(&mut self, utilization: f64, now: Duration) {
        let now = self.advance_clock(now);
        if utilization >= QUEUE_HIGH_WATERMARK && now >= self.next_decrease_at {
            self.end_probe();
            self.set_limit(self.limit * BACKOFF_RATIO);
            self.next_decrease_at = now.saturating_add(self.config.window);
        }
    }

    /// Returns the current concurrency limit.
    #[must_use]
    pub(super) fn limit(&self) -> usize {
        self.limit as usize
    }

    /// Returns the number of calls in flight, which can exceed the limit after a decrease.
    #[must_use]
    pub(super) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns whether the concurrency limit differs from its configured initial value.
    pub(super) fn has_limit_changed(&self) -> bool {
        self.limit() != self.config.initial_limit
    }

    fn advance_clock(&mut self, now: Duration) -> Duration {
        self.last_now = self.last_now.max(now);
        self.last_now
    }

    fn record_sample(&mut self, latency: Duration, failed: bool, now: Duration) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.calls_to_skip > 0) {
            probe.calls_to_skip -= 1;
            return;
        }

        let window = self.window.get_or_insert_with(|| Window {
            started_at: now,
            failed: 0,
            latencies: Latencies::default(),
        });
        window.failed = window.failed.saturating_add(failed.into());
        window.latencies.add(latency);

        let window = *window;
        if window.latencies.count() >= MIN_CALLS
            && now - window.started_at >= self.config.window
            && (self.probe.is_none() || window.latencies.relative_error() <= PROBE_PRECISION)
        {
            self.update_limit(window);
        }
    }

    fn update_limit(&mut self, window: Window) {
        let saturated = self.peak_in_flight >= self.limit();
        let is_utilized = self.peak_in_flight * 2 >= self.limit();
        let is_probe = self.probe.is_some();
        self.end_probe();

        let failure_rate = f64::from(window.failed) / f64::from(window.latencies.count());
        let next = if failure_rate > self.config.failure_rate {
            self.limit * BACKOFF_RATIO
        } else {
            let sample = WindowSample {
                latencies: window.latencies,
                saturated,
                is_probe,
            };
            self.estimator.next_limit(self.limit, sample)
        };

        // Do not raise the limit after a probe, or if less than half of it was in use: good latency
        // at low concurrency predicts nothing about higher concurrency.
        let next = if is_utilized && !is_probe {
            next
        } else {
            next.min(self.limit)
        };
        self.set_limit(next);

        // While the limit holds no call back, a probe could only begin to reject some.
        self.windows_since_probe = self.windows_since_probe.saturating_add(1);
        let is_probe_due = self.windows_since_probe >= PROBE_INTERVAL_WINDOWS;
        if is_probe_due && saturated && self.estimator.needs_probing() {
            self.start_probe();
        }
    }

    fn start_probe(&mut self) {
        self.windows_since_probe = 0;
        self.probe = Some(Probe {
            limit_before: self.limit,
            calls_to_skip: self.limit(),
        });
        self.set_limit(self.limit / 2.0);
    }

    fn end_probe(&mut self) {
        if let Some(probe) = self.probe.take() {
            self.limit = probe.limit_before;
        }
    }

    fn set_limit(&mut self, limit: f64) {
        let previous = self.limit;
        let min = self.config.min_limit as f64;
        let max = self.config.max_limit as f64;
        self.limit = limit.clamp(min, max);

        // Calls in flight were admitted under the higher limit. Measuring them would lower the
        // limit again for the same congestion.
        if self.limit < previous {
            self.generation += 1;
        }

        self.window = None;
        self.peak_in_flight = self.in_flight;
    }
}
