//! [`AdaptiveLimiterConfigError`]: what can be wrong with an adaptive limit, and the check for it.

use thiserror::Error;

use super::config::{AdaptiveLimiterConfig, Algorithm};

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
