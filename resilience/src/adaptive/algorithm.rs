//! [`LimitEstimator`]: what the limit should be, by a window of calls. No state but what is measured.

use super::config::{AdaptiveLimiterConfig, Algorithm};

/// By what the limit is multiplied when calls fail, or are slow to AIMD.
pub(super) const BACKOFF_RATIO: f64 = 0.9;

/// Gradient2: how much longer than on the long run calls may take.
const RTT_TOLERANCE: f64 = 1.5;
/// Gradient2: how many calls may wait in the queue of the service.
const QUEUE_SIZE: f64 = 4.0;
/// Gradient2: how far the limit goes at once to where it should be.
const SMOOTHING: f64 = 0.2;
/// Gradient2: the weight of a window in the average on the long run, that of some 100 windows.
const LONG_RTT_WEIGHT: f64 = 0.02;

/// What was measured in a window of calls.
#[derive(Debug, Clone, Copy)]
pub(super) struct WindowSample {
    /// How long calls took on average, in seconds.
    pub(super) latency: f64,
    /// Whether the limit held calls back.
    pub(super) saturated: bool,
    /// Whether the limit was lowered to see how long calls take without a queue.
    pub(super) is_probe: bool,
}

/// One of the algorithms at work.
#[derive(Debug, Clone)]
pub(super) struct LimitEstimator {
    config: AdaptiveLimiterConfig,
    /// How long calls take that wait in no queue, in seconds, as far as known.
    base_latency: Option<f64>,
}

impl LimitEstimator {
    pub(super) fn new(config: AdaptiveLimiterConfig) -> Self {
        Self {
            config,
            base_latency: None,
        }
    }

    /// Goes by other settings from now on.
    pub(super) fn reconfigure(&mut self, config: AdaptiveLimiterConfig) {
        if config.algorithm != self.config.algorithm {
            self.base_latency = None;
        }
        self.config = config;
    }

    /// Whether it has to see at times how long calls take without a queue.
    pub(super) fn needs_probing(&self) -> bool {
        self.config.algorithm != Algorithm::Aimd
    }

    /// What the limit should be, not yet within its bounds.
    pub(super) fn next_limit(&mut self, limit: f64, sample: WindowSample) -> f64 {
        match self.config.algorithm {
            Algorithm::Aimd => self.aimd(limit, sample.latency),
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
        let latency = sample.latency;
        let base_latency = match self.base_latency {
            Some(base_latency) if !sample.is_probe => base_latency.min(latency),
            _ => latency,
        };
        self.base_latency = Some(base_latency);
        let queued = limit * (1.0 - latency_ratio(base_latency, latency));
        let step = limit.log10().max(1.0);
        let (alpha, beta) = (3.0 * step, 6.0 * step);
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
        let latency = sample.latency;
        let base_latency = match self.base_latency {
            None => latency,
            Some(_) if sample.is_probe => latency,
            // Learned from calls that queue, it would take the queue for how things are, and let
            // the limit grow without an end.
            Some(base_latency) if sample.saturated && latency > base_latency => base_latency,
            Some(base_latency) => base_latency + LONG_RTT_WEIGHT * (latency - base_latency),
        };
        self.base_latency = Some(base_latency);
        let gradient = (RTT_TOLERANCE * latency_ratio(base_latency, latency)).clamp(0.5, 1.0);
        let target = limit * gradient + QUEUE_SIZE;
        limit + SMOOTHING * (target - limit)
    }
}

/// Calls that take no time at all are as quick as they can be.
fn latency_ratio(base_latency: f64, latency: f64) -> f64 {
    if latency > 0.0 {
        base_latency / latency
    } else {
        1.0
    }
}
