//! [`Breaker`]: when a circuit breaker opens, for how long, and how it tries again.

use std::time::Duration;

use super::window::Window;
use crate::backoff::{Backoff, Jitter};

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
