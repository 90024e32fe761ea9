//! Which calls a breaker's sliding window counts (F1, F2).

use greenroom_resilience::Classification;
use greenroom_resilience::breaker::{BreakerState, CircuitBreaker, CircuitBreakerConfig, Window};
use tower::{Layer as _, service_fn};
use tower_resilience::circuitbreaker::{CircuitBreakerLayer, CircuitState};

use crate::support::{ServiceDown, call_when_ready, echo};

const HEALTHY_CALLS: usize = 10_000;
const MAX_FAILURES: usize = 2 * HEALTHY_CALLS;

/// Creates a breaker that opens at a 50% failure rate over the last 100 calls, minimum 10 calls.
fn greenroom() -> CircuitBreaker {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::calls(100))
        .min_calls(10);
    CircuitBreaker::new(config, 1).expect("the config is valid")
}

/// Returns the number of failures needed to open the breaker after `successes` successful calls.
fn failures_until_greenroom_opens(successes: usize) -> usize {
    let breaker = greenroom();
    let call = |classification| {
        let permit = breaker.try_acquire().expect("the breaker is closed");
        breaker.record(permit, classification, None);
    };
    (0..successes).for_each(|_| call(Classification::Success));
    let until_open = (1..=MAX_FAILURES).find(|_| {
        call(Classification::Unknown);
        breaker.state() == BreakerState::Open
    });
    until_open.expect("the breaker opens")
}

async fn failures_until_tower_resilience_opens(successes: usize) -> usize {
    let layer = CircuitBreakerLayer::builder()
        .failure_rate_threshold(0.5)
        .sliding_window_size(100)
        .minimum_number_of_calls(10)
        .build()
        .expect("the config is valid");
    let mut breaker = layer.layer(service_fn(echo));
    for _ in 0..successes {
        call_when_ready(&mut breaker, Ok(1))
            .await
            .expect("the breaker is closed");
    }
    for failures in 1..=MAX_FAILURES {
        call_when_ready(&mut breaker, Err(ServiceDown))
            .await
            .expect_err("the call fails");
        if breaker.state_sync() == CircuitState::Open {
            return failures;
        }
    }
    panic!("the breaker did not open")
}

#[tokio::test]
async fn tower_resilience_window_never_drops_old_calls() {
    let failures = failures_until_tower_resilience_opens(HEALTHY_CALLS).await;
    assert_eq!(failures, HEALTHY_CALLS, "should count all earlier calls");
}

#[tokio::test(start_paused = true)]
async fn greenroom_counts_only_calls_in_the_sliding_window() {
    assert_eq!(failures_until_greenroom_opens(HEALTHY_CALLS), 50);
    assert_eq!(failures_until_greenroom_opens(100), 50);
}

#[tokio::test]
async fn tower_resilience_ignores_min_calls_until_the_window_is_full() {
    let failures = failures_until_tower_resilience_opens(0).await;
    assert_eq!(failures, 100, "should ignore the minimum of 10 calls");
}

#[tokio::test(start_paused = true)]
async fn greenroom_evaluates_the_failure_rate_at_min_calls() {
    assert_eq!(failures_until_greenroom_opens(0), 10);
}
