//! [`RetryConfig`]: the backoff, limits and budget of a retry policy.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::budget::RetryBudgetConfig;
use crate::backoff::{Backoff, Jitter};
use crate::config_error::ConfigError;

/// The largest `max_attempts` that [`RetryConfig::validate`] accepts. A fault that persists for 100
/// attempts is not transient. To retry indefinitely, use [`retry`](crate::retry()), which
/// shares no budget with other calls.
const MAX_ATTEMPTS: u32 = 100;

/// The default number of attempts, including the first. A transient fault is usually over by the
/// third; more attempts mostly delay the error and add load to a failed service.
const DEFAULT_MAX_ATTEMPTS: u32 = 3;

/// The default cap on `Retry-After`. Callers rarely wait longer, and a wrong or malicious value
/// must not stall them for days.
const DEFAULT_MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// The configuration of a retry policy: a [`Backoff`], limits on attempts and time, and a [retry
/// budget](RetryBudgetConfig).
///
/// The builder methods never fail. Call [`validate`](Self::validate) on a configuration built from
/// user input. Even an invalid configuration never causes a panic.
///
/// | Setting | Default | Reason |
/// | --- | --- | --- |
/// | [`jitter`](Self::jitter) | [`Jitter::Full`] | Spreads out simultaneous retries |
/// | [`max_attempts`](Self::max_attempts) | 3, including the first | Covers transient faults |
/// | [`max_elapsed`](Self::max_elapsed) | No limit | Attempts and the deadline bound the call |
/// | [`budget`](Self::budget) | 20% of calls, 3 per second, or one call's retries | Bounds load |
/// | [`max_retry_after`](Self::max_retry_after) | 30 s | A wrong value must not stall callers |
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::{Jitter, RetryConfig};
///
/// let retry = RetryConfig::exponential(Duration::from_millis(50)..=Duration::from_secs(1))
///     .jitter(Jitter::Decorrelated)
///     .max_attempts(4)
///     .max_elapsed(Duration::from_secs(5));
/// retry.validate()?;
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[must_use = "a retry policy does nothing until a call is made through it"]
#[doc(alias = "RetryStrategyOptions")]
#[doc(alias = "RetryPolicy")]
#[doc(alias = "WaitAndRetry")]
#[doc(alias = "RetrySettings")]
pub struct RetryConfig {
    pub(super) backoff: Backoff,
    pub(super) max_attempts: u32,
    pub(crate) max_elapsed: Option<Duration>,
    pub(super) budget: Option<RetryBudgetConfig>,
    pub(super) max_retry_after: Duration,
    /// The `max_attempts` of the pipeline's hedge, which shares the budget, or 1 without a hedge.
    pub(crate) hedged_attempts: u32,
}

impl RetryConfig {
    /// Creates a policy with [exponential backoff](Backoff::exponential). The delay ceiling starts
    /// at the minimum of `range` and doubles up to its maximum.
    pub const fn exponential(range: RangeInclusive<Duration>) -> Self {
        Self::new(Backoff::exponential(range))
    }

    /// Creates a policy with a [constant backoff](Backoff::constant) of up to `delay` before each
    /// retry. A `delay` of zero retries immediately.
    pub const fn constant(delay: Duration) -> Self {
        Self::new(Backoff::constant(delay))
    }

    /// Creates a policy with [Fibonacci backoff](Backoff::fibonacci). The delay ceiling grows from
    /// the minimum of `range` to its maximum.
    pub const fn fibonacci(range: RangeInclusive<Duration>) -> Self {
        Self::new(Backoff::fibonacci(range))
    }

    /// Creates a policy with the given `backoff`, for example one with a custom factor.
    pub const fn new(backoff: Backoff) -> Self {
        Self {
            backoff,
            max_attempts: DEFAULT_MAX_ATTEMPTS,
            max_elapsed: None,
            budget: Some(RetryBudgetConfig::DEFAULT),
            max_retry_after: DEFAULT_MAX_RETRY_AFTER,
            hedged_attempts: 1,
        }
    }

    /// Replaces the backoff, including its jitter.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Sets how backoff delays are randomized. Default: [`Jitter::Full`], or the jitter of the
    /// [`Backoff`] passed to [`new`](Self::new).
    pub fn jitter(mut self, jitter: Jitter) -> Self {
        self.backoff = self.backoff.jitter(jitter);
        self
    }

