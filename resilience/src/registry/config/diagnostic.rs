//! [`Diagnostic`] and [`Diagnostics`]: errors in a configuration file, with their locations.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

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

/// The maximum number of diagnostics reported for one file. Further errors are only counted; fix
/// the reported ones and reload to see them.
pub const MAX_DIAGNOSTICS: usize = 100;

/// The maximum number of characters of a value to quote in a diagnostic.
const MAX_SNIPPET_CHARS: usize = 60;

/// An error at a specific location in a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// The line of the error in the configuration file, starting at 1.
    pub line: usize,
    /// The column of the error in its line, in characters, starting at 1.
    pub column: usize,
    /// The path of the invalid setting, such as `instances.inventory.retry.max_attempts`. Empty for
    /// a syntax error, or if the top level of the file is not a table.
    pub path: String,
    /// A description of the error or of the expected value.
    pub message: String,
    /// The source text of the invalid value, if the error concerns a single value. It is truncated
    /// to the first line and to 60 characters.
    pub found: Option<String>,
}

/// Formats as `12:9: instances.inventory.retry: expected a table or false, found 7`.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: ", self.line, self.column)?;
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)?;
        match &self.found {
            Some(found) => write!(f, ", found {found}"),
            None => Ok(()),
        }
    }
}

/// The errors in one configuration file, in source order. At most [`MAX_DIAGNOSTICS`] are listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostics {
    /// The name of the invalid configuration file, as passed by the caller.
    pub file: Arc<str>,
    /// The errors found in the configuration file, in source order.
    pub list: Vec<Diagnostic>,
    /// The number of errors in the configuration file that exceed the reporting limit and are not
    /// listed.
    pub omitted: usize,
}

/// Formats one line per error, in the `file:line:column: message` style of compilers.
impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, diagnostic) in self.list.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\n" };
            write!(f, "{separator}{}:{diagnostic}", self.file)?;
        }
        match self.omitted {
            0 => Ok(()),
            omitted => write!(f, "\n{}: and {omitted} more", self.file),
        }
    }
}

impl std::error::Error for Diagnostics {}

/// A collector of errors by byte offset in the source text.
#[derive(Debug)]
pub(super) struct DiagnosticCollector<'t> {
    text: &'t str,
    diagnostics: Vec<(usize, Diagnostic)>,
}

impl<'t> DiagnosticCollector<'t> {
    pub(super) const fn new(text: &'t str) -> Self {
        let diagnostics = Vec::new();
        Self { text, diagnostics }
    }

    /// Reports an error in the value at `span`, and quotes the value.
    pub(super) fn report_value(
        &mut self,
        span: Range<usize>,
        path: &str,
        message: impl Into<String>,
    ) {
        let found = Some(self.snippet(&span));
        self.push(span.start, path, message.into(), found);
    }

    /// Reports an error at `offset` without quoting a value.
    pub(super) fn report_at(&mut self, offset: usize, path: &str, message: impl Into<String>) {
        self.push(offset, path, message.into(), None);
    }

    /// Returns the first line of the source text at `span`, truncated to [`MAX_SNIPPET_CHARS`].
    pub(super) fn snippet(&self, span: &Range<usize>) -> String {
        let source = self.text.get(span.clone()).unwrap_or_default();
        let line = source.lines().next().unwrap_or_default();
        let snippet: String = line.chars().take(MAX_SNIPPET_CHARS).collect();
        let ellipsis = if snippet.len() < source.len() {
            ".."
        } else {
            ""
        };
        format!("{snippet}{ellipsis}")
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.diagnostics.is_empty()
    }

    /// Sorts the errors by location and resolves lines and columns. Removes duplicates, because an
    /// error in a set of defaults is reported by every instance that extends the set.
    pub(super) fn finish(self, file: Arc<str>) -> Diagnostics {
        let Self {
            text,
            mut diagnostics,
        } = self;
        diagnostics.sort_by(|(offset, first), (other_offset, second)| {
            (offset, &first.path, &first.message).cmp(&(
                other_offset,
                &second.path,
                &second.message,
            ))
        });
        diagnostics.dedup();
        let omitted = diagnostics.len().saturating_sub(MAX_DIAGNOSTICS);
        diagnostics.truncate(MAX_DIAGNOSTICS);
        let located = diagnostics.into_iter().map(|(offset, diagnostic)| {
            let before = text.get(..offset).unwrap_or(text);
            let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
            Diagnostic {
                line: before.matches('\n').count() + 1,
                column: before[line_start..].chars().count() + 1,
                ..diagnostic
            }
        });
        let list = located.collect();
        Diagnostics {
            file,
            list,
            omitted,
        }
    }

    fn push(&mut self, offset: usize, path: &str, message: String, found: Option<String>) {
        let diagnostic = Diagnostic {
            line: 0,
            column: 0,
            path: path.to_owned(),
            message,
            found,
        };
        self.diagnostics.push((offset, diagnostic));
    }
}

/// Returns the path, relative to the pipeline, of the setting that caused `error`. If several
/// settings are involved, returns the one most likely to need changing.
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
        PipelineError::ShedWithoutQueue => "load_shed.target_delay",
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

