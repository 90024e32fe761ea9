//! [`CircuitBreakerConfig`]: the thresholds, open duration and half-open behavior of a breaker.

use std::time::Duration;

use super::window::{MAX_WINDOW_CALLS, Window};
use crate::backoff::{Backoff, Jitter};
use crate::config_error::ConfigError;

/// The default window, about as long as a user would wait for a broken service.
const DEFAULT_WINDOW: Window = Window::Time(Duration::from_secs(10));

/// The minimum time that a half-open breaker waits for its trial calls by default.
const DEFAULT_HALF_OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration of a circuit breaker. It is stateless and can be used for any number of
/// breakers.
///
/// The builder methods never fail. Call [`validate`](Self::validate) on a configuration built from
/// user input.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::breaker::{CircuitBreakerConfig, Window};
///
/// let config = CircuitBreakerConfig::failure_rate(0.5)
///     .slow_calls(Duration::from_secs(1), 0.8)
///     .window(Window::time(Duration::from_secs(30)))
///     .min_calls(50)
///     .open_duration(Duration::from_secs(10));
/// assert_eq!(config.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, PartialEq)]
#[doc(alias = "CircuitBreakerStrategyOptions")]
pub struct CircuitBreakerConfig {
    pub(super) failure_rate: Option<f64>,
    pub(super) slow_calls: Option<SlowCallConfig>,
    pub(super) consecutive_failures: Option<u32>,
    /// The window, or `None` for the default, which falls back on the last `min_calls` calls.
    pub(super) window: Option<Window>,
    pub(super) min_calls: u32,
    pub(super) open_backoff: Backoff,
    pub(super) max_retry_after: Duration,
    pub(super) half_open: HalfOpen,
    half_open_timeout: Option<Duration>,
    /// The maximum duration of a call in the pipeline, or zero if there is no known limit.
    pub(crate) longest_call: Duration,
    pub(super) on_cancel: OnCancel,
}

/// The duration above which a call is slow, and the fraction of slow calls that opens the breaker.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct SlowCallConfig {
    pub(super) duration_threshold: Duration,
    pub(super) rate_threshold: f64,
}

/// The strategy that a half-open breaker uses to test whether the service has recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HalfOpen {
    /// Permits the given number of trial calls. The breaker closes when all have completed, or
    /// reopens as soon as a threshold is reached, with rates computed over the given number and
    /// regardless of `min_calls`. Permits are reserved before each call starts, so concurrent
    /// callers cannot exceed the number. An ignored call frees its permit for another trial call.
    Calls(u32),
    /// Permits a random, growing fraction of calls: 0.1%, 1%, 5%, 10%, 25% and 50%, and then closes
    /// the breaker. Each step lasts for the given duration and until a call has completed, so its
    /// first call is always permitted. The breaker reopens as soon as a threshold is reached, with
    /// rates computed over the current step and regardless of `min_calls`. Use this for services
    /// that would fail again if their full load returned at once.
    Ramp(Duration),
}

/// The way a breaker records a call that is dropped before it completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(feature = "config", derive(serde::Deserialize))]
#[cfg_attr(feature = "config", serde(rename_all = "snake_case"))]
#[cfg_attr(all(test, feature = "config"), derive(schemars::JsonSchema))]
#[non_exhaustive]
pub enum OnCancel {
    /// Ignores a canceled call, because a cancellation does not indicate the health of the service.
    #[default]
    Ignore,
    /// Records a canceled call as a success.
    Success,
    /// Records a canceled call as a failure. Use this if callers cancel because the service is slow
    /// and there is no timeout inside the breaker to record the failure.
    Failure,
}

impl CircuitBreakerConfig {
    /// Creates a configuration that opens the breaker when the fraction of failed calls in the
    /// window reaches `failure_rate`, which must be greater than 0 and at most 1.
    #[must_use]
    pub const fn failure_rate(failure_rate: f64) -> Self {
        Self {
            failure_rate: Some(failure_rate),
            ..Self::defaults()
        }
    }

    /// Creates a configuration that opens the breaker after `failures` consecutive failures. A
    /// success resets the count. The window and [`min_calls`](Self::min_calls) do not apply.
    #[must_use]
    pub const fn consecutive_failures(failures: u32) -> Self {
        Self {
            consecutive_failures: Some(failures),
            ..Self::defaults()
        }
    }

    /// Creates a breaker configuration with optional thresholds for the failure rate and for
    /// consecutive failures. If both are `None`, [`slow_calls`](Self::slow_calls) must be set.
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

    /// Also opens the breaker after `failures` consecutive failures. Default: disabled.
    #[must_use]
    pub const fn or_consecutive_failures(mut self, failures: u32) -> Self {
        self.consecutive_failures = Some(failures);
        self
    }

