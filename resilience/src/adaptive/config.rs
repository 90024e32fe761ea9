//! [`AdaptiveLimiterConfig`]: how a limit of calls at once finds itself, and between which bounds.

use std::time::Duration;

use thiserror::Error;

/// The settings of an adaptive limit: an algorithm, and the bounds of the limit. Plain data.
///
/// See the [module](super) for which algorithm to take.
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
/// # Ok::<(), greenroom_resilience::adaptive::AdaptiveLimiterConfigError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AdaptiveLimiterConfig {
    pub(super) algorithm: Algorithm,
    pub(super) min_limit: usize,
    pub(super) max_limit: usize,
    pub(super) initial_limit: usize,
    pub(super) window: Duration,
    pub(super) failure_rate: f64,
    /// `None` until set, so that `check` can tell one that nothing uses.
    pub(super) latency_threshold: Option<Duration>,
}

/// How the limit finds itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    Aimd,
    Vegas,
    Gradient2,
}

impl AdaptiveLimiterConfig {
    /// Additive increase, multiplicative decrease: one more with each window that went well, a
    /// tenth less with each that did not. What is not well is said by [`slow`](Self::slow) and by
    /// failures.
    ///
    /// After Chiu and Jain, "Analysis of the Increase and Decrease Algorithms for Congestion
    /// Avoidance in Computer Networks" (1989). The factor is that of Netflix's concurrency-limits.
    #[must_use]
    pub const fn aimd() -> Self {
        Self::new(Algorithm::Aimd)
    }

    /// Estimates how many calls wait in a queue of the service, from how much longer they take than
    /// the quickest do, and holds that at some `3 × log10(limit)` to `6 × log10(limit)`.
    ///
    /// After Brakmo and Peterson, "TCP Vegas: End to End Congestion Avoidance on a Global Internet"
    /// (1995), with the bounds of Netflix's concurrency-limits.
    #[must_use]
    pub const fn vegas() -> Self {
        Self::new(Algorithm::Vegas)
    }

    /// Follows the gradient between how long calls take on the long run and now: the limit falls
    /// when they take over 1.5 times as long, and otherwise grows, by four calls that may wait.
    ///
    /// After Netflix's concurrency-limits, "Performance Under Load" (2018).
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

    /// Sets the least and the most that the limit can be: 4 to 200 unless set. With fewer than four
    /// calls there is too little to measure; 200 are more than most services serve at once.
    #[must_use]
    pub const fn limit_range(mut self, bounds: std::ops::RangeInclusive<usize>) -> Self {
        (self.min_limit, self.max_limit) = (*bounds.start(), *bounds.end());
        self
    }

    /// Sets the limit at the beginning: 20 unless set, as in Netflix's.
    #[must_use]
    pub const fn initial_limit(mut self, limit: usize) -> Self {
        self.initial_limit = limit;
        self
    }

    /// Sets for how long calls are measured before the limit changes, but for at least ten calls:
    /// 100 ms unless set. A window in which hardly one call ends says nothing, and a long one sees
    /// late that the service has become slow.
    #[must_use]
    pub const fn window(mut self, window: Duration) -> Self {
        self.window = window;
        self
    }

    /// Sets which share of the calls in a window has to fail for the limit to fall, whatever the
    /// algorithm says: 0.1 unless set. Lower, and the errors that there always are keep the limit
    /// at its least.
    #[must_use]
    pub const fn failure_rate(mut self, rate: f64) -> Self {
        self.failure_rate = rate;
        self
    }

    /// For AIMD alone: lets the limit fall when the calls of a window take longer than this on
    /// average. Without it only failures do so, those of an attempt's time-out among them.
    #[must_use]
    pub const fn latency_threshold(mut self, threshold: Duration) -> Self {
        self.latency_threshold = Some(threshold);
        self
    }
}

/// Why [`AdaptiveLimiterConfig::check`] refused settings.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum AdaptiveLimiterConfigError {
    /// No call could ever be made. Use at least 1.
    #[error("an adaptive limit of at least 0 calls could end at none")]
    ZeroMin,
    /// The bounds leave no limit between them. Swap them.
    #[error("an adaptive limit of at least {min} and at most {max} calls does not exist")]
    EmptyRange {
        /// The least as given.
        min: usize,
        /// The most as given.
        max: usize,
    },
    /// The limit at the beginning is out of its bounds. Move it, or them.
    #[error("the initial limit {initial} is not between {min} and {max}")]
    InitialOutOfBounds {
        /// The initial limit as given.
        initial: usize,
        /// The least as given.
        min: usize,
        /// The most as given.
        max: usize,
    },
    /// The limit would change with every tenth call. Use some times what a call takes.
    #[error("the window of an adaptive limit is empty")]
    EmptyWindow,
    /// It is no share of calls. Use one over 0 and at most 1.
    #[error("failure rate {rate} is not over 0 and at most 1")]
    InvalidFailureRate {
        /// The rate as given.
        rate: f64,
    },
    /// Every call is longer than nothing. Use a time that a healthy call keeps.
    #[error("calls longer than zero are all slow")]
    ZeroLatencyThreshold,
    /// Vegas and Gradient2 find out by themselves what is slow. Leave it out, or take AIMD.
    #[error("what is slow has no effect but with AIMD")]
    UnusedLatencyThreshold,
}

impl AdaptiveLimiterConfig {
    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`AdaptiveLimiterConfigError`].
    pub fn validate(&self) -> Result<(), AdaptiveLimiterConfigError> {
        let &Self {
            min_limit: min,
            max_limit: max,
            initial_limit: initial,
            ..
        } = self;
        if min == 0 {
            return Err(AdaptiveLimiterConfigError::ZeroMin);
        }
        if min > max {
            return Err(AdaptiveLimiterConfigError::EmptyRange { min, max });
        }
        if !(min..=max).contains(&initial) {
            return Err(AdaptiveLimiterConfigError::InitialOutOfBounds { initial, min, max });
        }
        if self.window.is_zero() {
            return Err(AdaptiveLimiterConfigError::EmptyWindow);
        }
        let rate = self.failure_rate;
        if !(rate > 0.0 && rate <= 1.0) {
            return Err(AdaptiveLimiterConfigError::InvalidFailureRate { rate });
        }
        match (self.latency_threshold, self.algorithm) {
            (Some(threshold), Algorithm::Aimd) if threshold.is_zero() => {
                Err(AdaptiveLimiterConfigError::ZeroLatencyThreshold)
            }
            (Some(_), Algorithm::Vegas | Algorithm::Gradient2) => {
                Err(AdaptiveLimiterConfigError::UnusedLatencyThreshold)
            }
            _ => Ok(()),
        }
    }
}
