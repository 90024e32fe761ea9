//! [`RetryConfig::decide`]: determines whether and when to retry a failed attempt.

use std::fmt;
use std::time::Duration;

use rand_core::Rng;

use super::budget::RetryBudget;
use super::config::RetryConfig;
use crate::call_effect::Outcome;

/// A description of a failed attempt and its call: the input to [`RetryConfig::decide`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedAttempt {
    /// The attempt number, starting at 1. The backoff treats 0 as 1.
    pub number: u32,
    /// The outcome of the attempt, which indicates whether it may have taken effect.
    pub outcome: Outcome,
    /// Whether the call is idempotent, that is, safe to execute more than once.
    pub idempotent: bool,
    /// Whether the caller's own pipeline rejected the attempt before it was sent, for example
    /// because of an open circuit breaker or a full bulkhead.
    pub rejected_by_pipeline: bool,
    /// The delay requested by the server's `Retry-After` or by the pipeline's rejection, if any.
    pub retry_after: Option<Duration>,
    /// Whether a server's `retry_after` replaces the backoff delay instead of being added to it, as
    /// gRPC's pushback does.
    pub retry_after_replaces_backoff: bool,
    /// The time since the start of the first attempt.
    pub elapsed: Duration,
    /// The time until the call's deadline, or `None` if it has no deadline.
    pub remaining: Option<Duration>,
    /// The delay that preceded this attempt, or `None` for the first attempt.
    pub previous_delay: Option<Duration>,
    /// The current time, measured from the origin that the retry budget uses.
    pub now: Duration,
}

impl FailedAttempt {
    /// Creates a description of attempt `number` with the given `outcome`. The call is not
    /// idempotent and has no `Retry-After`, no deadline and no elapsed time.
    #[must_use]
    pub const fn new(number: u32, outcome: Outcome) -> Self {
        Self {
            number,
            outcome,
            idempotent: false,
            rejected_by_pipeline: false,
            retry_after: None,
            retry_after_replaces_backoff: false,
            elapsed: Duration::ZERO,
            remaining: None,
            previous_delay: None,
            now: Duration::ZERO,
        }
    }

    fn is_safe_to_retry(&self) -> bool {
        match self.outcome {
            Outcome::Done => false,
            Outcome::Refused => true,
            Outcome::Unknown => self.idempotent,
        }
    }

    /// Returns whether the server's `retry_after` is the whole delay.
    const fn skips_backoff(&self) -> bool {
        self.retry_after_replaces_backoff
            && self.retry_after.is_some()
            && !self.rejected_by_pipeline
    }

    fn fits_deadline(&self, delay: Duration) -> bool {
        self.remaining.is_none_or(|remaining| delay < remaining)
    }
}

/// The decision whether to retry a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a `Retry` decision has already been charged to the retry budget"]
pub enum Decision {
    /// Retry the call after a delay.
    Retry {
        /// The delay before the retry, measured from the decision.
        delay: Duration,
    },
    /// Return the error to the caller without retrying.
    GiveUp(GiveUpReason),
}

/// The reason why a call is not retried. If several apply, the first in this list is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GiveUpReason {
    /// The call was executed, or it may have been and is not idempotent, so a retry could duplicate
    /// its effect.
    NotRetryable,
    /// The call's own pipeline rejected the attempt, for example because a circuit breaker is open.
    /// Such a rejection is retried only if the call has a deadline, and the rejection has a
    /// retry-after time that ends before it and does not exceed
    /// [`max_retry_after`](RetryConfig::max_retry_after).
    RejectedByPipeline,
    /// The service asked for a delay that exceeds
    /// [`max_retry_after`](RetryConfig::max_retry_after).
    RetryAfterTooLong,
    /// The call has used all of its [`max_attempts`](RetryConfig::max_attempts).
    AttemptsExhausted,
    /// The retry would start at or after [`max_elapsed`](RetryConfig::max_elapsed).
    MaxElapsedExceeded,
    /// The deadline would expire before or when the delay ends, leaving no time for the retry.
    DeadlineTooNear,
    /// The [retry budget](RetryConfig::budget) is exhausted.
    BudgetExhausted,
}

