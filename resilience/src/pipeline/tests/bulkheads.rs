//! Tests for the bulkhead in a pipeline.

use futures::poll;

use super::*;
use crate::breaker::OnCancel;
use crate::bulkhead::{AcquireError, BulkheadConfig};

/// Returns a bulkhead with one permit, a queue of one and a maximum wait of 100 ms.
fn single_permit_bulkhead() -> BulkheadConfig {
    BulkheadConfig::max_concurrent_calls(1)
        .max_queued(1)
        .max_wait(ms(100))
}

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("the policies are valid")
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("narrow")
}

/// Makes a call whose attempt takes `work`. Returns the result and the total elapsed time.
async fn call(
    pipeline: &Pipeline,
    work: Duration,
) -> (Result<u32, CallError<&'static str>>, Duration) {
    let start = Instant::now();
    let result = pipeline.call(|| async {
        sleep(work).await;
        ServiceResult::Ok(7)
    });
    (result.await, start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn call_queues_for_permit_and_is_rejected_when_queue_is_full() {
    let pipeline = build(builder().bulkhead(single_permit_bulkhead()));
    let (first, second, third) = tokio::join!(
        call(&pipeline, ms(60)),
        call(&pipeline, ms(10)),
        call(&pipeline, ms(10)),
    );
    assert_eq!(first, (Ok(7), ms(60)));
    assert_eq!(second, (Ok(7), ms(70)));

    let full = AcquireError::Full {
        max_concurrent: 1,
        queued: 1,
    };
    let rejected = expect_rejected(third.0);
    assert_eq!(rejected.reason, RejectReason::Bulkhead(full));
    assert_eq!(rejected.reason.policy(), "bulkhead");
    assert_eq!((third.1, rejected.outcome()), (ms(0), Outcome::Refused));
}

#[tokio::test(start_paused = true)]
async fn queued_call_is_rejected_after_max_wait() {
    let pipeline = build(builder().bulkhead(single_permit_bulkhead()));
    let (_, (second, elapsed)) = tokio::join!(call(&pipeline, ms(500)), call(&pipeline, ms(1)));
    let waited = ms(100);
    let reason = RejectReason::Bulkhead(AcquireError::TimedOut { waited });
    assert_eq!((expect_rejected(second).reason, elapsed), (reason, waited));
}

#[tokio::test(start_paused = true)]
async fn dropped_call_leaves_the_queue() {
    let policies = builder()
        .timeout(ms(80))
        .circuit_breaker(sensitive_breaker());
    let pipeline = build(policies.bulkhead(single_permit_bulkhead()));
    let mut running = Box::pin(call(&pipeline, ms(70)));
    assert!(poll!(&mut running).is_pending());

    advance(ms(60)).await;
    for _ in 0..3 {
        let mut waiting = Box::pin(pipeline.call(pending::<ServiceResult>));
        assert!(poll!(&mut waiting).is_pending());
        drop(waiting);
    }

    let (running, (queued, elapsed)) = tokio::join!(running, call(&pipeline, ms(20)));
    assert_eq!(running, (Ok(7), ms(70)));
    assert_eq!((queued, elapsed), (Ok(7), ms(30)));
}

#[tokio::test(start_paused = true)]
async fn call_timeout_applies_while_queued() {
    let pipeline = build(builder().timeout(ms(30)).bulkhead(single_permit_bulkhead()));
    let mut hanging = Box::pin(pipeline.call(pending::<ServiceResult>));
    assert!(poll!(&mut hanging).is_pending());

    let (waiting, elapsed) = call(&pipeline, ms(1)).await;
    let rejected = expect_rejected(waiting);
    assert_eq!(rejected.reason, RejectReason::Timeout(ms(30)));
    assert_eq!(
        (rejected.attempts, rejected.outcome()),
        (0, Outcome::Refused)
    );
    assert_eq!(elapsed, ms(30));

    drop(hanging);
    assert_eq!(
        call(&pipeline, ms(1)).await,
        (Ok(7), ms(1)),
        "the bulkhead should be empty"
    );
}

#[tokio::test(start_paused = true)]
async fn call_dropped_while_queued_is_not_a_breaker_failure() {
    let strict = sensitive_breaker().on_cancel(OnCancel::Failure);
    let policies = builder()
        .circuit_breaker(strict)
        .bulkhead(single_permit_bulkhead());
    let pipeline = build(policies);
    let mut running = Box::pin(call(&pipeline, ms(10)));
    assert!(poll!(&mut running).is_pending());

    for _ in 0..3 {
        let mut waiting = Box::pin(pipeline.call(pending::<ServiceResult>));
        assert!(poll!(&mut waiting).is_pending());
    }

    assert_eq!(running.await.0, Ok(7));
    for _ in 0..2 {
        let mut running = Box::pin(pipeline.call(pending::<ServiceResult>));
        assert!(poll!(&mut running).is_pending(), "the breaker is closed");
    }

    assert!(
        !is_admitted(&pipeline).await,
        "two canceled attempts should open the breaker"
    );
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_dropped_calls_leak_no_permits() {
    let large = BulkheadConfig::max_concurrent_calls(10)
        .max_queued(9_990)
        .max_wait(ms(100));
    let pipeline = build(builder().bulkhead(large));
    let mut calls: Vec<_> = (0..10_000)
        .map(|_| Box::pin(pipeline.call(pending::<ServiceResult>)))
        .collect();

    for call in &mut calls {
        assert!(poll!(call).is_pending());
    }

    let overflow = call(&pipeline, ms(1)).await.0;
    assert!(matches!(
        expect_rejected(overflow).reason,
        RejectReason::Bulkhead(AcquireError::Full { .. })
    ));

    drop(calls);
    let (result, elapsed) = call(&pipeline, ms(1)).await;
    assert_eq!((result, elapsed), (Ok(7), ms(1)));
}

#[test]
fn invalid_bulkhead_config_fails_validation() {
    let invalid = builder()
        .bulkhead(BulkheadConfig::max_concurrent_calls(1).max_queued(5))
        .build();
    let error = invalid.expect_err("the configuration is invalid");
    assert_eq!(error.key(), "bulkhead.max_queued", "{error}");
}
