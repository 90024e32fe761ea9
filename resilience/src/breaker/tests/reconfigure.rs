//! Tests of the state that a breaker preserves when it is reconfigured.

use tokio::time::advance;

use super::*;
use crate::breaker::{BreakerState, CircuitBreaker, Window};

impl Harness {
    fn reconfigure(&mut self, config: CircuitBreakerConfig) {
        self.core.reconfigure(config, self.now);
    }
}

#[test]
fn reconfigure_keeps_remaining_open_duration() {
    let mut harness = Harness::new(two_failure_config());
    harness.fail(2);
    harness.now = ms(400);
    harness.reconfigure(CircuitBreakerConfig::failure_rate(0.5).open_duration(ms(9)));

    let rejection = harness.acquire().expect_err("the breaker is open");
    assert_eq!(rejection.retry_after, Some(ms(600)));

    harness.now = ms(1_000);
    let _trial = harness.acquire().expect("the breaker is half-open");
    assert_eq!(harness.core.state(), BreakerState::HalfOpen);
}

#[test]
fn reconfigure_keeps_size_of_running_trial() {
    let mut harness = Harness::new(two_failure_config());
    harness.fail(2);
    harness.now = ms(1_000);

    let first = harness.acquire().expect("the breaker is half-open");
    harness.reconfigure(two_failure_config().half_open(HalfOpen::Calls(50)));
    harness.record(first, Classification::Success);
    harness.succeed(1);
    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn new_threshold_applies_when_next_call_completes() {
    let mut harness = Harness::new(CircuitBreakerConfig::failure_rate(0.9).min_calls(4));
    harness.record_calls([
        Classification::Unknown,
        Classification::Success,
        Classification::Unknown,
    ]);

    let permit = harness.acquire().expect("the breaker is closed");
    harness.reconfigure(CircuitBreakerConfig::failure_rate(0.5).min_calls(4));
    assert_eq!(harness.core.state(), BreakerState::Closed);

    harness.record(permit, Classification::Success);
    assert_eq!(harness.core.state(), BreakerState::Open);
}

#[test]
fn reconfigure_keeps_consecutive_failures() {
    let mut harness = Harness::new(CircuitBreakerConfig::consecutive_failures(5));
    harness.fail(2);
    harness.reconfigure(CircuitBreakerConfig::consecutive_failures(3));
    harness.fail(1);
    assert_eq!(harness.core.state(), BreakerState::Open);
}

#[test]
fn reconfigure_keeps_open_backoff_progress() {
    let with_backoff = |limit| {
        let range = ms(100)..=ms(10_000);
        let backoff = crate::Backoff::exponential(range).jitter(crate::Jitter::None);
        CircuitBreakerConfig::consecutive_failures(limit).open_backoff(backoff)
    };
    let mut harness = Harness::new(with_backoff(2));
    harness.fail(2);
    harness.now = ms(100);
    harness.reconfigure(with_backoff(1));

    harness.fail(1);
    let rejection = harness.acquire().expect_err("the breaker has reopened");
    assert_eq!(rejection.retry_after, Some(ms(200)));
}

#[test]
fn changing_window_kind_clears_counts() {
    let mut harness = Harness::new(CircuitBreakerConfig::failure_rate(0.5));
    harness.fail(3);
    harness.reconfigure(CircuitBreakerConfig::failure_rate(0.5).window(Window::calls(50)));
    assert_eq!(harness.core.counts(harness.now).calls, 0);

    harness.fail(3);
    harness.reconfigure(CircuitBreakerConfig::failure_rate(0.5));
    assert_eq!(harness.core.counts(harness.now).calls, 0);
}

#[tokio::test(start_paused = true)]
async fn enabling_slow_calls_times_only_new_calls() {
    let count_based = CircuitBreakerConfig::failure_rate(1.0)
        .window(Window::calls(10))
        .min_calls(1);
    let breaker = CircuitBreaker::with_seed(count_based.clone(), 1).expect("the config is valid");
    let before = breaker.try_acquire().expect("the breaker is closed");
    let slow = count_based.slow_calls(ms(100), 1.0);
    breaker.reconfigure(slow).expect("the config is valid");
    advance(ms(500)).await;
    breaker.record(before, Classification::Success, None);
    assert_eq!(
        breaker.state(),
        BreakerState::Closed,
        "a call without a start time must not count as slow"
    );

    breaker
        .reconfigure(
            CircuitBreakerConfig::failure_rate(1.0)
                .slow_calls(ms(100), 0.5)
                .min_calls(1),
        )
        .expect("the config is valid");

    let after = breaker.try_acquire().expect("the breaker is closed");
    advance(ms(500)).await;
    breaker.record(after, Classification::Success, None);
    assert_eq!(breaker.state(), BreakerState::Open);
}

#[test]
fn invalid_config_leaves_breaker_unchanged() {
    let breaker = CircuitBreaker::with_seed(two_failure_config(), 1).expect("the config is valid");
    let before = format!("{breaker:?}");
    breaker
        .reconfigure(CircuitBreakerConfig::failure_rate(0.0))
        .expect_err("a failure rate of zero is invalid");
    assert_eq!(format!("{breaker:?}"), before);
}