    /// Sets the maximum number of attempts, including the first, from 1 to 100. A value of 1
    /// disables retries. Default: 3.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts;
        self
    }

    /// Sets the time after which no retry starts, measured from the start of the first attempt. It
    /// includes both attempts and backoff delays. Default: no limit, because `max_attempts` and the
    /// deadline already bound the call.
    ///
    /// This does not cancel a running attempt; use a timeout for that.
    pub const fn max_elapsed(mut self, max: Duration) -> Self {
        self.max_elapsed = Some(max);
        self
    }

    /// Sets the retry budget, which limits the retries of all calls together so that they cannot
    /// overwhelm a failing service. Default: 20% of calls, at least 3 retries per second, and a
    /// reserve that gives one call on an idle pipeline all its attempts.
    pub const fn budget(mut self, budget: RetryBudgetConfig) -> Self {
        self.budget = Some(budget);
        self
    }

    /// Disables the retry budget. Every call may then use all its attempts, which multiplies the
    /// load on a failing service. Use this only if the load is otherwise bounded, as in a single
    /// batch job.
    pub const fn no_budget(mut self) -> Self {
        self.budget = None;
        self
    }

    /// Sets the longest `Retry-After` that a call waits for. After a longer one, from the server or
    /// from the call's own pipeline, it gives up at once. Default: 30 s.
    pub const fn max_retry_after(mut self, max: Duration) -> Self {
        self.max_retry_after = max;
        self
    }

    /// Returns the configured `max_attempts`.
    pub(crate) const fn attempt_limit(&self) -> u32 {
        self.max_attempts
    }

    /// Returns the maximum number of attempts per call, including hedged attempts.
    pub(crate) const fn total_attempts(&self) -> u32 {
        self.max_attempts.saturating_mul(self.hedged_attempts)
    }

    /// Returns the longest possible backoff delay before each retry of a call, in order.
    pub(crate) fn max_delays(&self) -> impl Iterator<Item = Duration> {
        self.delays(1.0)
    }

    /// Returns the shortest possible backoff delay before each retry of a call, in order.
    pub(crate) fn min_delays(&self) -> impl Iterator<Item = Duration> {
        self.delays(0.0)
    }

    fn delays(&self, jitter_fraction: f64) -> impl Iterator<Item = Duration> {
        let mut previous = None;
        (1..self.max_attempts).map(move |number| {
            let delay = self.backoff.delay(number - 1, previous, jitter_fraction);
            previous = Some(delay);
            delay
        })
    }
}

impl RetryConfig {
    /// Checks that this configuration is valid. Call it on a configuration built from user input.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the backoff is [invalid](Backoff::validate), `max_attempts` is
    /// not 1 to 100, `max_elapsed` is zero, or the budget allows no retries or has a ratio outside
    /// `[0, 1]`.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.backoff
            .validate()
            .map_err(|error| error.within("retry.backoff"))?;

        let attempts = self.max_attempts;
        if attempts == 0 {
            return Err(ConfigError::new(
                "retry.max_attempts",
                "includes the first attempt and must be at least 1",
            ));
        }

        if attempts > MAX_ATTEMPTS {
            return Err(ConfigError::new(
                "retry.max_attempts",
                &format!("{attempts} exceeds the maximum of {MAX_ATTEMPTS}"),
            ));
        }

        if self.max_elapsed == Some(Duration::ZERO) {
            return Err(ConfigError::new(
                "retry.max_elapsed",
                "must be greater than zero",
            ));
        }

