//! [`Rejected`] and [`CallError`]: the errors of a call through a pipeline.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use crate::adaptive::LimitExceeded;
use crate::breaker::BreakerState;
use crate::bulkhead;
use crate::outcome::Outcome;
use crate::shed::ShedReason;
use crate::throttle::Throttled;

/// The error for a call that a policy rejected or timed out, as opposed to an error from the
/// service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejected {
    /// The name of the pipeline.
    pub pipeline: Arc<str>,
    /// The policy that rejected the call, and the cause.
    pub reason: RejectReason,
    /// The delay after which the policy may admit the call, if known.
    pub retry_after: Option<Duration>,
    /// The number of attempts started, including any whose request could not be sent.
    pub attempts: u32,
    /// The time remaining until the caller's [deadline](crate::Deadline), if there is one.
    pub remaining: Option<Duration>,
    pub(super) outcome: Outcome,
}

/// The reason that a policy rejected a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
// With a one-byte tag the payload is copied from unaligned addresses, which made rejections 25%
// slower.
#[repr(u64)]
pub enum RejectReason {
    /// The circuit breaker was open, or half-open with no trial permit available.
    Breaker(BreakerState),
    /// The bulkhead did not grant a permit.
    Bulkhead(bulkhead::AcquireError),
    /// The rate limit was exceeded, and no permit would have become available in time.
    RateLimit,
    /// The call's cost exceeds the capacity of the rate limit, so a retry cannot succeed.
    InsufficientCapacity {
        /// The cost of the call, in permits.
        cost: u32,
        /// The capacity: `burst` for a token bucket, `permits` for a sliding window.
        limit: u32,
    },
    /// The load shedder rejected the call because of overload.
    LoadShed(ShedReason),
    /// The throttle rejected the call because the service has recently refused too many calls.
    Throttle(Throttled),
    /// The adaptive concurrency limit was reached.
    Adaptive(LimitExceeded),
    /// The timeout of the whole call expired.
    Timeout(Duration),
    /// The attempt timeout expired.
    AttemptTimeout(Duration),
    /// Fault injection failed the attempt with the given outcome.
    #[cfg(feature = "chaos")]
    Chaos(Outcome),
    /// The caller's deadline expired before the attempt could start.
    DeadlineExceeded,
}

impl RejectReason {
    /// Returns the name of the policy that rejected the call, such as `"circuit_breaker"`.
    #[must_use]
    pub const fn policy(self) -> &'static str {
        match self {
            Self::Breaker(_) => "circuit_breaker",
            Self::Bulkhead(_) => "bulkhead",
            Self::RateLimit | Self::InsufficientCapacity { .. } => "rate_limit",
            Self::LoadShed(_) => "load_shed",
            Self::Throttle(_) => "throttle",
            Self::Adaptive(_) => "adaptive_concurrency",
            Self::Timeout(_) => "timeout",
            Self::AttemptTimeout(_) => "attempt_timeout",
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => "chaos",
            Self::DeadlineExceeded => "deadline",
        }
    }
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Breaker(state) => write!(f, "circuit breaker is {state}"),
            Self::Bulkhead(rejected) => write!(f, "{rejected}"),
            Self::RateLimit => f.write_str("rate limit exceeded"),
            Self::InsufficientCapacity { cost, limit } => {
                write!(
                    f,
                    "call costs {cost} permits, but the rate limit capacity is {limit}"
                )
            }
            Self::LoadShed(reason) => write!(f, "{reason}"),
            Self::Throttle(throttled) => write!(f, "{throttled}"),
            Self::Adaptive(exceeded) => write!(f, "{exceeded}"),
            Self::Timeout(timeout) => write!(f, "call timed out after {timeout:?}"),
            Self::AttemptTimeout(timeout) => write!(f, "attempt timed out after {timeout:?}"),
            #[cfg(feature = "chaos")]
            Self::Chaos(outcome) => write!(f, "injected fault with outcome {outcome}"),
            Self::DeadlineExceeded => {
                f.write_str("caller's deadline expired before the attempt started")
            }
        }
    }
}

impl Rejected {
    /// Returns whether the service may have executed the call: [`Outcome::Unknown`] if an attempt
    /// timed out or an earlier attempt had an unknown outcome, and [`Outcome::Refused`] otherwise.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        self.outcome
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            pipeline, reason, ..
        } = self;
        write!(f, "call through pipeline {pipeline:?} failed: {reason}")?;
        if self.attempts > 0 {
            write!(f, " (attempts: {})", self.attempts)?;
        }
        match self.retry_after {
            Some(delay) => write!(f, "; retry after {delay:?}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Rejected {}

/// The error of a call through a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CallError<E> {
    /// The last attempt failed. Holds that attempt's error and the outcome of the call.
    #[error("{0}")]
    Inner(E, Outcome),
    /// A policy rejected the call, or a timeout expired.
    #[error(transparent)]
    Rejected(#[from] Rejected),
}

impl<E> CallError<E> {
    /// Returns whether the service executed the call, refused it, or may have executed it.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Inner(_, outcome) => *outcome,
            Self::Rejected(rejected) => rejected.outcome(),
        }
    }

    /// Converts this error to the inner error type, using `From<Rejected>` for a rejection.
    pub fn flatten(self) -> E
    where
        E: From<Rejected>,
    {
        match self {
            Self::Inner(error, _) => error,
            Self::Rejected(rejected) => rejected.into(),
        }
    }
}
