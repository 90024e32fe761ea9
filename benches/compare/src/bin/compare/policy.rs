//! The resilience policy scenarios, which wrap a call that completes immediately.

use std::hint::black_box;

use thiserror::Error;

/// The policy that wraps the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    /// A closed circuit breaker with a count window.
    Breaker,
    /// A closed circuit breaker with a time window and, if supported, a slow-call threshold.
    BreakerWindow,
    /// An open circuit breaker, which rejects every call.
    BreakerOpen,
    /// A concurrency limit that is never reached.
    Bulkhead,
    /// A timeout that never expires.
    Timeout,
    /// A retry policy whose first attempt always succeeds.
    Retry,
    /// A rate limit that is never reached.
    RateLimit,
    /// Timeout, retry, circuit breaker, bulkhead and rate limit combined.
    Pipeline5,
}

impl Policy {
    pub(crate) const ALL: [Self; 8] = [
        Self::Breaker,
        Self::BreakerWindow,
        Self::BreakerOpen,
        Self::Bulkhead,
        Self::Timeout,
        Self::Retry,
        Self::RateLimit,
        Self::Pipeline5,
    ];

    /// Returns the policy's scenario names, indexed by [`Tasks`].
    pub(crate) const fn names(self) -> [&'static str; 3] {
        match self {
            Self::Breaker => ["breaker", "breaker_2", "breaker_8"],
            Self::BreakerWindow => ["breaker_window", "breaker_window_2", "breaker_window_8"],
            Self::BreakerOpen => ["breaker_open", "breaker_open_2", "breaker_open_8"],
            Self::Bulkhead => ["bulkhead", "bulkhead_2", "bulkhead_8"],
            Self::Timeout => ["timeout", "timeout_2", "timeout_8"],
            Self::Retry => ["retry", "retry_2", "retry_8"],
            Self::RateLimit => ["rate_limit", "rate_limit_2", "rate_limit_8"],
            Self::Pipeline5 => ["pipeline5", "pipeline5_2", "pipeline5_8"],
        }
    }

    /// Returns a one-line description for help text and table headings.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Breaker => "calls through a closed circuit breaker, count window",
            Self::BreakerWindow => {
                "calls through a closed circuit breaker, time window, slow calls"
            }
            Self::BreakerOpen => "calls rejected by an open circuit breaker",
            Self::Bulkhead => "calls through a concurrency limit that is not reached",
            Self::Timeout => "calls with a timeout",
            Self::Retry => "calls through a retry policy that succeed on the first attempt",
            Self::RateLimit => "calls through a rate limit that is not reached",
            Self::Pipeline5 => "calls through timeout, retry, breaker, bulkhead and rate limit",
        }
    }
}

/// The number of tasks that make calls through one shared policy instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tasks {
    One,
    Two,
    Eight,
}

impl Tasks {
    pub(crate) const ALL: [Self; 3] = [Self::One, Self::Two, Self::Eight];

    pub(crate) const fn count(self) -> u64 {
        match self {
            Self::One => 1,
            Self::Two => 2,
            Self::Eight => 8,
        }
    }
}

/// Returns `value` immediately. This is the call that the policies wrap.
#[inline]
pub(crate) async fn ready_call(value: u64) -> Result<u64, ServiceDown> {
    Ok(black_box(value))
}

/// The error of a failing call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the service is down")]
pub(crate) struct ServiceDown;
