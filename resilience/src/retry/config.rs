//! [`Retry`]: how often and when a call is repeated, as a value.

use std::ops::RangeInclusive;
use std::time::Duration;

use thiserror::Error;

use super::budget::{RetryBudget, RetryBudgetConfig};
use crate::backoff::BackoffError;
use crate::backoff::{Backoff, Jitter};

/// The most attempts that [`Retry::check`] lets pass. A call that fails for the hundredth time does
/// not suffer from a passing fault; what must go on for ever is a loop over a
/// [`Backoff`](crate::Backoff) that somebody watches, and not a call that somebody waits for.
const MAX_ATTEMPTS: u32 = 100;

/// The attempts of a call unless set, the first one included. A passing fault is over by the third;
/// more of them mostly delay the error and load what is down.
const DEFAULT_MAX_ATTEMPTS: u32 = 3;

/// The longest `Retry-After` that is waited for unless set. Behind a longer pause there rarely
/// stands anybody who still waits, and a wrong or hostile value must not park callers for days.
const DEFAULT_MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// How often and when a call that failed is repeated: a [`Backoff`], bounds and a [`Budget`].
///
/// A value without state. [`decide`](Self::decide) says what to do after a failed attempt; the
/// counting of the budget is in the [`Ledger`] that [`ledger`](Self::ledger) makes.
///
/// Building one cannot fail. Whoever takes one from a user calls [`check`](Self::check) and reports
/// its error; one that was not checked still never panics.
///
/// | default | why |
/// | --- | --- |
/// | [full jitter](Jitter::Full) | callers that failed together come back apart |
/// | 3 [attempts](Self::attempts), the first one included | a passing fault is over by the third |
/// | no bound on the [elapsed time](Self::max_elapsed) | attempts and the deadline bound it already |
/// | a [budget](Self::budget) of 20 %, at least 3 a second | all calls together must not drown what is down |
/// | a [`Retry-After`](Self::retry_after_max) of up to 30 s | nobody waits longer, and a wrong value must not park callers |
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
/// # Ok::<(), greenroom_resilience::retry::RetryConfigError>(())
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
    pub(super) max_elapsed: Option<Duration>,
    pub(super) budget: Option<RetryBudgetConfig>,
    pub(super) max_retry_after: Duration,
}

impl RetryConfig {
    /// Waits [exponentially longer](Backoff::exponential) before each repeat, from the start of the
    /// range up to its end, doubling.
    pub const fn exponential(range: RangeInclusive<Duration>) -> Self {
        Self::backoff(Backoff::exponential(range))
    }

    /// Waits up to the [same delay](Backoff::constant) before each repeat. Zero means no pause.
    pub const fn constant(delay: Duration) -> Self {
        Self::backoff(Backoff::constant(delay))
    }

    /// Waits longer before each repeat by the [Fibonacci numbers](Backoff::fibonacci), from the
    /// start of the range up to its end.
    pub const fn fibonacci(range: RangeInclusive<Duration>) -> Self {
        Self::backoff(Backoff::fibonacci(range))
    }

    /// Waits by any [`Backoff`], for instance one with a factor of its own.
    pub const fn backoff(backoff: Backoff) -> Self {
        Self {
            backoff,
            max_attempts: DEFAULT_MAX_ATTEMPTS,
            max_elapsed: None,
            budget: Some(RetryBudgetConfig::DEFAULT),
            max_retry_after: DEFAULT_MAX_RETRY_AFTER,
        }
    }

    /// Sets how the delays are spread. [`Jitter::Full`] by default, or what the
    /// [`Backoff`] given to [`backoff`](Self::backoff) has.
    pub fn jitter(mut self, jitter: Jitter) -> Self {
        self.backoff = self.backoff.jitter(jitter);
        self
    }

    /// Sets how many attempts there may be in all, the first one included: 1 never repeats. 3 by
    /// default, and at most 100.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts;
        self
    }

    /// Sets the time, counted from the start of the first attempt, within which a repeat begins.
    /// It counts attempts and pauses alike. Unset by default: the number of attempts and the
    /// deadline of the call are bounds already.
    ///
    /// It ends no attempt that runs; a time-out does.
    pub const fn max_elapsed(mut self, max: Duration) -> Self {
        self.max_elapsed = Some(max);
        self
    }

    /// Sets how many repeats all calls together may cause: 20 %, and at least 3 a second, by
    /// default. It is what keeps repeats from finishing off a service that is down.
    pub const fn budget(mut self, budget: RetryBudgetConfig) -> Self {
        self.budget = Some(budget);
        self
    }

    /// Repeats without a budget: each call may use all its attempts, and a service that fails every
    /// call gets a multiple of its usual load. For callers that are bounded otherwise, such as a
    /// single batch job.
    pub const fn no_budget(mut self) -> Self {
        self.budget = None;
        self
    }

    /// Sets the longest `Retry-After` that a server may impose; a longer one counts as this.
    /// 30 s by default.
    ///
    /// Zero ignores what servers say. A rejection by the own pipeline, which knows its time and is
    /// not obeyed by coming earlier, is not repeated if it asks for longer than this.
    pub const fn max_retry_after(mut self, max: Duration) -> Self {
        self.max_retry_after = max;
        self
    }

    /// How many attempts one call may have.
    pub(crate) const fn attempt_limit(&self) -> u32 {
        self.max_attempts
    }

    /// The longest that the pauses of one call can be, one after the other.
    pub(crate) fn max_delays(&self) -> impl Iterator<Item = Duration> {
        let mut previous = None;
        (1..self.max_attempts).map(move |number| {
            let delay = self.backoff.delay(number - 1, previous, 1.0);
            previous = Some(delay);
            delay
        })
    }

    /// A new [`Ledger`] for this policy's budget, `None` without a budget.
    ///
    /// One is shared by all calls to the same place. A ledger made for each call limits nothing.
    #[must_use]
    pub fn new_budget(&self) -> Option<RetryBudget> {
        self.budget.map(RetryBudget::new)
    }
}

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

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn defaults_match_documentation() {
        let retry = RetryConfig::constant(ms(5));
        let explicit = RetryConfig::backoff(Backoff::constant(ms(5)).jitter(Jitter::Full))
            .max_attempts(3)
            .budget(RetryBudgetConfig::ratio(0.2).min_per_second(3))
            .max_retry_after(Duration::from_secs(30));
        assert_eq!(retry, explicit);
        assert_eq!(retry.max_elapsed, None);
    }

    #[test]
    fn constructors_use_matching_backoff() {
        let range = ms(5)..=ms(90);
        let expected = RetryConfig::backoff(Backoff::exponential(range.clone()));
        assert_eq!(RetryConfig::exponential(range.clone()), expected);
        let expected = RetryConfig::backoff(Backoff::fibonacci(range.clone()));
        assert_eq!(RetryConfig::fibonacci(range), expected);
    }

    #[test]
    fn jitter_changes_only_backoff_jitter() {
        let backoff = Backoff::exponential(ms(5)..=ms(90)).factor(3.0);
        let retry = RetryConfig::backoff(backoff.clone())
            .max_attempts(7)
            .jitter(Jitter::Equal);
        assert_eq!(
            retry,
            RetryConfig::backoff(backoff.jitter(Jitter::Equal)).max_attempts(7)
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
