//! Adapter for recloser, a circuit breaker whose count window is a ring buffer of atomics.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ::recloser::{AsyncRecloser, Error, Recloser};

use super::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::policy::{Policy, ServiceDown, Tasks, ready_call};
use crate::scenario::Load;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "recloser",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`AsyncRecloser`, closed window of 100",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[
        (Policy::Breaker, |load, tasks| {
            Box::pin(bench_closed(load, tasks))
        }),
        (Policy::BreakerOpen, |load, tasks| {
            Box::pin(bench_open(load, tasks))
        }),
    ],
};

fn breaker() -> Arc<AsyncRecloser> {
    let recloser = Recloser::custom()
        .error_rate(0.5)
        .closed_len(100)
        .open_wait(Duration::from_secs(3_600))
        .build();
    Arc::new(AsyncRecloser::from(recloser))
}

async fn bench_closed(load: Load, tasks: Tasks) -> RoundResult {
    harness::calls(load, tasks, breaker(), call_all).await
}

async fn call_all(breaker: Arc<AsyncRecloser>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum += breaker
            .call(ready_call(value))
            .await
            .map_err(|error| to_box_error(&error))?;
    }

    Ok(sum)
}

async fn bench_open(load: Load, tasks: Tasks) -> RoundResult {
    let breaker = breaker();
    for _ in 0..200 {
        drop(breaker.call(async { Err::<u64, _>(ServiceDown) }).await);
    }
    harness::calls(load, tasks, breaker, call_all_rejected).await
}

async fn call_all_rejected(
    breaker: Arc<AsyncRecloser>,
    values: Range<u64>,
) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        match breaker.call(ready_call(value)).await {
            Err(Error::Rejected) => sum += value,
            other => return Err(format!("expected a rejection, got {other:?}").into()),
        }
    }

    Ok(sum)
}

/// Converts recloser's error, which does not implement `std::error::Error`.
fn to_box_error(error: &Error<ServiceDown>) -> BoxError {
    format!("{error:?}").into()
}
