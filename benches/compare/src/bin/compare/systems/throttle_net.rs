//! Adapter for throttle-net, which has limiters, breakers and retries but no pipeline.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ::throttle_net::{
    Backoff, Bulkhead, CallError, CircuitBreaker, Decision, Limiter, Retry, RetryAction, Throttle,
    Trip,
};

use super::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};
use crate::harness;
use crate::measurement::BoxError;
use crate::policy::{Policy, ServiceDown, ready_call};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "throttle_net",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`Throttle::acquire`, `Bulkhead::call`, `Retry::run`; `CircuitBreaker::call` around a \
            limiter that admits every call, with a window of 100 calls",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[
        (Policy::Breaker, |load, tasks| {
            Box::pin(harness::calls(
                load,
                tasks,
                breaker(),
                call_all_with_breaker,
            ))
        }),
        (Policy::BreakerOpen, |load, tasks| {
            Box::pin(async move {
                let breaker = breaker();
                for _ in 0..100 {
                    drop(breaker.call(|| async { Err::<u64, _>(ServiceDown) }).await);
                }
                harness::calls(load, tasks, breaker, call_all_rejected).await
            })
        }),
        (Policy::Bulkhead, |load, tasks| {
            Box::pin(async move {
                let bulkhead = Arc::new(Bulkhead::new(64));
                harness::calls(load, tasks, bulkhead, call_all_with_bulkhead).await
            })
        }),
        (Policy::Retry, |load, tasks| {
            Box::pin(async move {
                let backoff = Backoff::exponential(Duration::from_millis(50), 2.0);
                let retry = Arc::new(Retry::new(backoff));
                harness::calls(load, tasks, retry, call_all_with_retry).await
            })
        }),
        (Policy::RateLimit, |load, tasks| {
            Box::pin(async move {
                let throttle = Arc::new(Throttle::per_second(1_000_000_000));
                harness::calls(load, tasks, throttle, call_all_limited).await
            })
        }),
    ],
};

/// A limiter that admits every call. throttle-net's breaker must wrap a limiter.
struct Unlimited;

impl Limiter for Unlimited {
    fn peek(&self, _cost: u32) -> Decision {
        Decision::Acquired
    }

    fn acquire_cost(&self, _cost: u32) -> Decision {
        Decision::Acquired
    }

    fn available(&self) -> u32 {
        u32::MAX
    }

    fn capacity(&self) -> u32 {
        u32::MAX
    }
}

fn breaker() -> Arc<CircuitBreaker<Unlimited>> {
    let trip = Trip::Ratio {
        window: 100,
        ratio: 0.5,
        min_calls: 20,
    };
    let breaker = CircuitBreaker::builder().trip(trip);
    let breaker = breaker.cooldown(Duration::from_secs(3_600));
    Arc::new(breaker.build(Unlimited))
}

async fn call_all_with_breaker(
    breaker: Arc<CircuitBreaker<Unlimited>>,
    values: Range<u64>,
) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum += breaker.call(|| ready_call(value)).await?;
    }
    Ok(sum)
}

async fn call_all_rejected(
    breaker: Arc<CircuitBreaker<Unlimited>>,
    values: Range<u64>,
) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        match breaker.call(|| ready_call(value)).await {
            Err(CallError::Rejected(..)) => sum += value,
            other => return Err(format!("expected a rejection, got {other:?}").into()),
        }
    }
    Ok(sum)
}

async fn call_all_with_bulkhead(
    bulkhead: Arc<Bulkhead>,
    values: Range<u64>,
) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum += bulkhead.call(|| ready_call(value)).await??;
    }
    Ok(sum)
}

async fn call_all_with_retry(retry: Arc<Retry>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum += retry
            .run(|| ready_call(value), |_: &ServiceDown| RetryAction::Retry)
            .await?;
    }
    Ok(sum)
}

async fn call_all_limited(throttle: Arc<Throttle>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        throttle.acquire().await?;
        sum += ready_call(value).await?;
    }
    Ok(sum)
}
