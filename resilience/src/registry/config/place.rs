//! Which setting an error of a policy is about.

use crate::adaptive::AdaptiveLimiterConfigError;
use crate::backoff::BackoffError;
use crate::breaker::CircuitBreakerConfigError;
use crate::bulkhead::BulkheadConfigError;
use crate::hedge::HedgeConfigError;
use crate::pipeline::PipelineError;
use crate::rate_limit::RateLimiterConfigError;
use crate::retry::RetryConfigError;
use crate::shed::LoadShedderConfigError;
use crate::throttle::ThrottleConfigError;

/// The path of the setting, from the pipeline down. Where several take part, of the one that is
/// mostly changed.
pub(super) fn error_path(error: &PipelineError) -> &'static str {
    match error {
        PipelineError::ZeroTimeout { policy } | PipelineError::DuplicatePolicy { policy } => policy,
        PipelineError::AttemptTimeoutTooLong { .. }
        | PipelineError::AttemptTimeoutNotInnermost { .. } => "attempt_timeout",
        PipelineError::IdempotencyUnspecified(_) => "idempotent",
        PipelineError::TimeoutNotOutermost { .. } | PipelineError::InvalidCapacity { .. } => {
            "timeout"
        }
        PipelineError::PolicyOutsideRetry { policy } => policy,
        PipelineError::ShedWithoutQueue => "load_shed.target",
        PipelineError::HedgeNotInnermost { .. } => "hedge",
        PipelineError::HedgeRequiresIdempotent => "idempotent",
        PipelineError::HedgeBudgetWithRetry => "hedge.budget",
        PipelineError::Retry(error) => retry_error_path(error),
        PipelineError::Breaker(error) => breaker_error_path(error),
        PipelineError::RateLimit(error) => rate_limit_error_path(error),
        PipelineError::Bulkhead(error) => bulkhead_error_path(error),
        PipelineError::LoadShed(error) => load_shed_error_path(error),
        PipelineError::Throttle(error) => throttle_error_path(error),
        PipelineError::Adaptive(error) => adaptive_error_path(error),
        PipelineError::Hedge(error) => hedge_error_path(error),
        #[cfg(feature = "chaos")]
        PipelineError::ChaosNotInnermost { .. } | PipelineError::Chaos(_) => "attempt_timeout",
    }
}

/// What is wrong; which policy it is of, its place says.
pub(super) fn error_message(error: &PipelineError) -> String {
    match error {
        PipelineError::Retry(error) => error.to_string(),
        PipelineError::Breaker(error) => error.to_string(),
        PipelineError::RateLimit(error) => error.to_string(),
        PipelineError::Bulkhead(error) => error.to_string(),
        PipelineError::LoadShed(error) => error.to_string(),
        PipelineError::Throttle(error) => error.to_string(),
        PipelineError::Adaptive(error) => error.to_string(),
        PipelineError::Hedge(error) => error.to_string(),
        PipelineError::IdempotencyUnspecified(timeout) => format!(
            "to be said: after the attempt_timeout of {timeout:?} nobody knows whether an attempt \
             had its effect; true if a call may have it twice, false to repeat only what was \
             refused"
        ),
        other => other.to_string(),
    }
}

fn retry_error_path(error: &RetryConfigError) -> &'static str {
    match error {
        RetryConfigError::Backoff(error) => match error {
            BackoffError::InvertedRange { .. } => "retry.backoff.max",
            BackoffError::ZeroMinimum => "retry.backoff.min",
            BackoffError::InvalidFactor { .. } | BackoffError::UnusedFactor { .. } => {
                "retry.backoff.factor"
            }
            BackoffError::EmptyDecorrelatedRange { .. } => "retry.backoff.jitter",
        },
        RetryConfigError::ZeroAttempts | RetryConfigError::TooManyAttempts { .. } => {
            "retry.attempts"
        }
        RetryConfigError::ZeroMaxElapsed => "retry.max_elapsed",
        RetryConfigError::InvalidBudgetRatio { .. } => "retry.budget.share",
        RetryConfigError::EmptyBudget => "retry.budget",
    }
}

