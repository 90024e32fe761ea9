//! Adapter for tower-resilience, which provides resilience4j-style policies as tower layers.

use std::ops::Range;
use std::time::Duration;

use ::tower::{Layer as _, Service, ServiceExt as _, service_fn};
use ::tower_resilience::bulkhead::BulkheadLayer;
use ::tower_resilience::circuitbreaker::{CircuitBreakerLayer, SlidingWindowType};
use ::tower_resilience::ratelimiter::RateLimiterLayer;
use ::tower_resilience::retry::RetryLayer;
use ::tower_resilience::timelimiter::TimeLimiterLayer;

use super::tower::call_all;
use super::{
    CALL_TIMEOUT, Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::policy::{Policy, ServiceDown, Tasks, ready_call};
use crate::scenario::Load;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "tower_resilience",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`ready().await?.call(v).await`, no listeners; only 20,000 calls in `breaker_window`, \
            because each call scans the whole window",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    // Concurrent calls to its open breaker sometimes hang, with no task ever woken.
    single_task_only: &[Policy::BreakerOpen],
    policies: &[
        (Policy::Breaker, |load, tasks| {
            Box::pin(async move {
                let layer = CircuitBreakerLayer::builder().build()?;
                let service = layer.layer(service_fn(ready_call));
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
        (Policy::BreakerWindow, |load, tasks| {
            let load = load.capped_at(20_000);
            Box::pin(async move {
                let layer = CircuitBreakerLayer::builder()
                    .sliding_window_type(SlidingWindowType::TimeBased)
                    .sliding_window_duration(Duration::from_secs(10))
                    .slow_call_duration_threshold(Duration::from_secs(1))
                    .slow_call_rate_threshold(0.5)
                    .build()?;

                let service = layer.layer(service_fn(ready_call));
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
        (Policy::BreakerOpen, |load, tasks| {
            Box::pin(bench_open(load, tasks))
        }),
        (Policy::Bulkhead, |load, tasks| {
            Box::pin(async move {
                let layer = BulkheadLayer::builder().max_concurrent_calls(64).build()?;
                let service = layer.layer(service_fn(ready_call));
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
        (Policy::Timeout, |load, tasks| {
            let layer = TimeLimiterLayer::builder()
                .timeout_duration(CALL_TIMEOUT)
                .build();
            let service = layer.layer(service_fn(ready_call));
            Box::pin(harness::calls(load, tasks, service, |service, values| {
                call_all(service, values)
            }))
        }),
        (Policy::Retry, |load, tasks| {
            let layer = RetryLayer::<u64, u64, ServiceDown>::exponential_backoff().build();
            let service = layer.layer(service_fn(ready_call));
            Box::pin(harness::calls(load, tasks, service, |service, values| {
                call_all(service, values)
            }))
        }),
        (Policy::RateLimit, |load, tasks| {
            Box::pin(async move {
                let layer = RateLimiterLayer::per_second(1_000_000_000).build()?;
                let service = layer.layer(service_fn(ready_call));
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
    ],
};

async fn bench_open(load: Load, tasks: Tasks) -> RoundResult {
    let layer = CircuitBreakerLayer::builder()
        .wait_duration_in_open(Duration::from_secs(3_600))
        .build()?;
    let mut service = layer.layer(service_fn(async |value: u64| match value {
        u64::MAX => Err(ServiceDown),
        value => ready_call(value).await,
    }));

    for _ in 0..200 {
        drop(service.ready().await?.call(u64::MAX).await);
    }

    harness::calls(load, tasks, service, |service, values| {
        call_all_rejected(service, values)
    })
    .await
}

async fn call_all_rejected<S>(mut service: S, values: Range<u64>) -> Result<u64, BoxError>
where
    S: Service<u64, Response = u64>,
    S::Error: Into<BoxError>,
{
    let mut sum = 0;
    for value in values {
        let ready = service.ready().await.map_err(Into::into)?;
        match ready.call(value).await {
            Err(_) => sum += value,
            Ok(_) => return Err("expected a rejection, but the call succeeded".into()),
        }
    }

    Ok(sum)
}
