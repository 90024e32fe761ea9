//! Tests for `CallFuture::try_now`, which completes a call only if it does not have to wait.

use std::pin::pin;

use futures::poll;

use super::*;
use crate::backoff::Jitter;
use crate::bulkhead::BulkheadConfig;
use crate::rate_limit::RateLimiterConfig;
use crate::retry::RetryConfig;

fn retrying() -> PipelineBuilder {
    let retry = RetryConfig::constant(ms(10))
        .jitter(Jitter::None)
        .no_budget();
    Pipeline::builder("now")
        .non_idempotent()
        .retry(retry.max_attempts(5))
}

#[test]
fn try_now_needs_no_runtime() {
    let try_call = |pipeline: &Pipeline, result: ServiceResult| {
        let mut call = pin!(pipeline.call(|| async move { result }));
        call.as_mut().try_now()
    };

    let limited = Pipeline::builder("now")
        .timeout(ms(10_000))
        .rate_limit(
            RateLimiterConfig::per_second(1)
                .burst(1)
                .max_wait(ms(5_000)),
        )
        .build()
        .expect("the policies are valid");
    assert_eq!(try_call(&limited, Ok(7)), Some(Ok(7)));
    assert_eq!(
        try_call(&limited, Ok(7)),
        None,
        "no permit is available yet"
    );

    let retrying = retrying().build().expect("the policies are valid");
    let mut refused = pin!(
        retrying
            .call_builder()
            .classify(|_: &ServiceResult| Classification::Refused)
            .call(|| async { ServiceResult::Err("busy") })
    );
    assert_eq!(
        refused.as_mut().try_now(),
        None,
        "the retry needs a backoff"
    );

    let mut pending = pin!(limited.call(pending::<ServiceResult>));
    assert_eq!(pending.as_mut().try_now(), None);
}

#[tokio::test(start_paused = true)]
async fn try_now_does_not_displace_queued_calls() {
    let bulkhead = BulkheadConfig::max_concurrent_calls(1)
        .max_queued(1)
        .max_wait(ms(1_000));
    let pipeline = Pipeline::builder("now").bulkhead(bulkhead).build();
    let pipeline = pipeline.expect("the policies are valid");
    let mut in_flight = Box::pin(pipeline.call(pending::<ServiceResult>));
    assert!(poll!(&mut in_flight).is_pending());

    let mut waiting = Box::pin(pipeline.call(|| async { ServiceResult::Ok(7) }));
    assert!(poll!(&mut waiting).is_pending());

    let urgent = CallOptions::new().priority(3);
    let mut immediate = pin!(CallFuture::new(&pipeline, urgent, Unclassified, || async {
        ServiceResult::Ok(8)
    }));
    let refused = immediate.as_mut().try_now();
    assert!(!matches!(refused, Some(Ok(_))), "{refused:?}");

    drop(in_flight);
    assert_eq!(waiting.await, Ok(7));
}

#[test]
fn try_now_that_would_wait_leaks_nothing() {
    let bulkhead = BulkheadConfig::max_concurrent_calls(1)
        .max_queued(1)
        .max_wait(ms(50));
    let pipeline = Pipeline::builder("now").bulkhead(bulkhead).build();
    let pipeline = pipeline.expect("the policies are valid");
    let mut in_flight = Box::pin(pipeline.call(pending::<ServiceResult>));
    assert!(
        in_flight.as_mut().try_now().is_none(),
        "the call holds the permit"
    );

    for _ in 0..3 {
        let mut second = Box::pin(pipeline.call(|| async { ServiceResult::Ok(7) }));
        assert!(second.as_mut().try_now().is_none(), "the call is queued");
    }

    drop(in_flight);
    let mut third = Box::pin(pipeline.call(|| async { ServiceResult::Ok(7) }));
    assert_eq!(third.as_mut().try_now(), Some(Ok(7)));
}
