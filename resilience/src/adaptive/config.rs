//! [`AdaptiveLimiterConfig`] and its validation.

use std::time::Duration;

use crate::config_error::ConfigError;

/// The configuration of an adaptive concurrency limiter: an algorithm and the bounds of the limit.
///
/// See `docs/resilience/limits.md#adaptive-concurrency-limit` in the repository for how to choose
/// an algorithm.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::AdaptiveLimiterConfig;
///
/// AdaptiveLimiterConfig::gradient2().limit_range(5..=500).initial_limit(50).validate()?;
/// AdaptiveLimiterConfig::aimd().latency_threshold(Duration::from_millis(200)).validate()?;
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AdaptiveLimiterConfig {
    pub(super) algorithm: Algorithm,
    pub(super) min_limit: usize,
    pub(super) max_limit: usize,
    pub(super) initial_limit: usize,
    pub(super) window: Duration,
    pub(super) failure_rate: f64,
    /// The mean latency above which AIMD lowers the limit. `None` unless set, so that `validate`
    /// can detect a threshold that would be ignored.
    pub(super) latency_threshold: Option<Duration>,
}

/// The algorithm that adjusts the concurrency limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    Aimd,
    Vegas,
    Gradient2,
}

impl AdaptiveLimiterConfig {
    /// Creates a configuration for AIMD (additive increase, multiplicative decrease).
    ///
    /// The limit grows by 1 after each healthy window in which at least half of it was in use, and
    /// shrinks by 10% after each unhealthy one. A window is unhealthy if it exceeds the
    /// [`latency_threshold`](Self::latency_threshold) or the [`failure_rate`](Self::failure_rate).
    ///
    /// Based on Chiu and Jain, "Analysis of the Increase and Decrease Algorithms for Congestion
    /// Avoidance in Computer Networks" (1989), with the backoff ratio of Netflix's
    /// concurrency-limits.
    #[must_use]
    pub const fn aimd() -> Self {
        Self::new(Algorithm::Aimd)
    }

    /// Creates a configuration for the Vegas algorithm.
    ///
    /// Vegas estimates the service's queue length by comparing the current latency with the minimum
    /// latency, and keeps it between about `3 × log10(limit)` and `6 × log10(limit)`, or between 3
    /// and 6 for a limit below 10.
    ///
    /// The limit grows only while at least half of it is in use. While it is reached, it is
    /// halved after every 50 sampling windows to measure the no-load latency.
    ///
    /// Based on Brakmo and Peterson, "TCP Vegas: End to End Congestion Avoidance on a Global
    /// Internet" (1995), with the thresholds of Netflix's concurrency-limits.
    #[must_use]
    pub const fn vegas() -> Self {
        Self::new(Algorithm::Vegas)
    }

    /// Creates a configuration for the Gradient2 algorithm.
    ///
    /// Gradient2 compares the current latency with the long-term average. The limit moves toward a
    /// target: the current limit, scaled down by at most half if latency exceeds 1.5 times that
    /// average, plus a queue of 4 calls.
    ///
    /// The limit grows only while at least half of it is in use. While it is reached, it is
    /// halved after every 50 sampling windows to measure the no-load latency.
    ///
    /// Based on Netflix's concurrency-limits, "Performance Under Load" (2018).
    #[must_use]
    pub const fn gradient2() -> Self {
        Self::new(Algorithm::Gradient2)
    }

    const fn new(algorithm: Algorithm) -> Self {
        Self {
            algorithm,
            min_limit: 4,
            max_limit: 200,
            initial_limit: 20,
            window: Duration::from_millis(100),
            failure_rate: 0.1,
            latency_threshold: None,
        }
    }

    /// Sets the minimum and maximum concurrency limit. Default: `4..=200`.
    ///
    /// Fewer than 4 calls give too few samples, and few services handle more than 200 concurrently.
    #[must_use]
    pub const fn limit_range(mut self, bounds: std::ops::RangeInclusive<usize>) -> Self {
        self.min_limit = *bounds.start();
        self.max_limit = *bounds.end();
        self
    }

    /// Sets the initial concurrency limit. Default: 20, as in Netflix's concurrency-limits.
    #[must_use]
    pub const fn initial_limit(mut self, limit: usize) -> Self {
        self.initial_limit = limit;
        self
    }

    /// Sets how long calls are sampled before the concurrency limit is updated. A window is
    /// extended until it has at least 10 calls. Default: 100 ms.
    ///
    /// A window that is too short has too few samples, and one that is too long reacts late when
    /// the service slows down.
    #[must_use]
    pub const fn window(mut self, window: Duration) -> Self {
        self.window = window;
        self
    }

    /// Sets the fraction of failed calls in a window above which the concurrency limit decreases,
    /// with any algorithm. Default: 0.1.
    ///
    /// With a lower `rate`, normal background errors can keep the limit at its minimum.
    #[must_use]
    pub const fn failure_rate(mut self, rate: f64) -> Self {
        self.failure_rate = rate;
        self
    }

    /// Sets the mean latency of a window above which the concurrency limit decreases. Valid only
    /// for AIMD.
    ///
    /// Default: none, so that slow calls decrease the limit only if they fail, as with an attempt
    /// timeout.
    #[must_use]
    pub const fn latency_threshold(mut self, threshold: Duration) -> Self {
        self.latency_threshold = Some(threshold);
        self
    }
}

impl AdaptiveLimiterConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the limit range is empty, starts at 0 or excludes the initial
    /// limit, `window` is zero, `failure_rate` is not in `(0, 1]`, or `latency_threshold` is zero
    /// or set without AIMD.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let &Self {
            min_limit: min,
            max_limit: max,
            initial_limit: initial,
            ..
        } = self;

        if min == 0 {
            return Err(ConfigError::new(
                "adaptive_concurrency.min_limit",
                "the start of the limit range must be at least 1",
            ));
        }

        if min > max {
            return Err(ConfigError::new(
                "adaptive_concurrency.max_limit",
                &format!("the limit range {min}..={max} is empty"),
            ));
        }

        if !(min..=max).contains(&initial) {
            return Err(ConfigError::new(
                "adaptive_concurrency.initial_limit",
                &format!("must be between {min} and {max}, but is {initial}"),
            ));
        }

        if self.window.is_zero() {
            return Err(ConfigError::new(
                "adaptive_concurrency.window",
                "must be greater than zero",
            ));
        }

        let rate = self.failure_rate;
        if !(rate > 0.0 && rate <= 1.0) {
            return Err(ConfigError::new(
                "adaptive_concurrency.failure_rate",
                &format!("must be greater than 0 and at most 1, but is {rate}"),
            ));
        }

        match (self.latency_threshold, self.algorithm) {
            (Some(threshold), Algorithm::Aimd) if threshold.is_zero() => Err(ConfigError::new(
                "adaptive_concurrency.latency_threshold",
                "must be greater than zero",
            )),
            (Some(_), Algorithm::Vegas | Algorithm::Gradient2) => Err(ConfigError::new(
                "adaptive_concurrency.latency_threshold",
                "applies only to AIMD; remove it or use `aimd`",
            )),
            _ => Ok(()),
        }
    }
}
