//! [`PipelineError`]: which policies can't work together, and the check for it.

use std::time::Duration;

use thiserror::Error;

use super::builder::{Idempotency, PolicySpec};
use crate::adaptive::AdaptiveLimiterConfigError;
use crate::breaker::CircuitBreakerConfigError;
use crate::bulkhead::BulkheadConfigError;
use crate::hedge::{HedgeConfig, HedgeConfigError};
use crate::rate_limit::RateLimiterConfigError;
use crate::retry::RetryConfigError;
use crate::shed::LoadShedderConfigError;
use crate::throttle::ThrottleConfigError;

/// Why a pipeline was not built.
#[derive(Debug, Clone, PartialEq, Error)]
#[non_exhaustive]
pub enum PipelineError {
    /// Two policies of one kind: their effects multiply. Leave one out.
    #[error("there is more than one {policy}")]
    DuplicatePolicy {
        /// Which kind.
        policy: &'static str,
    },
    /// No call ends in no time. Leave the time-out out, or give it a length.
    #[error("the {policy} is zero")]
    ZeroTimeout {
        /// Which time-out.
        policy: &'static str,
    },
    /// An attempt may take as long as the whole call: the time-out of the call would always come
    /// first. Shorten it, or leave it out.
    #[error("attempt_timeout {attempt_timeout:?} is not shorter than timeout {timeout:?}")]
    AttemptTimeoutTooLong {
        /// The time-out of an attempt.
        attempt_timeout: Duration,
        /// The time-out of the whole call.
        timeout: Duration,
    },
    /// The time-out of the whole call does not surround the other policies, so that it is not one
    /// of the whole call. Name it first.
    #[error("timeout comes after {outer}: the time-out of the whole call comes first")]
    TimeoutNotOutermost {
        /// The policy outside of it.
        outer: &'static str,
    },
    /// The time-out of an attempt surrounds another policy. Name it last.
    #[error("attempt_timeout comes before {inner}: the time-out of an attempt comes last")]
    AttemptTimeoutNotInnermost {
        /// The policy inside of it.
        inner: &'static str,
    },
    /// A policy that has to see each attempt surrounds the retries, so that it takes all attempts
    /// and the pauses between them for one call. A circuit breaker would also let repeats go on to
    /// a service that is down. Name it after the retry.
    #[error("{policy} comes before retry: it would not see the attempts")]
    PolicyOutsideRetry {
        /// Which policy.
        policy: &'static str,
    },
    /// Calls are to be shed by how long they waited, but nothing outside of this policy lets them
    /// wait, the oldest first. Name it after a bulkhead with such a queue or a rate limit with a
    /// wait, or shed by something else.
    #[error("load_shed by queue time comes after nothing in which calls wait, oldest first")]
    ShedWithoutQueue,
    /// Nobody knows whether an attempt that timed out had its effect, and nobody has said whether
    /// it may have it twice. Say [`idempotent`](super::PipelineBuilder::idempotent), or
    /// [`non_idempotent`](super::PipelineBuilder::non_idempotent).
    #[error("retry around attempt_timeout {0:?}: say idempotent() or non_idempotent()")]
    IdempotencyUnspecified(Duration),
    /// There is room for the pipeline of no key, or of more than `u32::MAX` less one. Give it room
    /// for as many keys as are in use at a time.
    #[error("there is room for {capacity} keys")]
    InvalidCapacity {
        /// The capacity as given.
        capacity: usize,
    },
    /// The hedge surrounds another policy, which would not know to which of its attempts it
    /// belongs. Name it last.
    #[error("hedge comes before {inner}: the hedge comes last")]
    HedgeNotInnermost {
        /// The policy inside of it.
        inner: &'static str,
    },
    /// A hedge makes a call twice, and nobody has said whether it may have its effect twice. Say
    /// [`idempotent`](super::PipelineBuilder::idempotent); or
    /// [`non_idempotent`](super::PipelineBuilder::non_idempotent), and mark the single calls that are.
    #[error("hedge: say idempotent(), or non_idempotent() and mark single calls")]
    HedgeRequiresIdempotent,
    /// Hedges and repeats share one budget, and it is that of the retry. Set it there alone.
    #[error("hedge has a budget of its own beside retry: they share that of the retry")]
    HedgeBudgetWithRetry,
    /// The hedge can't work.
    #[error("hedge: {0}")]
    Hedge(#[from] HedgeConfigError),
    /// Chaos surrounds another policy, which would not see what it does. Name it last, or last but
    /// for a hedge.
    #[cfg(feature = "chaos")]
    #[error("chaos comes before {inner}: chaos comes last, but for a hedge")]
    ChaosNotInnermost {
        /// The policy inside of it.
        inner: &'static str,
    },
    /// The chaos can't work.
    #[cfg(feature = "chaos")]
    #[error("chaos: {0}")]
    Chaos(#[from] crate::chaos::ChaosConfigError),
    /// The retry can't work.
    #[error("retry: {0}")]
    Retry(#[from] RetryConfigError),
    /// The bulkhead can't work.
    #[error("bulkhead: {0}")]
    Bulkhead(#[from] BulkheadConfigError),
    /// The rate limit can't work.
    #[error("rate_limit: {0}")]
    RateLimit(#[from] RateLimiterConfigError),
    /// The load shedding can't work.
    #[error("load_shed: {0}")]
    LoadShed(#[from] LoadShedderConfigError),
    /// The throttle can't work.
    #[error("throttle: {0}")]
    Throttle(#[from] ThrottleConfigError),
    /// The adaptive limit can't work.
    #[error("adaptive_concurrency: {0}")]
    Adaptive(#[from] AdaptiveLimiterConfigError),
    /// The circuit breaker can't work.
    #[error("circuit_breaker: {0}")]
    Breaker(#[from] CircuitBreakerConfigError),
}

/// All about policies that can't work together; each one by itself is checked where it is made.
pub(super) fn validate_composition(
    specs: &[PolicySpec],
    idempotency: Idempotency,
) -> Vec<PipelineError> {
    let mut errors = Vec::new();
    for index in 0..specs.len() {
        errors.extend(validate_position(specs, index, idempotency));
    }
    let attempt_timeout = specs.iter().find_map(|spec| match spec {
        PolicySpec::AttemptTimeout(limit) => Some(*limit),
        _ => None,
    });
    if let (Some(&PolicySpec::Timeout(timeout)), Some(attempt_timeout)) =
        (specs.first(), attempt_timeout)
        && attempt_timeout >= timeout
    {
        errors.push(PipelineError::AttemptTimeoutTooLong {
            attempt_timeout,
            timeout,
        });
    }
    errors
}

/// What is wrong with one among the others.
fn validate_position(
    specs: &[PolicySpec],
    index: usize,
    idempotency: Idempotency,
) -> Option<PipelineError> {
    let spec = &specs[index];
    let policy = spec.name();
    let (before, after) = (&specs[..index], &specs[index + 1..]);
    if before.iter().any(|other| other.name() == policy) {
        return Some(PipelineError::DuplicatePolicy { policy });
    }
    match spec {
        PolicySpec::Timeout(Duration::ZERO) | PolicySpec::AttemptTimeout(Duration::ZERO) => {
            Some(PipelineError::ZeroTimeout { policy })
        }
        PolicySpec::Timeout(_) if let Some(other) = before.last() => {
            let outer = other.name();
            Some(PipelineError::TimeoutNotOutermost { outer })
        }
        PolicySpec::AttemptTimeout(_)
            if let Some(other) = after.iter().find(|candidate| !candidate.is_innermost()) =>
        {
            let inner = other.name();
            Some(PipelineError::AttemptTimeoutNotInnermost { inner })
        }
        PolicySpec::Breaker(_) | PolicySpec::Throttle(_) | PolicySpec::Adaptive(_)
            if after
                .iter()
                .any(|other| matches!(other, PolicySpec::Retry(_))) =>
        {
            Some(PipelineError::PolicyOutsideRetry { policy })
        }
        _ if spec.needs_queue_delay() && !before.iter().any(PolicySpec::has_fifo_queue) => {
            Some(PipelineError::ShedWithoutQueue)
        }
        PolicySpec::AttemptTimeout(limit)
            if idempotency == Idempotency::Unspecified
                && before
                    .iter()
                    .any(|other| matches!(other, PolicySpec::Retry(_))) =>
        {
            Some(PipelineError::IdempotencyUnspecified(*limit))
        }
        #[cfg(feature = "chaos")]
        PolicySpec::Chaos(_)
            if let Some(other) = after.iter().find(|candidate| !candidate.is_innermost()) =>
        {
            let inner = other.name();
            Some(PipelineError::ChaosNotInnermost { inner })
        }
        PolicySpec::Hedge(hedge) => validate_hedge(hedge, before, after, idempotency),
        _ => None,
    }
}

fn validate_hedge(
    hedge: &HedgeConfig,
    before: &[PolicySpec],
    after: &[PolicySpec],
    idempotency: Idempotency,
) -> Option<PipelineError> {
    if let Some(other) = after.first() {
        let inner = other.name();
        return Some(PipelineError::HedgeNotInnermost { inner });
    }
    if idempotency == Idempotency::Unspecified {
        return Some(PipelineError::HedgeRequiresIdempotent);
    }
    let has_retry = before
        .iter()
        .any(|other| matches!(other, PolicySpec::Retry(_)));
    (hedge.has_explicit_budget() && has_retry).then_some(PipelineError::HedgeBudgetWithRetry)
}
