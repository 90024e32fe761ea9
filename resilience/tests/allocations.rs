//! Tests for heap allocations, measured with a counting allocator.

use std::time::Duration;

use allocation_counter::measure;
use futures::FutureExt as _;
use greenroom_resilience::breaker::{CircuitBreaker, HalfOpen, ManualControl};
use greenroom_resilience::pipeline::{CallError, KeyedPipeline, Pipeline};
use greenroom_resilience::rate_limit::KeyedRateLimiter;
use greenroom_resilience::{
    BulkheadConfig, CircuitBreakerConfig, Classification, RateLimiterConfig, RetryConfig,
};

const CALLS: u32 = 1_000;

fn five_policies() -> Pipeline {
    Pipeline::builder("five")
        .timeout(Duration::from_secs(5))
        .retry(RetryConfig::exponential(
            Duration::from_millis(50)..=Duration::from_secs(1),
        ))
        .circuit_breaker(
            CircuitBreakerConfig::consecutive_failures(2).open_duration(Duration::from_secs(60)),
        )
        .bulkhead(BulkheadConfig::max_concurrent_calls(64))
        .rate_limit(RateLimiterConfig::per_second(1_000_000))
        .idempotent()
        .build()
        .expect("the policies are valid")
}

#[tokio::test(start_paused = true)]
async fn calls_through_five_policies_allocate_nothing() {
    let pipeline = five_policies();
    let calls = || {
        for value in 0..CALLS {
            let call = pipeline.call(|| async { Ok::<_, &str>(value) });
            assert_eq!(call.now_or_never(), Some(Ok(value)));
        }
    };
    calls();
    assert_eq!(measure(calls).count_total, 0);
}

#[tokio::test(start_paused = true)]
async fn calls_dropped_while_pending_allocate_nothing() {
    let pipeline = five_policies();
    let calls = || {
        for _ in 0..CALLS {
            let call = pipeline.call(std::future::pending::<Result<u32, &str>>);
            assert_eq!(call.now_or_never(), None);
        }
    };
    calls();
    assert_eq!(measure(calls).count_total, 0);
}

#[tokio::test(start_paused = true)]
async fn calls_rejected_by_open_breaker_allocate_nothing() {
    let pipeline = five_policies();
    let failed = pipeline.call(|| async { Err::<u32, _>("down") }).await;
    failed.expect_err("the service is down");

    let calls = || {
        for value in 0..CALLS {
            let call = pipeline.call(|| async { Ok::<_, &str>(value) });
            let rejected = call.now_or_never().expect("a rejection is immediate");
            assert!(matches!(rejected, Err(CallError::Rejected(..))));
        }
    };
    calls();
    assert_eq!(measure(calls).count_total, 0);
}

#[tokio::test(start_paused = true)]
async fn event_delivery_allocates_nothing() {
    let pipeline = five_policies();
    let mut events = pipeline.subscribe();
    let breaker = pipeline.breaker().expect("the policy is configured");
    breaker.set_control(ManualControl::ForceOpen);

    let mut received = 0;
    let mut calls = || {
        for value in 0..CALLS {
            let call = pipeline.call(|| async { Ok::<_, &str>(value) });
            assert!(
                call.now_or_never()
                    .expect("a rejection is immediate")
                    .is_err()
            );

            received += std::iter::from_fn(|| events.try_recv()).count();
        }
    };

    calls();
    assert_eq!(measure(calls).count_total, 0);
    assert!(received > 2 * CALLS as usize);
}

#[test]
fn keyed_rate_limiter_memory_is_bounded_by_capacity() {
    let capacity = 1_000;
    let limit = RateLimiterConfig::per_second(5);
    let peak_memory = |keys: u64| {
        let allocated = measure(|| {
            let mut keyed =
                KeyedRateLimiter::with_capacity(&limit, capacity).expect("the limit is valid");
            for key in 0..keys {
                assert!(keyed.try_acquire(&key, 5, Duration::ZERO).is_ok());
            }
        });
        allocated.bytes_max
    };

    // Peak usage can double while the hash table is rehashed.
    assert!(peak_memory(100_000) <= 2 * peak_memory(capacity as u64));
}

#[tokio::test(start_paused = true)]
async fn breaker_state_transitions_allocate_nothing() {
    let config = CircuitBreakerConfig::consecutive_failures(1)
        .open_duration(Duration::from_secs(5))
        .half_open(HalfOpen::Calls(1));
    let breaker = CircuitBreaker::with_seed(config, 1).expect("the config is valid");
    let call = |classification| {
        let permit = breaker.try_acquire().expect("the call is admitted");
        breaker.record(permit, classification, None);
    };

    for _ in 0..100 {
        let opens = measure(|| call(Classification::Unknown));
        tokio::time::advance(Duration::from_secs(6)).await;
        let closes = measure(|| call(Classification::Success));
        assert_eq!((opens.count_total, closes.count_total), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn keyed_pipeline_memory_is_bounded_by_capacity() {
    let keys = 2_000;
    let capacity = 100;
    let template =
        Pipeline::builder("each").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    let pipelines = KeyedPipeline::<u64>::new(template, capacity).expect("the config is valid");
    let call = |key| {
        let pipeline = pipelines.get(&key);
        let result = pipeline.call(|| async { Ok::<_, &str>(key) });
        assert_eq!(result.now_or_never(), Some(Ok(key)));
    };

    (0..keys).for_each(call);
    let later = measure(|| (keys..10 * keys).for_each(call));
    assert_eq!(pipelines.len(), capacity);

    let bytes_per_key = later.bytes_total / (9 * keys);
    assert!(
        later.bytes_current.unsigned_abs() <= bytes_per_key,
        "{later:?}"
    );
}

#[cfg(feature = "tower")]
#[tokio::test(start_paused = true)]
async fn calls_through_a_tower_layer_allocate_nothing() {
    use tower::{Layer as _, Service as _, service_fn};

    let pipeline = Pipeline::builder("layer")
        .timeout(Duration::from_secs(5))
        .retry(RetryConfig::constant(Duration::from_millis(50)))
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .idempotent();

    let layer = pipeline.build().expect("the config is valid").layer();
    let mut service = layer.layer(service_fn(async |value: u32| Ok::<_, &str>(value)));
    let allocated = measure(|| {
        for _ in 0..100 {
            assert_eq!(service.call(1).now_or_never(), Some(Ok(1)));
        }
    });
    assert_eq!(allocated.count_total, 0, "{allocated:?}");
}
