//! Property tests for [`RetryConfig`], covering single decisions and whole retry loops.

use std::time::Duration;

use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::{Decision, FailedAttempt, RetryBudget, RetryBudgetConfig, RetryConfig};
use crate::backoff::{Backoff, Jitter};
use crate::call_effect::Outcome;

const JITTERS: [Jitter; 4] = [
    Jitter::None,
    Jitter::Full,
    Jitter::Equal,
    Jitter::Decorrelated,
];

const OUTCOMES: [Outcome; 3] = [Outcome::Done, Outcome::Refused, Outcome::Unknown];

fn any_duration() -> impl Strategy<Value = Duration> {
    prop_oneof![
        8 => (0_u64..5_000).prop_map(Duration::from_millis),
        1 => Just(Duration::ZERO),
        1 => Just(Duration::MAX),
    ]
}

prop_compose! {
    /// Generates an arbitrary retry configuration, which may be invalid.
    fn any_retry()(
        (a, b) in (any_duration(), any_duration()),
        schedule in 0..3,
        jitter in prop::sample::select(&JITTERS),
        attempts in prop_oneof![4 => 0_u32..8, 1 => Just(u32::MAX)],
        max_elapsed in prop::option::of(any_duration()),
        max_retry_after in any_duration(),
        ratio in prop_oneof![Just(0.2), any::<f64>()],
        min_per_second in 0_u32..4,
    ) -> RetryConfig {
        let backoff = match schedule {
            0 => Backoff::exponential(a..=b),
            1 => Backoff::fibonacci(a..=b),
            _ => Backoff::constant(a),
        };
        let retry = RetryConfig::new(backoff)
            .jitter(jitter)
            .max_attempts(attempts)
            .max_retry_after(max_retry_after)
            .budget(RetryBudgetConfig::ratio(ratio).min_per_second(min_per_second));
        match max_elapsed {
            Some(max) => retry.max_elapsed(max),
            None => retry,
        }
    }
}

prop_compose! {
    fn any_failure()(
        number in prop_oneof![8 => 0_u32..8, 1 => any::<u32>()],
        outcome in prop::sample::select(&OUTCOMES),
        (idempotent, rejected_by_pipeline) in any::<(bool, bool)>(),
        retry_after in prop::option::of(any_duration()),
        elapsed in any_duration(),
        remaining in prop::option::of(any_duration()),
        previous_delay in prop::option::of(any_duration()),
        now in any_duration(),
    ) -> FailedAttempt {
        FailedAttempt {
            retry_after_replaces_backoff: false,
            number,
            outcome,
            idempotent,
            rejected_by_pipeline,
            retry_after,
            elapsed,
            remaining,
            previous_delay,
            now,
        }
    }
}

/// Returns the budget's `Debug` output, which exposes its totals for comparison.
fn debug_string(budget: Option<&RetryBudget>) -> String {
    format!("{budget:?}")
}

/// Returns the backoff delays of a call whose attempts are all refused instantly.
fn delays(retry: &RetryConfig, rng: &mut ChaCha8Rng) -> Vec<Duration> {
    let mut delays = Vec::new();
    for number in 1.. {
        let failed = FailedAttempt {
            previous_delay: delays.last().copied(),
            ..FailedAttempt::new(number, Outcome::Refused)
        };
        match retry.decide(&failed, None, rng) {
            Decision::Retry { delay } => delays.push(delay),
            Decision::GiveUp(_) => break,
        }
    }

    delays
}

#[test]
fn different_seeds_give_different_delays() {
    let range = Duration::from_millis(50)..=Duration::from_secs(1);
    for jitter in [Jitter::Full, Jitter::Equal, Jitter::Decorrelated] {
        let retry = RetryConfig::exponential(range.clone()).jitter(jitter);
        let delays_for_seed = |seed| delays(&retry, &mut ChaCha8Rng::seed_from_u64(seed));
        let runs: Vec<_> = (0..50).map(delays_for_seed).collect();
        for (index, run) in runs.iter().enumerate() {
            assert!(
                !runs[..index].contains(run),
                "{jitter:?}: {run:?} must be unique"
            );
        }
    }
}

/// A policy that is cloned together with its generator, as tower's backoff maker is, would give
/// every call the same delays.
#[test]
fn cloned_configs_sharing_rng_give_different_delays() {
    let retry = RetryConfig::exponential(Duration::from_millis(50)..=Duration::from_secs(1));
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let runs: Vec<_> = (0..50).map(|_| delays(&retry.clone(), &mut rng)).collect();
    for (index, run) in runs.iter().enumerate() {
        assert!(!runs[..index].contains(run), "{run:?} must be unique");
    }
}