fn breaker_error_path(error: &CircuitBreakerConfigError) -> &'static str {
    match error {
        CircuitBreakerConfigError::InvalidRate { name: what, .. } if *what == "slow-call rate" => {
            "circuit_breaker.slow.rate"
        }
        CircuitBreakerConfigError::InvalidRate { .. }
        | CircuitBreakerConfigError::NoTripCondition => "circuit_breaker.failure_rate",
        CircuitBreakerConfigError::ZeroConsecutiveFailures => "circuit_breaker.consecutive",
        CircuitBreakerConfigError::EmptyWindow
        | CircuitBreakerConfigError::WindowTooLarge { .. } => "circuit_breaker.window",
        CircuitBreakerConfigError::MinCallsExceedWindow { .. }
        | CircuitBreakerConfigError::ZeroMinCalls => "circuit_breaker.min_calls",
        CircuitBreakerConfigError::ZeroSlowCallThreshold => "circuit_breaker.slow.longer_than",
        CircuitBreakerConfigError::ZeroOpenDuration => "circuit_breaker.open_for",
        CircuitBreakerConfigError::OpenBackoff(error) => match error {
            BackoffError::InvertedRange { .. } => "circuit_breaker.open_for.max",
            BackoffError::ZeroMinimum => "circuit_breaker.open_for.min",
            BackoffError::InvalidFactor { .. } | BackoffError::UnusedFactor { .. } => {
                "circuit_breaker.open_for.factor"
            }
            BackoffError::EmptyDecorrelatedRange { .. } => "circuit_breaker.open_for.jitter",
        },
        CircuitBreakerConfigError::ZeroHalfOpenCalls => "circuit_breaker.half_open",
        CircuitBreakerConfigError::ZeroHalfOpenTimeout => "circuit_breaker.half_open_limit",
    }
}

const fn rate_limit_error_path(error: &RateLimiterConfigError) -> &'static str {
    match error {
        RateLimiterConfigError::ZeroRate { .. }
        | RateLimiterConfigError::WindowTooLarge { .. }
        | RateLimiterConfigError::InvalidCapacity { .. } => "rate_limit.permits",
        RateLimiterConfigError::ZeroPeriod { .. } => "rate_limit.per",
        RateLimiterConfigError::ZeroBurst | RateLimiterConfigError::UnusedBurst { .. } => {
            "rate_limit.burst"
        }
    }
}

const fn bulkhead_error_path(error: &BulkheadConfigError) -> &'static str {
    match error {
        BulkheadConfigError::ZeroConcurrency => "bulkhead.concurrent",
        BulkheadConfigError::QueueTooLong { .. } | BulkheadConfigError::QueueWithoutWait { .. } => {
            "bulkhead.queue"
        }
        BulkheadConfigError::WaitWithoutQueue { .. } => "bulkhead.max_wait",
        BulkheadConfigError::OrderWithoutQueue => "bulkhead.order",
    }
}

const fn load_shed_error_path(error: &LoadShedderConfigError) -> &'static str {
    match error {
        LoadShedderConfigError::ZeroTarget => "load_shed.target",
        LoadShedderConfigError::IntervalTooShort { .. } => "load_shed.interval",
        LoadShedderConfigError::ZeroLimit => "load_shed.in_flight",
        LoadShedderConfigError::InvalidWatermarks { .. }
        | LoadShedderConfigError::InvertedWatermarks { .. } => "load_shed",
    }
}

const fn throttle_error_path(error: &ThrottleConfigError) -> &'static str {
    match error {
        ThrottleConfigError::InvalidFactor { .. } => "throttle.factor",
        ThrottleConfigError::EmptyWindow => "throttle.window",
    }
}

const fn adaptive_error_path(error: &AdaptiveLimiterConfigError) -> &'static str {
    match error {
        AdaptiveLimiterConfigError::ZeroMin => "adaptive_concurrency.min",
        AdaptiveLimiterConfigError::EmptyRange { .. } => "adaptive_concurrency.max",
        AdaptiveLimiterConfigError::InitialOutOfBounds { .. } => "adaptive_concurrency.initial",
        AdaptiveLimiterConfigError::EmptyWindow => "adaptive_concurrency.window",
        AdaptiveLimiterConfigError::InvalidFailureRate { .. } => {
            "adaptive_concurrency.failure_rate"
        }
        AdaptiveLimiterConfigError::ZeroLatencyThreshold
        | AdaptiveLimiterConfigError::UnusedLatencyThreshold => "adaptive_concurrency.slow",
    }
}

const fn hedge_error_path(error: &HedgeConfigError) -> &'static str {
    match error {
        HedgeConfigError::ZeroDelay => "hedge.after",
        HedgeConfigError::InvalidQuantile { .. } => "hedge.quantile",
        HedgeConfigError::InvalidAttempts { .. } => "hedge.attempts",
        HedgeConfigError::InvalidBudgetRatio { .. } => "hedge.budget.share",
        HedgeConfigError::EmptyBudget => "hedge.budget",
    }
}