    const fn defaults() -> Self {
        Self {
            failure_rate: None,
            slow_calls: None,
            consecutive_failures: None,
            window: None,
            min_calls: 20,
            open_backoff: Backoff::exponential(Duration::from_secs(5)..=Duration::from_secs(60))
                .jitter(Jitter::Equal),
            max_retry_after: Duration::from_secs(300),
            half_open: HalfOpen::Calls(10),
            half_open_timeout: None,
            longest_call: Duration::ZERO,
            on_cancel: OnCancel::Ignore,
        }
    }

    /// Also opens the breaker when the fraction of slow calls in the window reaches
    /// `rate_threshold`. A call is slow if it takes longer than `duration_threshold`, whether it
    /// succeeds or fails. Default: disabled.
    #[must_use]
    pub const fn slow_calls(mut self, duration_threshold: Duration, rate_threshold: f64) -> Self {
        self.slow_calls = Some(SlowCallConfig {
            duration_threshold,
            rate_threshold,
        });
        self
    }

    /// Sets the sliding window over which the rates are computed.
    ///
    /// Default: the last 10 s, about as long as a user would wait for a broken service. If fewer
    /// than [`min_calls`](Self::min_calls) calls completed in that time, a failed or slow call is
    /// evaluated with the last `min_calls` calls instead, regardless of their age. The breaker thus
    /// also opens if traffic is low, or if a bulkhead lets only a few calls time out at once. A
    /// window that is set here has no such fallback.
    #[must_use]
    pub const fn window(mut self, window: Window) -> Self {
        self.window = Some(window);
        self
    }

    /// Sets the minimum number of calls in the window before the rate thresholds apply.
    /// Default: 20. With fewer calls, a single failure changes the rate too much.
    #[must_use]
    pub const fn min_calls(mut self, calls: u32) -> Self {
        self.min_calls = calls;
        self
    }

    /// Sets a fixed open duration without jitter, replacing the
    /// [`open_backoff`](Self::open_backoff).
    #[must_use]
    pub const fn open_duration(self, duration: Duration) -> Self {
        self.open_backoff(Backoff::constant(duration).jitter(Jitter::None))
    }

    /// Sets the backoff that determines how long the breaker stays open. The backoff advances each
    /// time the breaker reopens from half-open, and starts over when it closes.
    ///
    /// Default: 5 s, doubling up to 60 s, with [`Jitter::Equal`], so that clients do not all resume
    /// at once and a service that stays down is probed less often.
    #[must_use]
    pub const fn open_backoff(mut self, backoff: Backoff) -> Self {
        self.open_backoff = backoff;
        self
    }

    /// Sets the maximum open duration that a `Retry-After` can impose. Only the `Retry-After` of
    /// the failure that opens the breaker is used. Zero ignores `Retry-After`.
    ///
    /// Default: 5 min, so that a wrong value from the server cannot block calls for a day.
    #[must_use]
    pub const fn max_retry_after(mut self, max: Duration) -> Self {
        self.max_retry_after = max;
        self
    }

    /// Sets how the half-open breaker tests for recovery. If no failure rate threshold is set, one
    /// of 50% applies to the trial calls. Default: 10 trial calls.
    #[must_use]
    pub const fn half_open(mut self, half_open: HalfOpen) -> Self {
        self.half_open = half_open;
        self
    }

    /// Sets how long a half-open breaker waits for its trial calls after the last one has started.
    /// The first call that arrives after `timeout` reopens the breaker.
    ///
    /// Default: 60 s. In a pipeline whose timeouts let a call take longer, the default is that
    /// duration, so that slow trial calls can still close the breaker.
    ///
    /// Without this timeout, trial calls that hang would block all other calls forever. It does not
    /// apply to [`HalfOpen::Ramp`], which permits another call whenever a step passes without a
    /// completed call.
    #[must_use]
    pub const fn half_open_timeout(mut self, timeout: Duration) -> Self {
        self.half_open_timeout = Some(timeout);
        self
    }

    /// Sets how a call that is dropped before it completes is recorded. Default:
    /// [`OnCancel::Ignore`].
    #[must_use]
    pub const fn on_cancel(mut self, on_cancel: OnCancel) -> Self {
        self.on_cancel = on_cancel;
        self
    }

    /// Returns the duration above which a call is slow, if slow calls are tracked.
    pub(crate) fn slow_call_threshold(&self) -> Option<Duration> {
        self.slow_calls.map(|slow| slow.duration_threshold)
    }