/// Formats the reason in lower case, for example `attempts exhausted`.
impl fmt::Display for GiveUpReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Use `pad` instead of `write_str` to support width and alignment.
        f.pad(match self {
            Self::NotRetryable => "not safe to retry",
            Self::RejectedByPipeline => "rejected by the pipeline",
            Self::RetryAfterTooLong => "requested delay too long",
            Self::AttemptsExhausted => "attempts exhausted",
            Self::MaxElapsedExceeded => "maximum elapsed time exceeded",
            Self::DeadlineTooNear => "deadline expires before the next attempt",
            Self::BudgetExhausted => "budget exhausted",
        })
    }
}

impl RetryConfig {
    /// Returns the delay that `retry_after` requires before a retry, or why there is no retry. It
    /// is never shortened, because an earlier retry would be refused again.
    fn min_delay(&self, failed: &FailedAttempt) -> Result<Duration, GiveUpReason> {
        let is_acceptable = |delay: &Duration| *delay <= self.max_retry_after;
        if !failed.rejected_by_pipeline {
            let requested = Some(failed.retry_after.unwrap_or_default());
            return requested
                .filter(is_acceptable)
                .ok_or(GiveUpReason::RetryAfterTooLong);
        }

        // A caller without a deadline has not opted in to waiting for the pipeline.
        let is_in_time = |delay: &Duration| failed.remaining.is_some_and(|left| *delay < left);
        let requested = failed.retry_after.filter(is_acceptable).filter(is_in_time);
        requested.ok_or(GiveUpReason::RejectedByPipeline)
    }
}

impl RetryConfig {
    /// Creates a [`RetryBudget`] for this policy, or returns `None` if the budget is disabled.
    ///
    /// Share it among all calls to the same service. A budget created per call does not limit the
    /// total load.
    #[must_use]
    #[doc(hidden)]
    pub fn new_budget(&self) -> Option<RetryBudget> {
        Some(RetryBudget::new(self.budget?).with_reserve_for(self.total_attempts()))
    }

