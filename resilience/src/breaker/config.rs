//! [`Breaker`]: when a circuit breaker opens, for how long, and how it tries again.

use std::time::Duration;

use thiserror::Error;

use super::window::{MAX_WINDOW_CALLS, Window};
use crate::backoff::{Backoff, BackoffError, Jitter};

/// The settings of a circuit breaker: plain data, shared by any number of them.
///
/// A builder cannot fail; whoever takes settings from a user calls [`check`](Self::check).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::breaker::{CircuitBreakerConfig, Window};
///
/// let breaker = CircuitBreakerConfig::failure_rate(0.5)
///     .slow_calls(Duration::from_secs(1), 0.8)
///     .window(Window::time(Duration::from_secs(30)))
///     .min_calls(50)
///     .open_duration(Duration::from_secs(10));
/// assert_eq!(breaker.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, PartialEq)]
#[doc(alias = "CircuitBreakerStrategyOptions")]
pub struct CircuitBreakerConfig {
    pub(super) failure_rate: Option<f64>,
    pub(super) slow_calls: Option<SlowCallConfig>,
    pub(super) consecutive_failures: Option<u32>,
    pub(super) window: Window,
    pub(super) min_calls: u32,
    pub(super) open_backoff: Backoff,
    pub(super) max_retry_after: Duration,
    pub(super) half_open: HalfOpen,
    pub(super) half_open_timeout: Duration,
    pub(super) on_cancel: OnCancel,
}

/// When a call is slow, and how many may be.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct SlowCallConfig {
    pub(super) duration_threshold: Duration,
    pub(super) rate_threshold: f64,
}

/// How a breaker whose open time is over finds out whether the service works again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HalfOpen {
    /// It admits so many calls, and decides when they have ended, or as soon as the decision is
    /// certain. Places are reserved before the call: never is one more admitted.
    Calls(u32),
    /// It admits a growing share of calls, drawn at random: 0.1 %, 1 %, 5 %, 10 %, 25 % and 50 %,
    /// each for this long and for at least one call. Any step at which the rate of failures is
    /// reached opens it again. For services that would fall over under their full load at once.
    Ramp(Duration),
}

/// How a call counts that was dropped before its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnCancel {
    /// Not at all: a caller that goes away says nothing about the service.
    #[default]
    Ignore,
    /// As a success.
    Success,
    /// As a failure: where callers give up because the service is slow, and no time-out inside of
    /// the breaker would count that.
    Failure,
}

impl CircuitBreakerConfig {
    /// Opens when this share of the calls in its window failed; 0.5 is half of them.
    #[must_use]
    pub const fn failure_rate(failure_rate: f64) -> Self {
        Self {
            failure_rate: Some(failure_rate),
            ..Self::defaults()
        }
    }

    /// Opens after so many failures in a row. One success in between starts the count anew; no
    /// window and no minimum of calls is asked.
    #[must_use]
    pub const fn consecutive_failures(failures: u32) -> Self {
        Self {
            consecutive_failures: Some(failures),
            ..Self::defaults()
        }
    }

    /// Opens for what is given, and for [slow](Self::slow) calls where that is set.
    #[cfg(feature = "config")]
    pub(crate) const fn from_thresholds(
        failure_rate: Option<f64>,
        consecutive_failures: Option<u32>,
    ) -> Self {
        Self {
            failure_rate,
            consecutive_failures,
            ..Self::defaults()
        }
    }

    /// Opens also after so many failures in a row. Not unless set.
    #[must_use]
    pub const fn or_consecutive_failures(mut self, failures: u32) -> Self {
        self.consecutive_failures = Some(failures);
        self
    }

    const fn defaults() -> Self {
        let second = Duration::from_secs(1);
        Self {
            failure_rate: None,
            slow_calls: None,
            consecutive_failures: None,
            window: Window::Time(Duration::from_secs(10)),
            min_calls: 20,
            open_backoff: Backoff::exponential(Duration::from_secs(5)..=Duration::from_secs(60))
                .jitter(Jitter::Equal),
            max_retry_after: second.saturating_mul(300),
            half_open: HalfOpen::Calls(10),
            half_open_timeout: second.saturating_mul(60),
            on_cancel: OnCancel::Ignore,
        }
    }

    /// Opens also when the share `rate` of the calls in its window took longer than this, however
    /// they ended. Not unless set.
    #[must_use]
    pub const fn slow_calls(mut self, duration_threshold: Duration, rate_threshold: f64) -> Self {
        self.slow_calls = Some(SlowCallConfig {
            duration_threshold,
            rate_threshold,
        });
        self
    }

    /// Sets which calls count: those of the last 10 s unless set, as long as a human would wait for
    /// a service that is broken.
    #[must_use]
    pub const fn window(mut self, window: Window) -> Self {
        self.window = window;
        self
    }

    /// Sets how many calls must be in the window before a rate means anything: 20 unless set. With
    /// fewer, one unlucky call is a large share.
    #[must_use]
    pub const fn min_calls(mut self, calls: u32) -> Self {
        self.min_calls = calls;
        self
    }

    /// Stays open for exactly this long, each time.
    #[must_use]
    pub const fn open_duration(self, duration: Duration) -> Self {
        self.open_backoff(Backoff::constant(duration).jitter(Jitter::None))
    }

    /// Sets how long it stays open the first, second, third time in a row: from 5 s doubling to 60
    /// s, with equal [jitter](Jitter), unless set, so that the callers of a service don't all come
    /// back together and a service that stays down is asked less and less.
    #[must_use]
    pub const fn open_backoff(mut self, backoff: Backoff) -> Self {
        self.open_backoff = backoff;
        self
    }

    /// Sets how far the `Retry-After` of the failure that opens it can lengthen the open time:
    /// 5 min unless set, so that a server's mistake shuts nobody out for a day. Zero heeds none.
    #[must_use]
    pub const fn max_retry_after(mut self, max: Duration) -> Self {
        self.max_retry_after = max;
        self
    }

    /// Sets how it tries again: with 10 calls unless set.
    #[must_use]
    pub const fn half_open(mut self, half_open: HalfOpen) -> Self {
        self.half_open = half_open;
        self
    }

    /// Sets how long it waits for its trial calls, once all are admitted, before it opens again: 60
    /// s unless set. Calls that never end would otherwise keep everybody out for ever. A ramp does
    /// not need it: it lets in another call for each step that none has ended.
    #[must_use]
    pub const fn half_open_timeout(mut self, timeout: Duration) -> Self {
        self.half_open_timeout = timeout;
        self
    }

    /// Sets how a call counts that was dropped before its end: not at all unless set.
    #[must_use]
    pub const fn on_cancel(mut self, on_cancel: OnCancel) -> Self {
        self.on_cancel = on_cancel;
        self
    }

    /// From which time on a call is slow, where that counts.
    pub(crate) fn slow_call_threshold(&self) -> Option<Duration> {
        self.slow_calls.map(|slow| slow.duration_threshold)
    }
}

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
