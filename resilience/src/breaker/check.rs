//! [`CircuitBreakerConfigError`]: what can be wrong with the settings of a breaker, and the check for it.

use std::time::Duration;

use thiserror::Error;

use super::config::{CircuitBreakerConfig, HalfOpen};
use super::window::{MAX_WINDOW_CALLS, Window};
use crate::backoff::BackoffError;

/// Why [`Breaker::check`] refused settings.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum CircuitBreakerConfigError {
    /// A rate is no share of calls. Use one over 0 and at most 1.
    #[error("{name} {rate} is not over 0 and at most 1")]
    InvalidRate {
        /// Which rate.
        name: &'static str,
        /// The rate as given.
        rate: f64,
    },
    /// Nothing opens it. Give it a rate of failures or of slow calls, or a number of failures in a
    /// row.
    #[error("nothing opens the breaker: no failure rate, no slow-call rate, no failures in a row")]
    NoTripCondition,
    /// It would open without a failure. Use at least 1.
    #[error("a breaker needs at least 1 failure in a row to open")]
    ZeroConsecutiveFailures,
    /// No call is ever in the window. Give it a length.
    #[error("the window of a breaker is empty")]
    EmptyWindow,
    /// The window would take a megabyte and more. Use a window of time.
    #[error("a window of {calls} calls is over the most, {MAX_WINDOW_CALLS}")]
    WindowTooLarge {
        /// The calls as given.
        calls: u32,
    },
    /// The window never holds as many calls as are needed for a decision, so that it would never
    /// open. Enlarge the window or lower the minimum.
    #[error("at least {min_calls} calls are asked for in a window of {window}")]
    MinCallsExceedWindow {
        /// The minimum as given.
        min_calls: u32,
        /// The window as given.
        window: u32,
    },
    /// A rate of nothing is no rate. Use at least 1.
    #[error("a rate needs at least 1 call")]
    ZeroMinCalls,
    /// Every call is longer than nothing. Use a time that a healthy call keeps.
    #[error("calls longer than zero are all slow")]
    ZeroSlowCallThreshold,
    /// An open breaker would let the next call in. Use a time in which a service can recover.
    #[error("an open breaker must stay open for some time")]
    ZeroOpenDuration,
    /// The open times make no sense.
    #[error("open time: {0}")]
    OpenBackoff(#[from] BackoffError),
    /// It would never find out whether the service works. Use at least 1 call, or a step of some
    /// length.
    #[error("a half-open breaker must admit at least 1 call")]
    ZeroHalfOpenCalls,
    /// It would open again before a trial call can end.
    #[error("the limit of half-open must not be zero")]
    ZeroHalfOpenTimeout,
}

impl CircuitBreakerConfig {
    /// Says whether these settings make sense. For whoever takes them from a user.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`CircuitBreakerConfigError`].
    pub fn validate(&self) -> Result<(), CircuitBreakerConfigError> {
        if let Some(rate) = self.failure_rate {
            validate_rate("failure rate", rate)?;
        }
        if let Some(slow) = self.slow_calls {
            validate_rate("slow-call rate", slow.rate_threshold)?;
            if slow.duration_threshold.is_zero() {
                return Err(CircuitBreakerConfigError::ZeroSlowCallThreshold);
            }
        }
        if !self.has_rate_threshold() && self.consecutive_failures.is_none() {
            return Err(CircuitBreakerConfigError::NoTripCondition);
        }
        if self.consecutive_failures == Some(0) {
            return Err(CircuitBreakerConfigError::ZeroConsecutiveFailures);
        }
        self.validate_window()?;
        self.open_backoff.validate()?;
        if self.open_backoff.delay(0, None, 0.0).is_zero() {
            return Err(CircuitBreakerConfigError::ZeroOpenDuration);
        }
        match self.half_open {
            HalfOpen::Calls(0) | HalfOpen::Ramp(Duration::ZERO) => {
                Err(CircuitBreakerConfigError::ZeroHalfOpenCalls)
            }
            _ if self.half_open_timeout.is_zero() => {
                Err(CircuitBreakerConfigError::ZeroHalfOpenTimeout)
            }
            _ => Ok(()),
        }
    }

    fn validate_window(&self) -> Result<(), CircuitBreakerConfigError> {
        let min_calls = self.min_calls;
        match self.window {
            Window::Calls(0) | Window::Time(Duration::ZERO) => {
                Err(CircuitBreakerConfigError::EmptyWindow)
            }
            Window::Calls(calls) if calls > MAX_WINDOW_CALLS => {
                Err(CircuitBreakerConfigError::WindowTooLarge { calls })
            }
            Window::Calls(window) if min_calls > window && self.has_rate_threshold() => {
                Err(CircuitBreakerConfigError::MinCallsExceedWindow { min_calls, window })
            }
            _ if min_calls == 0 => Err(CircuitBreakerConfigError::ZeroMinCalls),
            _ => Ok(()),
        }
    }

    /// Whether it opens for a rate.
    pub(super) fn has_rate_threshold(&self) -> bool {
        self.failure_rate.is_some() || self.slow_calls.is_some()
    }
}

fn validate_rate(name: &'static str, rate: f64) -> Result<(), CircuitBreakerConfigError> {
    if rate > 0.0 && rate <= 1.0 {
        Ok(())
    } else {
        Err(CircuitBreakerConfigError::InvalidRate { name, rate })
    }
}
