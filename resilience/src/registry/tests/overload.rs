//! Tests for the state that overload policies and hedging keep across updates.

use tokio::time::{advance, sleep};

use super::*;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::hedge::HedgeConfig;
use crate::retry::RetryBudgetConfig;
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

/// Makes `calls` failing calls, and returns how many of them reached the service.
async fn count_admitted(pipeline: &Pipeline, calls: u32) -> u32 {
    let mut admitted = 0;
    for _ in 0..calls {
        let failing = || {
            admitted += 1;
            async { Err::<u32, _>("down") }
        };
        pipeline
            .call(failing)
            .await
            .expect_err("the service is down");
    }

    admitted
}

#[tokio::test(start_paused = true)]
async fn throttle_keeps_statistics_unless_window_changes() {
    let registry = Registry::new();
    let throttle = ThrottleConfig::default();
    let pipeline = insert(&registry, builder().throttle(throttle));
    count_admitted(&pipeline, 200).await;
    update(&registry, builder().throttle(throttle.min_calls(5)));
    assert_eq!(
        count_admitted(&pipeline, 5).await,
        0,
        "the throttle should keep its statistics"
    );

    update(&registry, builder().throttle(throttle.window(ms(9_000))));
    assert_eq!(
        count_admitted(&pipeline, 10).await,
        10,
        "a new window should reset the statistics"
    );
}

/// Starts `calls` calls that never complete, and returns how many were admitted.
async fn start_hanging_calls(pipeline: &Pipeline, calls: u32) -> usize {
    let spawn_call = |_| {
        let pipeline = pipeline.clone();
        tokio::spawn(async move { pipeline.call(std::future::pending::<Result<(), ()>>).await })
    };
    let tasks: Vec<_> = (0..calls).map(spawn_call).collect();
    sleep(ms(1)).await;

    tasks.iter().filter(|call| !call.is_finished()).count()
}

#[tokio::test(start_paused = true)]
async fn load_shedder_keeps_in_flight_count_across_updates() {
    let registry = Registry::new();
    let pipeline = insert(
        &registry,
        builder().load_shed(LoadShedderConfig::in_flight(100)),
    );
    assert_eq!(start_hanging_calls(&pipeline, 70).await, 70);

    update(
        &registry,
        builder().load_shed(LoadShedderConfig::in_flight(70)),
    );
    assert_eq!(start_hanging_calls(&pipeline, 1).await, 0);

    update(
        &registry,
        builder().load_shed(LoadShedderConfig::in_flight(1_000)),
    );
    assert_eq!(start_hanging_calls(&pipeline, 1).await, 1);
}

#[tokio::test(start_paused = true)]
async fn adaptive_limit_is_kept_and_clamped_to_new_range() {
    let registry = Registry::new();
    let limit = AdaptiveLimiterConfig::aimd().window(ms(50));
    let pipeline = insert(&registry, builder().adaptive_concurrency(limit));
    for _ in 0..40 {
        count_admitted(&pipeline, 10).await;
        advance(ms(100)).await;
    }

    update(
        &registry,
        builder().adaptive_concurrency(limit.initial_limit(100)),
    );
    assert_eq!(
        start_hanging_calls(&pipeline, 50).await,
        4,
        "the limit should stay at its minimum"
    );

    update(
        &registry,
        builder().adaptive_concurrency(limit.limit_range(6..=20)),
    );
    assert_eq!(
        start_hanging_calls(&pipeline, 50).await,
        2,
        "four of the six permits should already be in use"
    );
}

#[tokio::test(start_paused = true)]
async fn hedge_keeps_latencies_and_budget_across_updates() {
    let registry = Registry::new();
    let by_quantile = |attempts| {
        let hedge = HedgeConfig::quantile(0.9).max_attempts(attempts);
        let budget = RetryBudgetConfig::ratio(0.0).min_per_second(1);
        builder().hedge(hedge.budget(budget)).idempotent()
    };

    let pipeline = insert(&registry, by_quantile(2));
    for _ in 0..30 {
        let slow = || async {
            sleep(ms(10)).await;
            Ok::<_, ()>(())
        };
        pipeline.call(slow).await.expect("the service is healthy");
    }

    update(&registry, by_quantile(3));
    let mut attempts = 0;
    let hanging = pipeline.call(|| {
        attempts += 1;
        std::future::pending::<Result<(), ()>>()
    });
    let result = tokio::time::timeout(ms(15), hanging).await;
    assert!(
        result.is_err() && attempts == 2,
        "the hedge should keep its learned 10 ms delay"
    );

    update(&registry, by_quantile(2));
    let mut attempts = 0;
    let hanging = pipeline.call(|| {
        attempts += 1;
        std::future::pending::<Result<(), ()>>()
    });
    let result = tokio::time::timeout(ms(15), hanging).await;
    assert!(
        result.is_err() && attempts == 1,
        "this second's hedge budget should stay used"
    );
}
