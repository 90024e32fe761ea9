//! Adapter for backon, a retry library.

use std::ops::Range;

use ::backon::{ExponentialBuilder, Retryable};

use super::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::policy::{Policy, Tasks, ready_call};
use crate::scenario::Load;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "backon",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`.retry(ExponentialBuilder::default())`",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[(Policy::Retry, |load, tasks| {
        Box::pin(bench_retry(load, tasks))
    })],
};

async fn bench_retry(load: Load, tasks: Tasks) -> RoundResult {
    harness::calls(load, tasks, ExponentialBuilder::default(), call_all).await
}

async fn call_all(backoff: ExponentialBuilder, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum += (|| ready_call(value)).retry(backoff).await?;
    }
    Ok(sum)
}
