//! Tests for the emitted events and their delivery to subscribers.

use std::future::pending;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::advance;

use super::*;
use crate::breaker::ManualControl;
use crate::bulkhead::BulkheadConfig;
use crate::hedge::HedgeConfig;
use crate::pipeline::KeyedPipeline;
use crate::registry::Registry;
use crate::retry::{RetryBudgetConfig, RetryConfig};

#[tokio::test(start_paused = true)]
async fn breaker_emits_transitions_in_order() {
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    let mut events = shop.subscribe();

    for _ in 0..2 {
        assert!(fail(&shop).await.is_err());
    }

    advance(ms(1_000)).await;
    assert!(fail(&shop).await.is_err());

    advance(ms(1_000)).await;
    assert!(succeed(&shop).await.is_ok());

    shop.breaker()
        .expect("the policy is configured")
        .set_control(ManualControl::Disable);

    let expected = [
        "shop: circuit_breaker opened for 1s",
        "shop: circuit_breaker is half-open",
        "shop: circuit_breaker opened for 1s",
        "shop: circuit_breaker is half-open",
        "shop: circuit_breaker closed",
        "shop: circuit_breaker is disabled",
    ];
    assert_eq!(drain_events(&mut events), expected);
}

#[tokio::test(start_paused = true)]
async fn rejection_and_timeout_events_name_their_policy() {
    let shop = build(
        builder()
            .timeout(ms(500))
            .bulkhead(BulkheadConfig::max_concurrent_calls(1))
            .attempt_timeout(ms(100)),
    );

    let mut events = shop.subscribe();
    let hanging_call = || shop.call(pending::<Result<u32, &str>>);
    let results = join_all([hanging_call(), hanging_call()]).await;
    assert!(results.iter().all(Result::is_err));

    let expected = [
        "shop: bulkhead rejected a call: bulkhead is full: concurrency limit of 1 reached, \
         0 queued",
        "shop: attempt_timeout expired after 100ms",
    ];
    assert_eq!(drain_events(&mut events), expected);
}

#[tokio::test(start_paused = true)]
async fn retry_emits_each_retry_and_give_up_reason() {
    let retry = RetryConfig::constant(ms(10)).jitter(crate::Jitter::None);
    let budget = RetryBudgetConfig::ratio(0.0).min_per_second(3);
    let shop = build(builder().retry(retry.max_attempts(3).budget(budget)));
    let mut events = shop.subscribe();
    assert!(fail(&shop).await.is_err());
    assert!(fail(&shop).await.is_err());

    let expected = [
        "shop: retry scheduled in 10ms (attempts: 1)",
        "shop: retry scheduled in 10ms (attempts: 2)",
        "shop: retry gave up: attempts exhausted",
        "shop: retry scheduled in 10ms (attempts: 1)",
        "shop: retry gave up: budget exhausted",
    ];
    assert_eq!(drain_events(&mut events), expected);
}

#[tokio::test(start_paused = true)]
async fn hedge_emits_hedged_and_denied_events() {
    let budget = RetryBudgetConfig::ratio(0.0).min_per_second(1);
    let shop = build(builder().hedge(HedgeConfig::delay(ms(10)).max_attempts(3).budget(budget)));
    let mut events = shop.subscribe();
    let slow_call = shop.call(|| async {
        tokio::time::sleep(ms(100)).await;
        Ok::<_, &str>(7)
    });
    assert_eq!(slow_call.await, Ok(7));

    let expected = [
        "shop: hedge started an extra attempt (attempts: 2)",
        "shop: hedge skipped an extra attempt: budget exhausted",
    ];
    assert_eq!(drain_events(&mut events), expected);
}

#[test]
fn event_is_not_constructed_without_subscribers() {
    let event_bus = Arc::new(EventBus::new(&"shop".into()));
    drop(event_bus.subscribe());
    event_bus.emit("retry", || panic!("the event must not be constructed"));
}

#[tokio::test(start_paused = true)]
async fn slow_subscriber_loses_oldest_events_without_blocking() {
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    let mut slow = shop.subscribe();
    let mut fast = shop.subscribe();
    shop.breaker()
        .expect("the policy is configured")
        .set_control(ManualControl::ForceOpen);
    assert_eq!(drain_events(&mut fast).len(), 1);

    for _ in 0..1_500 {
        assert!(succeed(&shop).await.is_err());
        assert_eq!(drain_events(&mut fast).len(), 1);
    }

    assert_eq!(drain_events(&mut slow).len(), 1_024);
    assert_eq!((slow.missed(), fast.missed()), (1_501 - 1_024, 0));
}

#[tokio::test(start_paused = true)]
async fn subscription_ends_when_pipeline_is_dropped() {
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    let mut events = shop.subscribe();
    shop.breaker()
        .expect("the policy is configured")
        .set_control(ManualControl::ForceOpen);
    drop(shop);
    assert!(events.recv().await.is_some());
    assert_eq!(events.recv().await, None);
}

#[tokio::test(start_paused = true)]
async fn subscription_survives_reconfiguration() {
    let registry = Registry::new();
    let plain = registry.insert(builder()).expect("the policies are valid");
    let mut events = plain.subscribe();
    let with_breaker = builder().circuit_breaker(sensitive_breaker());
    registry
        .update(with_breaker.clone())
        .expect("the policies are valid");

    let breaker = plain.breaker().expect("the update added a breaker");
    breaker.set_control(ManualControl::ForceOpen);
    let with_bulkhead = with_breaker.bulkhead(BulkheadConfig::max_concurrent_calls(1));
    registry
        .update(with_bulkhead)
        .expect("the policies are valid");
    assert!(succeed(&plain).await.is_err());

    breaker.set_control(ManualControl::Automatic);
    let expected = [
        "shop: circuit_breaker is forced open",
        "shop: circuit_breaker rejected a call: circuit breaker is forced open",
        "shop: circuit_breaker closed",
    ];
    assert_eq!(drain_events(&mut events), expected);
}

#[tokio::test(start_paused = true)]
async fn keyed_pipeline_subscription_covers_all_keys() {
    let shops = KeyedPipeline::<String>::new(builder().circuit_breaker(sensitive_breaker()), 3);
    let shops = shops.expect("the policies are valid");
    let mut events = shops.subscribe();

    for key in ["north", "south", "west"] {
        let breaker = shops.get(key).breaker().expect("the policy is configured");
        breaker.set_control(ManualControl::ForceOpen);
    }

    assert_eq!(
        drain_events(&mut events),
        ["shop: circuit_breaker is forced open"; 3]
    );
}
