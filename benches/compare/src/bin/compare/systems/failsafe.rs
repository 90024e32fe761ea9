//! Adapter for failsafe, a lock-based circuit breaker with a moving-average success rate.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ::failsafe::futures::CircuitBreaker;
use ::failsafe::{Config, Error, backoff, failure_policy};

use super::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::policy::{Policy, ServiceDown, Tasks, ready_call};
use crate::scenario::Load;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "failsafe",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`success_rate_over_time_window(0.5, 10, 10 s)`; `breaker_open` \
            after 10 consecutive failures",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[
        (Policy::BreakerWindow, |load, tasks| {
            Box::pin(bench_closed(load, tasks))
        }),
        (Policy::BreakerOpen, |load, tasks| {
            Box::pin(bench_open(load, tasks))
        }),
    ],
};

const HOUR: Duration = Duration::from_secs(3_600);

async fn bench_closed(load: Load, tasks: Tasks) -> RoundResult {
    let (window, backoff) = (Duration::from_secs(10), backoff::constant(HOUR));
    let policy = failure_policy::success_rate_over_time_window(0.5, 10, window, backoff);
    let breaker = Arc::new(Config::new().failure_policy(policy).build());
    harness::calls(load, tasks, breaker, |breaker, values| {
        call_all(breaker, values)
    })
    .await
}

async fn call_all<B>(breaker: Arc<B>, values: Range<u64>) -> Result<u64, BoxError>
where
    B: CircuitBreaker + Send + Sync,
{
    let mut sum = 0;
    for value in values {
        sum += breaker.call(ready_call(value)).await?;
    }
    Ok(sum)
}

async fn bench_open(load: Load, tasks: Tasks) -> RoundResult {
    let policy = failure_policy::consecutive_failures(10, backoff::constant(HOUR));
    let breaker = Arc::new(Config::new().failure_policy(policy).build());
    for _ in 0..10 {
        drop(breaker.call(async { Err::<u64, _>(ServiceDown) }).await);
    }
    harness::calls(load, tasks, breaker, |breaker, values| {
        call_all_rejected(breaker, values)
    })
    .await
}

async fn call_all_rejected<B>(breaker: Arc<B>, values: Range<u64>) -> Result<u64, BoxError>
where
    B: CircuitBreaker + Send + Sync,
{
    let mut sum = 0;
    for value in values {
        match breaker.call(ready_call(value)).await {
            Err(Error::Rejected) => sum += value,
            other => return Err(format!("expected a rejection, got {other:?}").into()),
        }
    }
    Ok(sum)
}
