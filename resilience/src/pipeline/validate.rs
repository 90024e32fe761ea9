//! [`PipelineError`], and validation of the combination and order of policies.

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

/// The error for an invalid pipeline configuration.
#[derive(Debug, Clone, PartialEq, Error)]
#[non_exhaustive]
pub enum PipelineError {
    /// Two policies are of the same kind, so their effects would multiply. Remove one.
    #[error("pipeline has more than one {policy} policy; remove one")]
    DuplicatePolicy {
        /// The name of the duplicated policy.
        policy: &'static str,
    },
    /// A timeout is zero. Remove it or set a positive duration.
    #[error("{policy} duration must be greater than zero")]
    ZeroTimeout {
        /// The name of the policy whose duration is zero: `timeout` or `attempt_timeout`.
        policy: &'static str,
    },
    /// The attempt timeout is not shorter than the call timeout, so it would never expire first.
    /// Shorten or remove it.
    #[error("attempt_timeout ({attempt_timeout:?}) must be shorter than timeout ({timeout:?})")]
    AttemptTimeoutTooLong {
        /// The configured attempt timeout, which is not shorter than the call timeout.
        attempt_timeout: Duration,
        /// The configured call timeout, which the attempt timeout must be shorter than.
        timeout: Duration,
    },
    /// The call timeout is not the outermost policy, so it would not cover the whole call. Add it
    /// first.
    #[error("timeout must be the outermost policy, but was added after {outer}")]
    TimeoutNotOutermost {
        /// The name of the policy that was wrongly added before the timeout.
        outer: &'static str,
    },
    /// The attempt timeout wraps a policy other than chaos or hedge. Add it after that policy.
    #[error("attempt_timeout must wrap only the attempt; add it after {inner}")]
    AttemptTimeoutNotInnermost {
        /// The name of the policy that was wrongly added after the attempt timeout.
        inner: &'static str,
    },
    /// A policy that must observe each attempt wraps the retry, so it would count all attempts and
    /// backoff delays as one call. A circuit breaker in this position would also let retries reach
    /// a failing service. Add the policy after the retry.
    #[error("{policy} must observe each attempt; add it after retry")]
    PolicyOutsideRetry {
        /// The name of the policy that must be added after the retry.
        policy: &'static str,
    },
    /// The load shedder uses queue delay, but no outer policy queues calls in FIFO order. Add it
    /// after a bulkhead with a FIFO queue or a rate limit with a `max_wait`, or shed on another
    /// signal.
    #[error(
        "load_shed by queue delay requires an outer bulkhead with a FIFO queue or an outer \
         rate_limit with max_wait"
    )]
    ShedWithoutQueue,
    /// The pipeline has a retry and an attempt timeout, but does not declare whether calls are
    /// idempotent. An attempt that times out has an unknown outcome, so retrying it may execute the
    /// call twice. Call [`idempotent`](super::PipelineBuilder::idempotent) or
    /// [`non_idempotent`](super::PipelineBuilder::non_idempotent).
    #[error(
        "retrying after the attempt_timeout of {0:?} may execute a call twice; call idempotent() \
         or non_idempotent()"
    )]
    IdempotencyUnspecified(Duration),
    /// The capacity of a keyed pipeline is zero or greater than `u32::MAX - 1`. Set it to the
    /// number of keys that are active at the same time.
    #[error("keyed pipeline capacity must be between 1 and u32::MAX - 1, got {capacity}")]
    InvalidCapacity {
        /// The invalid `capacity`, in keys, that was passed to `KeyedPipeline::new`.
        capacity: usize,
    },
    /// The hedge wraps another policy, which could not distinguish the concurrent attempts. Add the
    /// hedge last.
    #[error("hedge must be the innermost policy, but was added before {inner}")]
    HedgeNotInnermost {
        /// The name of the policy that was wrongly added after the hedge.
        inner: &'static str,
    },
    /// The pipeline has a hedge, which can execute a call twice, but does not declare whether calls
    /// are idempotent. Call [`idempotent`](super::PipelineBuilder::idempotent), or call
    /// [`non_idempotent`](super::PipelineBuilder::non_idempotent) and mark individual calls as
    /// idempotent.
    #[error(
        "hedge may execute a call twice; call idempotent(), or call non_idempotent() and mark \
         individual calls as idempotent"
    )]
    HedgeRequiresIdempotent,
    /// The hedge has its own budget although the pipeline has a retry. Hedged attempts share the
    /// retry's budget, so set the budget only there.
    #[error("hedge shares the retry budget and cannot have its own; set the budget on retry")]
    HedgeBudgetWithRetry,
    /// The hedge configuration is invalid.
    #[error("hedge: {0}")]
    Hedge(#[from] HedgeConfigError),
    /// The chaos policy wraps a policy other than hedge, which would not observe the injected
    /// faults. Add chaos after that policy.
    #[cfg(feature = "chaos")]
    #[error("chaos may be followed only by hedge, but was added before {inner}")]
    ChaosNotInnermost {
        /// The name of the policy that was wrongly added after chaos.
        inner: &'static str,
    },
    /// The chaos configuration is invalid.
    #[cfg(feature = "chaos")]
    #[error("chaos: {0}")]
    Chaos(#[from] crate::chaos::ChaosConfigError),
    /// The retry configuration is invalid.
    #[error("retry: {0}")]
    Retry(#[from] RetryConfigError),
    /// The bulkhead configuration is invalid.
    #[error("bulkhead: {0}")]
    Bulkhead(#[from] BulkheadConfigError),
    /// The rate limiter configuration is invalid.
    #[error("rate_limit: {0}")]
    RateLimit(#[from] RateLimiterConfigError),
    /// The load shedder configuration is invalid.
    #[error("load_shed: {0}")]
    LoadShed(#[from] LoadShedderConfigError),
    /// The throttle configuration is invalid.
    #[error("throttle: {0}")]
    Throttle(#[from] ThrottleConfigError),
    /// The adaptive concurrency limiter configuration is invalid.
    #[error("adaptive_concurrency: {0}")]
    Adaptive(#[from] AdaptiveLimiterConfigError),
    /// The circuit breaker configuration is invalid.
    #[error("circuit_breaker: {0}")]
    Breaker(#[from] CircuitBreakerConfigError),
}

/// Returns the errors in the combination and order of `specs`, such as a duplicate or misplaced
/// policy, and in their timeouts and `idempotency`. The configurations of the other policies are
/// validated separately.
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

/// Returns the first error for `specs[index]`: it is a duplicate, a zero timeout, misplaced, or
/// incompatible with the other policies or with `idempotency`.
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
