//! [`LimitEstimator`]: the AIMD, Vegas and Gradient2 algorithms, which compute the next limit from
//! a window of samples.
//!
//! # Design
//!
//! Vegas and Gradient2 compare the current latency with a baseline. Under sustained overload there
//! is always a queue, and the published algorithms absorb its delay into the baseline, so the limit
//! grows without bound. Here the baseline rises only while the limit is not holding calls back, or
//! during a probe: one window in fifty, for which the limit is halved.
//!
//! Only the part of a rise that chance cannot explain counts as a queue.

use super::config::{AdaptiveLimiterConfig, Algorithm};
use super::latency::Latencies;

/// Factor applied to the limit when calls fail or, with AIMD, exceed the latency threshold.
pub(super) const BACKOFF_RATIO: f64 = 0.9;

/// Gradient2: tolerated ratio of the current latency to the long-term average.
const RTT_TOLERANCE: f64 = 1.5;
/// Gradient2: number of calls allowed to queue in the service.
const QUEUE_SIZE: f64 = 4.0;
/// Gradient2: fraction of the distance to the target limit that is covered per window.
const SMOOTHING: f64 = 0.2;
/// Gradient2: weight of one window in the long-term moving average, which spans about 100 windows.
const LONG_RTT_WEIGHT: f64 = 0.02;

/// The number of standard errors by which a window's latency may be too high by chance.
const CHANCE: f64 = 2.5;
/// Likewise for the lowest latency of many windows.
const RARE_CHANCE: f64 = 4.0;

/// The latency and concurrency measurements of one sampling window.
#[derive(Debug, Clone, Copy)]
pub(super) struct WindowSample {
    pub(super) latencies: Latencies,
    /// Whether the number of calls in flight reached the concurrency limit during the sampling
    /// window.
    pub(super) saturated: bool,
    /// Whether this sampling window was a probe: the concurrency limit was lowered to measure the
    /// no-load latency.
    pub(super) is_probe: bool,
}

/// The calculator of the next concurrency limit, with the latency estimate that its algorithm keeps
/// between sampling windows.
#[derive(Debug, Clone)]
pub(super) struct LimitEstimator {
    config: AdaptiveLimiterConfig,
    /// Estimated no-load latency in seconds.
    base_latency: Option<f64>,
}

impl LimitEstimator {
    pub(super) fn new(config: AdaptiveLimiterConfig) -> Self {
        Self {
            config,
            base_latency: None,
        }
    }

    /// Applies `config`. The latency estimate is reset if the algorithm changes.
    pub(super) fn reconfigure(&mut self, config: AdaptiveLimiterConfig) {
        if config.algorithm != self.config.algorithm {
            self.base_latency = None;
        }

        self.config = config;
    }

    /// Returns whether the algorithm needs the concurrency limit to be lowered periodically to
    /// measure the no-load latency. Vegas and Gradient2 do.
    pub(super) fn needs_probing(&self) -> bool {
        self.config.algorithm != Algorithm::Aimd
    }

    /// Returns the next concurrency limit, not yet clamped to the configured range.
    pub(super) fn next_limit(&mut self, limit: f64, sample: WindowSample) -> f64 {
        match self.config.algorithm {
            Algorithm::Aimd => self.aimd(limit, sample.latencies.mean()),
            Algorithm::Vegas => self.vegas(limit, sample),
            Algorithm::Gradient2 => self.gradient2(limit, sample),
        }
    }

    fn aimd(&self, limit: f64, latency: f64) -> f64 {
        match self.config.latency_threshold {
            Some(threshold) if latency > threshold.as_secs_f64() => limit * BACKOFF_RATIO,
            _ => limit + 1.0,
        }
    }

    fn vegas(&mut self, limit: f64, sample: WindowSample) -> f64 {
        let latency = sample.latencies.typical(-CHANCE);
        let base_latency = match self.base_latency {
            _ if sample.is_probe => sample.latencies.typical(0.0),
            base_latency => {
                let at_most = sample.latencies.typical(RARE_CHANCE);
                base_latency.map_or(at_most, |base_latency| base_latency.min(at_most))
            }
        };
        self.base_latency = Some(base_latency);

        let queued = limit * (1.0 - base_latency / latency);
        let step = limit.log10().max(1.0);
        let alpha = 3.0 * step;
        let beta = 6.0 * step;

        if queued <= step {
            limit + beta
        } else if queued < alpha {
            limit + step
        } else if queued > beta {
            limit - step
        } else {
            limit
        }
    }

    fn gradient2(&mut self, limit: f64, sample: WindowSample) -> f64 {
        let latency = sample.latencies.typical(-CHANCE);
        let measured = sample.latencies.typical(0.0);
        let base_latency = match self.base_latency {
            // The first calls to finish are the fastest.
            None => sample.latencies.typical(RARE_CHANCE),
            Some(_) if sample.is_probe => measured,
            // Averaging in the latency of queued calls would inflate the baseline, and the limit
            // would grow without bound.
            Some(base_latency) if sample.saturated && latency > base_latency => base_latency,
            Some(base_latency) => base_latency * (measured / base_latency).powf(LONG_RTT_WEIGHT),
        };
        self.base_latency = Some(base_latency);

        let gradient = (RTT_TOLERANCE * base_latency / latency).clamp(0.5, 1.0);
        let target = limit * gradient + QUEUE_SIZE;
        limit + SMOOTHING * (target - limit)
    }
}