#[test]
fn budget_limits_extra_load_to_20_percent_during_outage() {
    let retry = RetryConfig::constant(Duration::ZERO);
    let mut rng = ChaCha8Rng::seed_from_u64(7);

    let mut budget = retry.new_budget().expect("there is a budget by default");
    let mut calls = 0_u32;
    let mut attempts = 0_u32;
    for millis in 0..60_000 {
        let now = Duration::from_millis(millis);
        budget.deposit(now);
        calls += 1;

        for number in 1.. {
            attempts += 1;
            let failed = FailedAttempt {
                now,
                ..FailedAttempt::new(number, Outcome::Refused)
            };

            let decision = retry.decide(&failed, Some(&mut budget), &mut rng);
            if matches!(decision, Decision::GiveUp(_)) {
                break;
            }
        }
    }

    assert!(
        calls * 119 < attempts * 100 && attempts * 100 < calls * 121,
        "expected about 1.2 attempts per call, got {attempts} for {calls} calls"
    );
}

proptest! {
    #[test]
    fn retry_decision_respects_all_limits(
        retry in any_retry(),
        failed in any_failure(),
        seed in any::<u64>(),
    ) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        if let Decision::Retry { delay } = retry.decide(&failed, None, &mut rng) {
            prop_assert!(failed.number < retry.max_attempts);
            prop_assert!(failed.remaining.is_none_or(|remaining| delay < remaining));
            let start = failed.elapsed.saturating_add(delay);
            prop_assert!(retry.max_elapsed.is_none_or(|max| start < max));
            let requested = failed.retry_after.unwrap_or_default();
            prop_assert!(delay >= requested);
            prop_assert!(failed.outcome != Outcome::Done);
            prop_assert!(failed.outcome == Outcome::Refused || failed.idempotent);
            if failed.rejected_by_pipeline {
                prop_assert!(failed.retry_after.is_some() && delay >= requested);
            }
        }
    }

    #[test]
    fn budget_is_charged_once_per_retry_and_never_on_give_up(
        retry in any_retry(),
        failed in any_failure(),
        calls in 0..20,
        seed in any::<u64>(),
    ) {
        let mut budget = retry.new_budget();
        if let Some(budget) = &mut budget {
            (0..calls).for_each(|_| budget.deposit(failed.now));
        }
        let mut expected = budget.clone();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let decision = retry.decide(&failed, budget.as_mut(), &mut rng);
        if let (Decision::Retry { .. }, Some(expected)) = (decision, &mut expected) {
            prop_assert!(expected.try_withdraw(failed.now));
        }
        prop_assert_eq!(debug_string(budget.as_ref()), debug_string(expected.as_ref()));
    }

    #[test]
    fn call_ends_before_its_deadline_and_within_its_attempts(
        retry in any_retry(),
        deadline in any_duration(),
        latency_ms in 1_u64..400,
        seed in any::<u64>(),
    ) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut now, mut attempts, mut previous_delay) = (Duration::ZERO, 0_u32, None);
        // Bound the loop, because `max_attempts` may be `u32::MAX`.
        while attempts < 1_000 {
            prop_assert!(attempts == 0 || now < deadline, "attempt at {:?}", now);
            prop_assert!(attempts == 0 || retry.max_elapsed.is_none_or(|max| now < max));
            attempts += 1;
            now = now.saturating_add(Duration::from_millis(latency_ms));
            let failed = FailedAttempt {
                elapsed: now,
                remaining: Some(deadline.saturating_sub(now)),
                previous_delay,
                now,
                ..FailedAttempt::new(attempts, Outcome::Refused)
            };
            match retry.decide(&failed, None, &mut rng) {
                Decision::Retry { delay } => {
                    now = now.saturating_add(delay);
                    previous_delay = Some(delay);
                }
                Decision::GiveUp(_) => break,
            }
        }
        prop_assert!(attempts <= retry.max_attempts.max(1));
    }

    #[test]
    fn same_seed_gives_same_decisions(
        retry in any_retry(),
        failures in prop::collection::vec(any_failure(), 0..20),
        seed in any::<u64>(),
    ) {
        let run = || {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut budget = retry.new_budget();
            let decide = |failed| retry.decide(failed, budget.as_mut(), &mut rng);
            failures.iter().map(decide).collect::<Vec<_>>()
        };
        prop_assert_eq!(run(), run());
    }
}