    /// Decides whether to retry the `failed` attempt, and after what delay.
    ///
    /// The delay is the backoff delay, sampled with `rng`, plus the attempt's `retry_after`. Adding
    /// the two, instead of taking the larger, keeps clients that received the same `Retry-After`
    /// from retrying at once. With
    /// [`retry_after_replaces_backoff`](FailedAttempt::retry_after_replaces_backoff), it is the
    /// whole delay.
    ///
    /// `budget` is checked last, so it is charged only if the decision is to retry. Pass `None` to
    /// skip the check. The caller must [`deposit`](RetryBudget::deposit) each call. If a call is
    /// dropped during its delay, the caller must also [`refund`](RetryBudget::refund) the
    /// withdrawal made at [`now`](FailedAttempt::now).
    ///
    /// Consumes at most one value from `rng`, and none if the decision does not depend on the
    /// delay. Do not give clones of one generator to different calls: they would get the same
    /// delays and retry at the same time.
    #[doc(hidden)]
    pub fn decide(
        &self,
        failed: &FailedAttempt,
        budget: Option<&mut RetryBudget>,
        rng: &mut (impl Rng + ?Sized),
    ) -> Decision {
        if !failed.is_safe_to_retry() {
            return Decision::GiveUp(GiveUpReason::NotRetryable);
        }

        let min_delay = match self.min_delay(failed) {
            Ok(delay) => delay,
            Err(reason) => return Decision::GiveUp(reason),
        };

        if failed.number >= self.max_attempts {
            return Decision::GiveUp(GiveUpReason::AttemptsExhausted);
        }

        let delay = if failed.skips_backoff() {
            min_delay
        } else {
            let retries = failed.number.saturating_sub(1);
            let backoff = self
                .backoff
                .delay_with_rng(retries, failed.previous_delay, rng);
            min_delay.saturating_add(backoff)
        };

        let start = failed.elapsed.saturating_add(delay);
        if self.max_elapsed.is_some_and(|max| start >= max) {
            return Decision::GiveUp(GiveUpReason::MaxElapsedExceeded);
        }

        if !failed.fits_deadline(delay) {
            return Decision::GiveUp(GiveUpReason::DeadlineTooNear);
        }

        let is_within_budget = budget.is_none_or(|budget| budget.try_withdraw(failed.now));
        if !is_within_budget {
            return Decision::GiveUp(GiveUpReason::BudgetExhausted);
        }

        Decision::Retry { delay }
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::SeedableRng;

    use super::*;
    use crate::backoff::Jitter;
    use crate::retry::RetryBudgetConfig;
    use crate::test_support::ms;

    const DELAY: Duration = Duration::from_millis(100);

    /// All reasons, in order of precedence.
    const REASONS: [GiveUpReason; 7] = [
        GiveUpReason::NotRetryable,
        GiveUpReason::RejectedByPipeline,
        GiveUpReason::RetryAfterTooLong,
        GiveUpReason::AttemptsExhausted,
        GiveUpReason::MaxElapsedExceeded,
        GiveUpReason::DeadlineTooNear,
        GiveUpReason::BudgetExhausted,
    ];

    fn retry() -> RetryConfig {
        RetryConfig::constant(DELAY).jitter(Jitter::None)
    }

    fn refused() -> FailedAttempt {
        FailedAttempt::new(1, Outcome::Refused)
    }

    fn decide(retry: &RetryConfig, failed: FailedAttempt) -> Decision {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        retry.decide(&failed, retry.new_budget().as_mut(), &mut rng)
    }

    fn retry_in(delay: Duration) -> Decision {
        Decision::Retry { delay }
    }

    #[test]
    fn only_a_delay_from_the_server_replaces_the_backoff() {
        let pushback = FailedAttempt {
            retry_after: Some(ms(7)),
            retry_after_replaces_backoff: true,
            remaining: Some(ms(1000)),
            ..refused()
        };
        assert_eq!(decide(&retry(), pushback), retry_in(ms(7)));

        let without_delay = FailedAttempt {
            retry_after: None,
            ..pushback
        };
        assert_eq!(decide(&retry(), without_delay), retry_in(DELAY));

        let rejected = FailedAttempt {
            rejected_by_pipeline: true,
            ..pushback
        };
        assert_eq!(decide(&retry(), rejected), retry_in(DELAY + ms(7)));
    }

    #[test]
    fn first_applicable_give_up_reason_is_reported() {
        for set in 0_u32..1 << REASONS.len() {
            let is_selected = |reason: &&GiveUpReason| {
                let index = REASONS.iter().position(|candidate| candidate == *reason);
                index.is_some_and(|index| set >> index & 1 == 1)
            };
            let mut retry = retry().max_elapsed(ms(1_000));
            let mut failed = refused();
            failed.remaining = Some(DELAY + ms(1));

            for reason in REASONS.iter().filter(is_selected) {
                match reason {
                    GiveUpReason::NotRetryable => failed.outcome = Outcome::Unknown,
                    GiveUpReason::RejectedByPipeline => failed.rejected_by_pipeline = true,
                    GiveUpReason::RetryAfterTooLong => failed.retry_after = Some(ms(30_001)),
                    GiveUpReason::AttemptsExhausted => failed.number = 3,
                    GiveUpReason::MaxElapsedExceeded => failed.elapsed = ms(900),
                    GiveUpReason::DeadlineTooNear => failed.remaining = Some(DELAY),
                    GiveUpReason::BudgetExhausted => {
                        retry = retry.budget(RetryBudgetConfig::ratio(0.2).min_per_second(0));
                    }
                }
            }

            let expected = REASONS.iter().find(is_selected);
            let expected =
                expected.map_or_else(|| retry_in(DELAY), |reason| Decision::GiveUp(*reason));
            assert_eq!(decide(&retry, failed), expected, "{failed:?}");
        }
    }

    #[test]
    fn retries_only_refused_or_idempotent_unknown_outcomes() {
        let table = [
            (Outcome::Refused, false, true),
            (Outcome::Refused, true, true),
            (Outcome::Unknown, false, false),
            (Outcome::Unknown, true, true),
            (Outcome::Done, false, false),
            (Outcome::Done, true, false),
        ];

        for (outcome, idempotent, retried) in table {
            let failed = FailedAttempt {
                idempotent,
                ..FailedAttempt::new(1, outcome)
            };

            let expected = if retried {
                retry_in(DELAY)
            } else {
                Decision::GiveUp(GiveUpReason::NotRetryable)
            };
            let decision = decide(&retry(), failed);
            assert_eq!(decision, expected, "{outcome}, idempotent: {idempotent}");
        }
    }

    #[test]
    fn max_attempts_includes_first_attempt() {
        let exhausted = Decision::GiveUp(GiveUpReason::AttemptsExhausted);
        let table = [
            (1, 1, exhausted),
            (2, 1, retry_in(DELAY)),
            (2, 2, exhausted),
            (3, 2, retry_in(DELAY)),
            (3, 4, exhausted),
            (0, 0, exhausted),
            (1, 0, retry_in(DELAY)),
            (u32::MAX, u32::MAX - 1, retry_in(DELAY)),
            (u32::MAX, u32::MAX, exhausted),
        ];

        for (attempts, number, expected) in table {
            let failed = FailedAttempt {
                number,
                ..refused()
            };
            let decision = decide(&retry().max_attempts(attempts), failed);
            assert_eq!(decision, expected, "attempt {number} of {attempts}");
        }
    }

    #[test]
    fn retry_delays_follow_backoff_from_first_step() {
        let retry = RetryConfig::exponential(ms(10)..=ms(50))
            .jitter(Jitter::None)
            .max_attempts(9);
        for (number, delay) in [(1, 10), (2, 20), (3, 40), (4, 50), (5, 50)] {
            let failed = FailedAttempt {
                number,
                ..refused()
            };
            assert_eq!(
                decide(&retry, failed),
                retry_in(ms(delay)),
                "attempt {number}"
            );
        }
    }

    #[test]
    fn previous_delay_is_passed_to_backoff() {
        let retry = RetryConfig::exponential(ms(10)..=ms(100_000)).jitter(Jitter::Decorrelated);
        let delay = |previous_delay| {
            let failed = FailedAttempt {
                previous_delay,
                ..refused()
            };
            decide(&retry, failed)
        };
        assert_ne!(delay(None), delay(Some(ms(50_000))));
    }

    #[test]
    fn retry_after_is_added_to_delay_up_to_max() {
        let retry = retry().max_retry_after(ms(2_000));
        let table = [(0, 100), (1, 101), (1_500, 1_600), (2_000, 2_100)];

        for (requested, delay) in table {
            let failed = FailedAttempt {
                retry_after: Some(ms(requested)),
                ..refused()
            };
            assert_eq!(
                decide(&retry, failed),
                retry_in(ms(delay)),
                "`Retry-After` of {requested} ms"
            );
        }
    }

    #[test]
    fn jitter_spreads_callers_with_same_retry_after() {
        let retry = RetryConfig::constant(DELAY).no_budget();
        let failed = FailedAttempt {
            retry_after: Some(ms(2_000)),
            ..refused()
        };
        let decision = |seed| retry.decide(&failed, None, &mut ChaCha8Rng::seed_from_u64(seed));
        assert_ne!(decision(1), decision(2));
    }

    #[test]
    fn pipeline_rejection_is_retried_only_if_retry_after_fits() {
        let give_up = Decision::GiveUp(GiveUpReason::RejectedByPipeline);
        let too_near = Decision::GiveUp(GiveUpReason::DeadlineTooNear);
        let table = [
            (None, None, give_up),
            (None, Some(60_000), give_up),
            (Some(500), None, give_up),
            (Some(500), Some(601), retry_in(ms(600))),
            (Some(500), Some(600), too_near),
            (Some(500), Some(501), too_near),
            (Some(500), Some(500), give_up),
            (Some(2_000), Some(60_000), retry_in(ms(2_100))),
            (Some(2_001), Some(60_000), give_up),
        ];

        let retry = retry().max_retry_after(ms(2_000));
        for (requested, remaining, expected) in table {
            let failed = FailedAttempt {
                rejected_by_pipeline: true,
                retry_after: requested.map(ms),
                remaining: remaining.map(ms),
                ..refused()
            };
            assert_eq!(
                decide(&retry, failed),
                expected,
                "retry after {requested:?} ms with {remaining:?} ms remaining"
            );
        }
    }

    #[test]
    fn retry_requires_deadline_beyond_delay() {
        let too_near = Decision::GiveUp(GiveUpReason::DeadlineTooNear);
        let nano = Duration::from_nanos(1);
        let table = [
            (Duration::ZERO, too_near),
            (DELAY - nano, too_near),
            (DELAY, too_near),
            (DELAY + nano, retry_in(DELAY)),
        ];

        for (remaining, expected) in table {
            let failed = FailedAttempt {
                remaining: Some(remaining),
                ..refused()
            };
            assert_eq!(decide(&retry(), failed), expected, "{remaining:?} left");
        }
    }

    #[test]
    fn expired_deadline_prevents_zero_delay_retry() {
        let retry = RetryConfig::constant(Duration::ZERO);
        let failed = FailedAttempt {
            remaining: Some(Duration::ZERO),
            ..refused()
        };
        assert_eq!(
            decide(&retry, failed),
            Decision::GiveUp(GiveUpReason::DeadlineTooNear)
        );
        assert_eq!(decide(&retry, refused()), retry_in(Duration::ZERO));
    }

    #[test]
    fn max_elapsed_includes_next_delay() {
        let retry = retry().max_elapsed(ms(1_000));
        let too_long = Decision::GiveUp(GiveUpReason::MaxElapsedExceeded);
        let table = [
            (ms(899), retry_in(DELAY)),
            (ms(900), too_long),
            (ms(1_001), too_long),
            (Duration::MAX, too_long),
        ];

        for (elapsed, expected) in table {
            let failed = FailedAttempt {
                elapsed,
                ..refused()
            };
            assert_eq!(decide(&retry, failed), expected, "{elapsed:?}");
        }
    }

    #[test]
    fn max_durations_do_not_overflow() {
        let retry = RetryConfig::constant(Duration::MAX)
            .jitter(Jitter::None)
            .max_retry_after(Duration::MAX);

        let failed = FailedAttempt {
            retry_after: Some(Duration::MAX),
            elapsed: Duration::MAX,
            now: Duration::MAX,
            ..refused()
        };
        assert_eq!(decide(&retry, failed), retry_in(Duration::MAX));
    }

    #[test]
    fn budget_is_charged_at_decision_time() {
        let retry = retry().budget(RetryBudgetConfig::ratio(0.0).min_per_second(1));
        let mut budget = retry.new_budget();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let empty = Decision::GiveUp(GiveUpReason::BudgetExhausted);
        for (now, expected) in [(0, retry_in(DELAY)), (900, empty), (1_000, retry_in(DELAY))] {
            let failed = FailedAttempt {
                now: ms(now),
                ..refused()
            };
            let decision = retry.decide(&failed, budget.as_mut(), &mut rng);
            assert_eq!(decision, expected, "at {now} ms");
        }
    }

    #[test]
    fn budget_is_skipped_when_none_is_passed() {
        let retry = retry().budget(RetryBudgetConfig::ratio(0.0).min_per_second(0));
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        assert_eq!(retry.decide(&refused(), None, &mut rng), retry_in(DELAY));
    }

    #[test]
    fn reasons_display_in_lower_case_and_honour_width() {
        for reason in REASONS {
            assert!(!reason.to_string().contains(char::is_uppercase), "{reason}");
        }
        assert_eq!(
            format!("[{:<17}]", GiveUpReason::BudgetExhausted),
            "[budget exhausted ]"
        );
    }
}