        if let Some(budget) = self.budget {
            if let Some(ratio) = budget.invalid_ratio() {
                return Err(ConfigError::new(
                    "retry.budget.ratio",
                    &format!("must be between 0 and 1, but is {ratio}"),
                ));
            }

            if budget.is_empty() {
                return Err(ConfigError::new(
                    "retry.budget",
                    "allows no retries; raise `ratio` or `min_per_second`",
                ));
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retry::RetryBudgetConfig;
    use crate::test_support::ms;

    #[test]
    fn defaults_match_documentation() {
        let retry = RetryConfig::constant(ms(5));
        let explicit = RetryConfig::new(Backoff::constant(ms(5)).jitter(Jitter::Full))
            .max_attempts(3)
            .budget(RetryBudgetConfig::ratio(0.2))
            .max_retry_after(Duration::from_secs(30));
        assert_eq!(retry, explicit);
        assert_eq!(retry.max_elapsed, None);
    }

    #[test]
    fn constructors_use_matching_backoff() {
        let range = ms(5)..=ms(90);
        let expected = RetryConfig::new(Backoff::exponential(range.clone()));
        assert_eq!(RetryConfig::exponential(range.clone()), expected);
        let expected = RetryConfig::new(Backoff::fibonacci(range.clone()));
        assert_eq!(RetryConfig::fibonacci(range), expected);
    }

    #[test]
    fn jitter_changes_only_backoff_jitter() {
        let backoff = Backoff::exponential(ms(5)..=ms(90)).factor(3.0);
        let retry = RetryConfig::new(backoff.clone())
            .max_attempts(7)
            .jitter(Jitter::Equal);
        assert_eq!(
            retry,
            RetryConfig::new(backoff.jitter(Jitter::Equal)).max_attempts(7)
        );
    }

    #[test]
    fn new_budget_is_none_without_budget_config() {
        let retry = RetryConfig::constant(ms(5));
        assert!(retry.new_budget().is_some());
        assert!(retry.no_budget().new_budget().is_none());
    }

    fn retry() -> RetryConfig {
        RetryConfig::exponential(Duration::from_millis(50)..=Duration::from_secs(1))
    }

    #[test]
    fn validate_accepts_valid_configs() {
        let valid = [
            retry(),
            retry().max_attempts(1),
            retry().max_attempts(MAX_ATTEMPTS),
            retry().max_elapsed(Duration::from_nanos(1)),
            retry().max_retry_after(Duration::ZERO),
            retry().no_budget(),
            retry().budget(RetryBudgetConfig::ratio(0.0)),
            retry().budget(RetryBudgetConfig::ratio(1.0).min_per_second(0)),
            retry().budget(RetryBudgetConfig::ratio(0.1).min_per_second(u32::MAX)),
            RetryConfig::constant(Duration::ZERO),
        ];

        for retry in valid {
            assert_eq!(retry.validate(), Ok(()), "{retry:?}");
        }
    }

    #[test]
    fn validate_rejects_invalid_backoff() {
        let min = Duration::from_secs(2);
        let max = Duration::from_secs(1);
        for retry in [
            RetryConfig::exponential(min..=max),
            RetryConfig::fibonacci(min..=max),
        ] {
            assert_eq!(retry.validate().unwrap_err().key(), "retry.backoff.max");
        }
    }

    #[test]
    fn validate_rejects_zero_attempts() {
        assert_eq!(
            retry().max_attempts(0).validate().unwrap_err().key(),
            "retry.max_attempts"
        );
    }

    #[test]
    fn validate_rejects_too_many_attempts() {
        for attempts in [MAX_ATTEMPTS + 1, u32::MAX] {
            assert_eq!(
                retry().max_attempts(attempts).validate().unwrap_err().key(),
                "retry.max_attempts"
            );
        }
    }

    #[test]
    fn validate_rejects_zero_max_elapsed() {
        let result = retry().max_elapsed(Duration::ZERO).validate();
        assert_eq!(result.unwrap_err().key(), "retry.max_elapsed");
    }

    #[test]
    fn validate_rejects_invalid_budget_ratio() {
        for ratio in [-0.01, 1.01, f64::INFINITY, f64::NEG_INFINITY, f64::NAN] {
            let result = retry().budget(RetryBudgetConfig::ratio(ratio)).validate();
            assert_eq!(
                result.unwrap_err().key(),
                "retry.budget.ratio",
                "ratio {ratio}"
            );
        }
    }

    #[test]
    fn validate_rejects_empty_budget() {
        for ratio in [0.0, 1e-9] {
            let budget = RetryBudgetConfig::ratio(ratio).min_per_second(0);
            let result = retry().budget(budget).validate();
            assert_eq!(result.unwrap_err().key(), "retry.budget", "ratio {ratio}");
        }
    }

    #[test]
    fn error_messages_include_values() {
        let error = retry().max_attempts(101).validate().unwrap_err();
        let expected = "invalid setting `retry.max_attempts`: 101 exceeds the maximum of 100";
        assert_eq!(error.to_string(), expected);

        let range = Duration::from_millis(2)..=Duration::from_millis(1);
        let error = RetryConfig::exponential(range).validate().unwrap_err();
        let expected = "invalid setting `retry.backoff.max`: \
                        the backoff's minimum 2ms exceeds its maximum 1ms";
        assert_eq!(error.to_string(), expected);
    }
}