    /// Returns the duration of the window and `min_calls`, if the breaker can open only when that
    /// many calls complete within that duration.
    pub(crate) const fn required_throughput(&self) -> Option<(Duration, u32)> {
        match (self.window, self.consecutive_failures) {
            (Some(Window::Time(window)), None) => Some((window, self.min_calls)),
            _ => None,
        }
    }

    pub(super) fn effective_window(&self) -> Window {
        self.window.unwrap_or(DEFAULT_WINDOW)
    }

    /// Returns the window that applies while the default window has too few calls, if any.
    pub(super) fn fallback_window(&self) -> Option<Window> {
        let is_needed = self.window.is_none() && self.has_rate_threshold();
        is_needed.then_some(Window::Calls(self.min_calls))
    }

    pub(super) fn effective_half_open_timeout(&self) -> Duration {
        self.half_open_timeout
            .unwrap_or_else(|| DEFAULT_HALF_OPEN_TIMEOUT.max(self.longest_call))
    }
}

impl CircuitBreakerConfig {
    /// Checks that this configuration is valid. Call it on a configuration built from user input.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if a rate is not in `(0, 1]`, a count or a duration other than
    /// `max_retry_after` is zero, a count-based window exceeds 1,000,000 calls or is too small for
    /// `min_calls`, or the open backoff is invalid or has [`Jitter::Full`].
    pub fn validate(&self) -> Result<(), ConfigError> {
        if let Some(rate) = self.failure_rate {
            validate_rate("circuit_breaker.failure_rate", rate)?;
        }

        if let Some(slow) = self.slow_calls {
            validate_rate(
                "circuit_breaker.slow_calls.rate_threshold",
                slow.rate_threshold,
            )?;

            if slow.duration_threshold.is_zero() {
                return Err(ConfigError::new(
                    "circuit_breaker.slow_calls.duration_threshold",
                    "must be greater than zero",
                ));
            }
        }

        if !self.has_rate_threshold() && self.consecutive_failures.is_none() {
            return Err(ConfigError::new(
                "circuit_breaker.failure_rate",
                "the breaker would never open; set `failure_rate`, `slow_calls` or \
                 `consecutive_failures`",
            ));
        }

        if self.consecutive_failures == Some(0) {
            return Err(ConfigError::new(
                "circuit_breaker.consecutive_failures",
                "must be at least 1",
            ));
        }

        self.validate_window()?;

        self.open_backoff
            .validate()
            .map_err(|error| error.within("circuit_breaker.open_duration"))?;

        // A random fraction of zero gives the shortest possible open duration.
        if self.open_backoff.delay(0, None, 0.0).is_zero() {
            return Err(ConfigError::new(
                "circuit_breaker.open_duration",
                "must be greater than zero and must not use full jitter",
            ));
        }

        match self.half_open {
            HalfOpen::Calls(0) | HalfOpen::Ramp(Duration::ZERO) => Err(ConfigError::new(
                "circuit_breaker.half_open",
                "must have at least 1 call or a nonzero ramp step",
            )),
            _ if self.effective_half_open_timeout().is_zero() => Err(ConfigError::new(
                "circuit_breaker.half_open_timeout",
                "must be greater than zero",
            )),
            _ => Ok(()),
        }
    }

    fn validate_window(&self) -> Result<(), ConfigError> {
        let min_calls = self.min_calls;
        match self.effective_window() {
            Window::Calls(0) | Window::Time(Duration::ZERO) => Err(ConfigError::new(
                "circuit_breaker.window",
                "must be greater than zero",
            )),
            Window::Calls(calls) if calls > MAX_WINDOW_CALLS => Err(ConfigError::new(
                "circuit_breaker.window",
                &format!(
                    "{calls} calls exceed the maximum of {MAX_WINDOW_CALLS}; use a \
                     time-based window"
                ),
            )),
            Window::Calls(window) if min_calls > window && self.has_rate_threshold() => {
                Err(ConfigError::new(
                    "circuit_breaker.min_calls",
                    &format!("must not exceed `window` ({window} calls), but is {min_calls}"),
                ))
            }
            _ if min_calls == 0 => Err(ConfigError::new(
                "circuit_breaker.min_calls",
                "must be at least 1",
            )),
            _ => Ok(()),
        }
    }

    /// Returns whether a failure rate or slow-call rate threshold is set.
    pub(super) fn has_rate_threshold(&self) -> bool {
        self.failure_rate.is_some() || self.slow_calls.is_some()
    }
}

fn validate_rate(key: &str, rate: f64) -> Result<(), ConfigError> {
    if rate > 0.0 && rate <= 1.0 {
        Ok(())
    } else {
        Err(ConfigError::new(
            key,
            &format!("must be greater than 0 and at most 1, but is {rate}"),
        ))
    }
}
