//! Tests for the state that policies keep across updates, and for when new settings apply.

use tokio::time::advance;

use super::*;
use crate::breaker::{BreakerState, CircuitBreakerConfig, Window};
use crate::rate_limit::RateLimiterConfig;
use crate::retry::{RetryBudgetConfig, RetryConfig};

#[tokio::test(start_paused = true)]
async fn update_applies_to_every_handle() {
    let registry = Registry::new();
    let first = insert(&registry, builder());
    let second = registry
        .get("inventory")
        .expect("the pipeline is registered");
    update(&registry, builder().timeout(ms(80)));

    for pipeline in [first.clone(), first, second] {
        let result = pipeline
            .call(std::future::pending::<Result<u32, &str>>)
            .await;
        assert_eq!(reject_reason(result), Some(RejectReason::Timeout(ms(80))));
    }
}

#[tokio::test(start_paused = true)]
async fn open_breaker_stays_open_across_updates() {
    let registry = Registry::new();
    let breaker = CircuitBreakerConfig::consecutive_failures(2).open_duration(ms(1_000));
    let pipeline = insert(&registry, builder().circuit_breaker(breaker.clone()));
    for _ in 0..2 {
        fail(&pipeline).await.expect_err("the service is down");
    }

    let other = CircuitBreakerConfig::failure_rate(0.7)
        .window(Window::calls(100))
        .open_duration(ms(50));
    let outer_policies = builder()
        .timeout(ms(700))
        .non_idempotent()
        .retry(RetryConfig::constant(ms(5)).max_attempts(1));

    for breaker in [breaker, other] {
        advance(ms(300)).await;
        update(&registry, outer_policies.clone().circuit_breaker(breaker));
        assert_eq!(
            reject_reason(call(&pipeline).await),
            Some(RejectReason::Breaker(BreakerState::Open))
        );
    }

    advance(ms(400)).await;
    assert_eq!(call(&pipeline).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn used_rate_limit_permits_survive_update() {
    let registry = Registry::new();
    let pipeline = insert(
        &registry,
        builder().rate_limit(RateLimiterConfig::per_second(4)),
    );

    for _ in 0..4 {
        call(&pipeline).await.expect("a permit is available");
    }

    update(
        &registry,
        builder().rate_limit(RateLimiterConfig::per_second(8)),
    );
    assert_eq!(
        reject_reason(call(&pipeline).await),
        Some(RejectReason::RateLimit)
    );

    advance(ms(125)).await;
    assert_eq!(call(&pipeline).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn used_retry_budget_survives_update() {
    let registry = Registry::new();
    let retry = |attempts| {
        let budget = RetryBudgetConfig::ratio(0.0).min_per_second(3);
        let retry = RetryConfig::constant(ms(0))
            .max_attempts(attempts)
            .budget(budget);
        builder().retry(retry).idempotent()
    };

    let pipeline = insert(&registry, retry(3));
    let count_attempts = async |pipeline: &Pipeline| {
        let mut attempts = 0;
        let make_attempt = || {
            attempts += 1;
            async { Err::<u32, _>("down") }
        };
        pipeline
            .call(make_attempt)
            .await
            .expect_err("the service is down");

        attempts
    };
    assert_eq!(count_attempts(&pipeline).await, 3);

    update(&registry, retry(9));
    assert_eq!(
        count_attempts(&pipeline).await,
        2,
        "one of three retries should remain in the budget"
    );

    advance(ms(2_000)).await;
    assert_eq!(count_attempts(&pipeline).await, 4);
}

#[tokio::test(start_paused = true)]
async fn removed_and_re_added_policy_starts_fresh() {
    let registry = Registry::new();
    let with_breaker = || builder().circuit_breaker(CircuitBreakerConfig::consecutive_failures(1));
    let pipeline = insert(&registry, with_breaker());
    fail(&pipeline).await.expect_err("the service is down");
    assert!(reject_reason(call(&pipeline).await).is_some());

    update(&registry, builder());
    assert_eq!(call(&pipeline).await, Ok(7));

    update(&registry, with_breaker());
    assert_eq!(call(&pipeline).await, Ok(7));
}
