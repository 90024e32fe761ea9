//! Adapter for tower's built-in middleware, which has no circuit breaker.

use std::future::{Ready, ready};
use std::ops::Range;

use ::tower::limit::ConcurrencyLimit;
use ::tower::retry::{Policy as RetryPolicy, Retry};
use ::tower::timeout::Timeout;
use ::tower::{Service, ServiceExt as _, service_fn};

use super::{
    CALL_TIMEOUT, Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio,
};
use crate::harness;
use crate::measurement::BoxError;
use crate::policy::{Policy, ServiceDown, ready_call};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "tower",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`ready().await?.call(v).await`; `ConcurrencyLimit` of 64; up to two retries on `Err`; \
            no rate limit, because tower's cannot be cloned",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[
        (Policy::Bulkhead, |load, tasks| {
            let service = ConcurrencyLimit::new(service_fn(ready_call), 64);
            Box::pin(harness::calls(load, tasks, service, |service, values| {
                call_all(service, values)
            }))
        }),
        (Policy::Timeout, |load, tasks| {
            let service = Timeout::new(service_fn(ready_call), CALL_TIMEOUT);
            Box::pin(harness::calls(load, tasks, service, |service, values| {
                call_all(service, values)
            }))
        }),
        (Policy::Retry, |load, tasks| {
            let service = Retry::new(LimitedRetries(2), service_fn(ready_call));
            Box::pin(harness::calls(load, tasks, service, |service, values| {
                call_all(service, values)
            }))
        }),
    ],
};

pub(super) async fn call_all<S>(mut service: S, values: Range<u64>) -> Result<u64, BoxError>
where
    S: Service<u64, Response = u64>,
    S::Error: Into<BoxError>,
{
    let mut sum = 0;
    for value in values {
        let ready = service.ready().await.map_err(Into::into)?;
        sum += ready.call(value).await.map_err(Into::into)?;
    }

    Ok(sum)
}

/// A retry policy that holds the number of retries left.
#[derive(Clone)]
struct LimitedRetries(u32);

impl RetryPolicy<u64, u64, ServiceDown> for LimitedRetries {
    type Future = Ready<()>;

    fn retry(&mut self, _: &mut u64, result: &mut Result<u64, ServiceDown>) -> Option<Ready<()>> {
        self.0 = match result {
            Ok(_) => return None,
            Err(_) => self.0.checked_sub(1)?,
        };
        Some(ready(()))
    }

    fn clone_request(&mut self, request: &u64) -> Option<u64> {
        Some(*request)
    }
}