/// Returns the diagnostic message for `error`. Omits a prefix such as `retry: `, because the
/// diagnostic's `path` already names the policy.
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
            "required because an attempt that exceeds the attempt_timeout of {timeout:?} has an \
             unknown outcome; set to true if calls are safe to execute twice, or to false to \
             retry only refused attempts"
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
            "retry.max_attempts"
        }
        RetryConfigError::ZeroMaxElapsed => "retry.max_elapsed",
        RetryConfigError::InvalidBudgetRatio { .. } => "retry.budget.ratio",
        RetryConfigError::EmptyBudget => "retry.budget",
    }
}

fn breaker_error_path(error: &CircuitBreakerConfigError) -> &'static str {
    match error {
        CircuitBreakerConfigError::InvalidRate { name, .. } if *name == "slow-call rate" => {
            "circuit_breaker.slow_calls.rate_threshold"
        }
        CircuitBreakerConfigError::InvalidRate { .. }
        | CircuitBreakerConfigError::NoTripCondition => "circuit_breaker.failure_rate",
        CircuitBreakerConfigError::ZeroConsecutiveFailures => {
            "circuit_breaker.consecutive_failures"
        }
        CircuitBreakerConfigError::EmptyWindow
        | CircuitBreakerConfigError::WindowTooLarge { .. } => "circuit_breaker.window",
        CircuitBreakerConfigError::MinCallsExceedWindow { .. }
        | CircuitBreakerConfigError::ZeroMinCalls => "circuit_breaker.min_calls",
        CircuitBreakerConfigError::ZeroSlowCallThreshold => {
            "circuit_breaker.slow_calls.duration_threshold"
        }
        CircuitBreakerConfigError::ZeroOpenDuration => "circuit_breaker.open_duration",
        CircuitBreakerConfigError::OpenBackoff(error) => match error {
            BackoffError::InvertedRange { .. } => "circuit_breaker.open_duration.max",
            BackoffError::ZeroMinimum => "circuit_breaker.open_duration.min",
            BackoffError::InvalidFactor { .. } | BackoffError::UnusedFactor { .. } => {
                "circuit_breaker.open_duration.factor"
            }
            BackoffError::EmptyDecorrelatedRange { .. } => "circuit_breaker.open_duration.jitter",
        },
        CircuitBreakerConfigError::ZeroHalfOpenCalls => "circuit_breaker.half_open",
        CircuitBreakerConfigError::ZeroHalfOpenTimeout => "circuit_breaker.half_open_timeout",
    }
}

const fn rate_limit_error_path(error: &RateLimiterConfigError) -> &'static str {
    match error {
        RateLimiterConfigError::ZeroRate { .. }
        | RateLimiterConfigError::WindowTooLarge { .. }
        | RateLimiterConfigError::InvalidCapacity { .. } => "rate_limit.permits",
        RateLimiterConfigError::ZeroPeriod { .. } => "rate_limit.period",
        RateLimiterConfigError::ZeroBurst | RateLimiterConfigError::UnusedBurst { .. } => {
            "rate_limit.burst"
        }
    }
}

const fn bulkhead_error_path(error: &BulkheadConfigError) -> &'static str {
    match error {
        BulkheadConfigError::ZeroConcurrency => "bulkhead.max_concurrent_calls",
        BulkheadConfigError::QueueTooLong { .. } | BulkheadConfigError::QueueWithoutWait { .. } => {
            "bulkhead.max_queued"
        }
        BulkheadConfigError::WaitWithoutQueue { .. } => "bulkhead.max_wait",
        BulkheadConfigError::OrderWithoutQueue => "bulkhead.order",
    }
}

const fn load_shed_error_path(error: &LoadShedderConfigError) -> &'static str {
    match error {
        LoadShedderConfigError::ZeroTarget => "load_shed.target_delay",
        LoadShedderConfigError::IntervalTooShort { .. } => "load_shed.interval",
        LoadShedderConfigError::ZeroLimit => "load_shed.max_in_flight",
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
        AdaptiveLimiterConfigError::ZeroMin => "adaptive_concurrency.min_limit",
        AdaptiveLimiterConfigError::EmptyRange { .. } => "adaptive_concurrency.max_limit",
        AdaptiveLimiterConfigError::InitialOutOfBounds { .. } => {
            "adaptive_concurrency.initial_limit"
        }
        AdaptiveLimiterConfigError::EmptyWindow => "adaptive_concurrency.window",
        AdaptiveLimiterConfigError::InvalidFailureRate { .. } => {
            "adaptive_concurrency.failure_rate"
        }
        AdaptiveLimiterConfigError::ZeroLatencyThreshold
        | AdaptiveLimiterConfigError::UnusedLatencyThreshold => {
            "adaptive_concurrency.latency_threshold"
        }
    }
}

const fn hedge_error_path(error: &HedgeConfigError) -> &'static str {
    match error {
        HedgeConfigError::ZeroDelay => "hedge.delay",
        HedgeConfigError::InvalidQuantile { .. } => "hedge.quantile",
        HedgeConfigError::InvalidAttempts { .. } => "hedge.max_attempts",
        HedgeConfigError::InvalidBudgetRatio { .. } => "hedge.budget.ratio",
        HedgeConfigError::EmptyBudget => "hedge.budget",
    }
}
