//! [`RetryConfigError`]: what can be wrong with a retry policy, and the check for it.

use std::time::Duration;

use thiserror::Error;

use super::config::RetryConfig;
use crate::backoff::BackoffError;

/// The most attempts that [`Retry::check`] lets pass. A call that fails for the hundredth time does
/// not suffer from a passing fault; what must go on for ever is a loop over a
/// [`Backoff`](crate::Backoff) that somebody watches, and not a call that somebody waits for.
const MAX_ATTEMPTS: u32 = 100;

/// Why [`Retry::check`](Retry::check) refused a policy.
///
/// Compares by value, so an error about a share that is NaN does not equal itself.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum RetryConfigError {
    /// The backoff makes no sense; the inner error says what to do.
    #[error("retry has no usable delays: {0}")]
    Backoff(#[from] BackoffError),
    /// No attempt is allowed, not even the first. Attempts count the first one: say 1 to repeat
    /// nothing.
    #[error("retry allows zero attempts; the first one counts, so at least 1 is needed")]
    ZeroAttempts,
    /// More attempts than one call may ever have. Lower them, or repeat outside of a call.
    #[error("retry allows {attempts} attempts, more than the {max} that a call may have")]
    TooManyAttempts {
        /// The attempts as given.
        attempts: u32,
        /// The most there may be.
        max: u32,
    },
    /// The time within which a repeat must begin is zero, so none ever would. Say 1 attempt if that
    /// is meant.
    #[error("retry has a maximal elapsed time of zero, within which nothing can be repeated")]
    ZeroMaxElapsed,
    /// The budget's share is not one. Give a number from 0 to 1: 0.2 is one repeat for five calls.
    /// For more than one repeat a call, leave the budget out with
    /// [`no_budget`](Retry::no_budget).
    #[error("retry budget's share {ratio} is not between 0 and 1")]
    InvalidBudgetRatio {
        /// The share as given.
        ratio: f64,
    },
    /// The budget grants nothing: neither a share of the calls nor any repeat a second. The share
    /// counts in millionths. Raise one of the two, or say 1 attempt if nothing is to be repeated.
    #[error("retry budget grants nothing: its share and its repeats a second are both zero")]
    EmptyBudget,
}

impl RetryConfig {
    /// Says whether this policy makes sense. For whoever takes one from a user.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`RetryConfigError`]:
    ///
    /// - [`Backoff`](RetryConfigError::Backoff): the backoff's own [check](crate::Backoff::check) fails,
    ///   for instance since its range is inverted.
    /// - [`ZeroAttempts`](RetryConfigError::ZeroAttempts): not even the first attempt is allowed.
    /// - [`TooManyAttempts`](RetryConfigError::TooManyAttempts): more than 100.
    /// - [`ZeroMaxElapsed`](RetryConfigError::ZeroMaxElapsed): no repeat could ever begin.
    /// - [`InvalidShare`](RetryConfigError::InvalidShare): below 0, above 1 or NaN.
    /// - [`EmptyBudget`](RetryConfigError::EmptyBudget): no share and no floor.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::RetryConfig;
    /// use greenroom_resilience::retry::RetryConfigError;
    ///
    /// let retry = RetryConfig::constant(Duration::from_millis(5)).max_attempts(0);
    /// assert_eq!(retry.validate(), Err(RetryConfigError::ZeroAttempts));
    /// ```
    pub fn validate(&self) -> Result<(), RetryConfigError> {
        self.backoff.validate()?;
        if self.max_attempts == 0 {
            return Err(RetryConfigError::ZeroAttempts);
        }
        if self.max_attempts > MAX_ATTEMPTS {
            return Err(RetryConfigError::TooManyAttempts {
                attempts: self.max_attempts,
                max: MAX_ATTEMPTS,
            });
        }
        if self.max_elapsed == Some(Duration::ZERO) {
            return Err(RetryConfigError::ZeroMaxElapsed);
        }
        if let Some(budget) = self.budget {
            if let Some(ratio) = budget.invalid_ratio() {
                return Err(RetryConfigError::InvalidBudgetRatio { ratio });
            }
            if budget.is_empty() {
                return Err(RetryConfigError::EmptyBudget);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retry::RetryBudgetConfig;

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
        let (min, max) = (Duration::from_secs(2), Duration::from_secs(1));
        let inverted = BackoffError::InvertedRange { min, max };
        for retry in [
            RetryConfig::exponential(min..=max),
            RetryConfig::fibonacci(min..=max),
        ] {
            assert_eq!(retry.validate(), Err(RetryConfigError::Backoff(inverted)));
        }
    }

    #[test]
    fn validate_rejects_zero_attempts() {
        assert_eq!(
            retry().max_attempts(0).validate(),
            Err(RetryConfigError::ZeroAttempts)
        );
    }

    #[test]
    fn validate_rejects_too_many_attempts() {
        for attempts in [MAX_ATTEMPTS + 1, u32::MAX] {
            let max = MAX_ATTEMPTS;
            assert_eq!(
                retry().max_attempts(attempts).validate(),
                Err(RetryConfigError::TooManyAttempts { attempts, max })
            );
        }
    }

    #[test]
    fn validate_rejects_zero_max_elapsed() {
        let result = retry().max_elapsed(Duration::ZERO).validate();
        assert_eq!(result, Err(RetryConfigError::ZeroMaxElapsed));
    }

    #[test]
    fn validate_rejects_invalid_budget_ratio() {
        for ratio in [-0.01, 1.01, f64::INFINITY, f64::NEG_INFINITY, f64::NAN] {
            let result = retry().budget(RetryBudgetConfig::ratio(ratio)).validate();
            assert!(
                matches!(result, Err(RetryConfigError::InvalidBudgetRatio { .. })),
                "share {ratio}"
            );
        }
    }

    #[test]
    fn validate_rejects_empty_budget() {
        for ratio in [0.0, 1e-9] {
            let budget = RetryBudgetConfig::ratio(ratio).min_per_second(0);
            let result = retry().budget(budget).validate();
            assert_eq!(result, Err(RetryConfigError::EmptyBudget), "share {ratio}");
        }
    }

    #[test]
    fn error_messages_include_values() {
        let error = retry().max_attempts(101).validate().unwrap_err();
        let expected = "retry allows 101 attempts, more than the 100 that a call may have";
        assert_eq!(error.to_string(), expected);
        let range = Duration::from_millis(2)..=Duration::from_millis(1);
        let error = RetryConfig::exponential(range).validate().unwrap_err();
        let expected = "retry has no usable delays: \
                        backoff range is inverted: minimum 2ms is longer than maximum 1ms";
        assert_eq!(error.to_string(), expected);
    }
}
