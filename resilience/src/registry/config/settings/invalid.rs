//! [`InvalidSetting`]: a validation error, and the key that caused it.

use crate::adaptive::AdaptiveLimiterConfigError as Adaptive;
use crate::backoff::BackoffError;
use crate::breaker::CircuitBreakerConfigError as Breaker;
use crate::bulkhead::BulkheadConfigError as Bulkhead;
use crate::hedge::HedgeConfigError as Hedge;
use crate::pipeline::PipelineError;
use crate::rate_limit::RateLimiterConfigError as RateLimit;
use crate::retry::RetryConfigError as Retry;
use crate::shed::LoadShedderConfigError as LoadShed;
use crate::throttle::ThrottleConfigError as Throttle;

/// The path of an invalid setting relative to its pipeline, and a message. If several settings are
/// involved, the path is the one most likely to need changing.
pub(in crate::registry::config) struct InvalidSetting(
    pub(in crate::registry::config) String,
    pub(in crate::registry::config) String,
);

impl InvalidSetting {
    pub(super) fn one_of(table: &str, first: &str, second: &str) -> Self {
        let message = format!("set exactly one of `{first}` and `{second}`");
        Self(table.to_owned(), message)
    }
}

/// Returns the `value` of `key` in `table`, or an error if it is missing.
pub(super) fn required<T>(value: Option<T>, table: &str, key: &str) -> Result<T, InvalidSetting> {
    value.ok_or_else(|| InvalidSetting(table.to_owned(), format!("missing required key `{key}`")))
}

impl From<PipelineError> for InvalidSetting {
    fn from(error: PipelineError) -> Self {
        let at = |path: &str, message: &dyn ToString| Self(path.to_owned(), message.to_string());
        let nested = |table, key, message: &dyn ToString| at(&format!("{table}.{key}"), message);
        match &error {
            PipelineError::ZeroTimeout { policy } => at(policy, &error),
            PipelineError::AttemptTimeoutTooLong { .. } => at("attempt_timeout", &error),
            PipelineError::ShedWithoutQueue => at("load_shed.target_delay", &error),
            PipelineError::HedgeBudgetWithRetry => at("hedge.budget", &error),
            PipelineError::IdempotencyUnspecified(_) | PipelineError::HedgeRequiresIdempotent => {
                let message = "required because a hedge, or a retry after the attempt_timeout, may \
                               execute a call twice; set to true if that is safe, or else to false";
                at("idempotent", &message)
            }
            PipelineError::Retry(Retry::Backoff(error)) => {
                nested("retry.backoff", backoff(error), error)
            }
            PipelineError::Retry(error) => nested("retry", retry(error), error),
            PipelineError::Breaker(Breaker::OpenBackoff(error)) => {
                nested("circuit_breaker.open_duration", backoff(error), error)
            }
            PipelineError::Breaker(error) => nested("circuit_breaker", breaker(error), error),
            PipelineError::RateLimit(error) => nested("rate_limit", rate_limit(error), error),
            PipelineError::Bulkhead(error) => nested("bulkhead", bulkhead(error), error),
            PipelineError::LoadShed(error) => nested("load_shed", load_shed(error), error),
            PipelineError::Throttle(error @ Throttle::EmptyWindow) => at("throttle.window", error),
            PipelineError::Throttle(error @ Throttle::InvalidFactor { .. }) => {
                at("throttle.factor", error)
            }
            PipelineError::Adaptive(error) => {
                nested("adaptive_concurrency", adaptive(error), error)
            }
            PipelineError::Hedge(error) => at(hedge(error), error),
            // The other errors concern the order of policies, which a file cannot change.
            _ => at("", &error),
        }
    }
}

const fn backoff(error: &BackoffError) -> &'static str {
    match error {
        BackoffError::InvertedRange { .. } => "max",
        BackoffError::ZeroMinimum => "min",
        BackoffError::InvalidFactor { .. } | BackoffError::UnusedFactor { .. } => "factor",
        BackoffError::EmptyDecorrelatedRange { .. } => "jitter",
    }
}

const fn retry(error: &Retry) -> &'static str {
    match error {
        Retry::Backoff(_) => "backoff",
        Retry::ZeroAttempts | Retry::TooManyAttempts { .. } => "max_attempts",
        Retry::ZeroMaxElapsed => "max_elapsed",
        Retry::InvalidBudgetRatio { .. } => "budget.ratio",
        Retry::EmptyBudget => "budget",
    }
}

fn breaker(error: &Breaker) -> &'static str {
    match error {
        Breaker::InvalidRate { name, .. } if *name == "slow-call rate" => {
            "slow_calls.rate_threshold"
        }
        Breaker::InvalidRate { .. } | Breaker::NoTripCondition => "failure_rate",
        Breaker::ZeroConsecutiveFailures => "consecutive_failures",
        Breaker::EmptyWindow | Breaker::WindowTooLarge { .. } => "window",
        Breaker::MinCallsExceedWindow { .. } | Breaker::ZeroMinCalls => "min_calls",
        Breaker::ZeroSlowCallThreshold => "slow_calls.duration_threshold",
        Breaker::ZeroOpenDuration | Breaker::OpenBackoff(_) => "open_duration",
        Breaker::ZeroHalfOpenCalls => "half_open",
        Breaker::ZeroHalfOpenTimeout => "half_open_timeout",
    }
}

const fn rate_limit(error: &RateLimit) -> &'static str {
    match error {
        RateLimit::ZeroRate { .. }
        | RateLimit::WindowTooLarge { .. }
        | RateLimit::InvalidCapacity { .. } => "permits",
        RateLimit::ZeroPeriod { .. } => "period",
        RateLimit::ZeroBurst | RateLimit::UnusedBurst { .. } => "burst",
    }
}

const fn bulkhead(error: &Bulkhead) -> &'static str {
    match error {
        Bulkhead::ZeroConcurrency => "max_concurrent_calls",
        Bulkhead::QueueTooLong { .. } | Bulkhead::QueueWithoutWait { .. } => "max_queued",
        Bulkhead::WaitWithoutQueue { .. } => "max_wait",
        Bulkhead::OrderWithoutQueue => "order",
    }
}

const fn load_shed(error: &LoadShed) -> &'static str {
    match error {
        LoadShed::ZeroTarget => "target_delay",
        LoadShed::IntervalTooShort { .. } => "interval",
        LoadShed::ZeroLimit
        | LoadShed::InvalidWatermarks { .. }
        | LoadShed::InvertedWatermarks { .. } => "max_in_flight",
    }
}

const fn adaptive(error: &Adaptive) -> &'static str {
    match error {
        Adaptive::ZeroMin => "min_limit",
        Adaptive::EmptyRange { .. } => "max_limit",
        Adaptive::InitialOutOfBounds { .. } => "initial_limit",
        Adaptive::EmptyWindow => "window",
        Adaptive::InvalidFailureRate { .. } => "failure_rate",
        Adaptive::ZeroLatencyThreshold | Adaptive::UnusedLatencyThreshold => "latency_threshold",
    }
}

const fn hedge(error: &Hedge) -> &'static str {
    match error {
        // The cause is either `delay` or `min_delay`, and the message names both.
        Hedge::ZeroDelay => "hedge",
        Hedge::InvalidQuantile { .. } => "hedge.quantile",
        Hedge::InvalidAttempts { .. } => "hedge.max_attempts",
        Hedge::InvalidBudgetRatio { .. } => "hedge.budget.ratio",
        Hedge::EmptyBudget => "hedge.budget",
    }
}
