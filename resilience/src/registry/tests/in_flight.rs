//! Tests for calls that are in flight during an update.

use futures::FutureExt;
use tokio::sync::oneshot;
use tokio::time::advance;

use super::*;
use crate::breaker::{BreakerState, CircuitBreakerConfig, OnCancel};
use crate::bulkhead::{AcquireError, BulkheadConfig};
use crate::rate_limit::RateLimiterConfig;

/// Spawns a call that completes with the result sent on the returned channel.
fn spawn_call(
    pipeline: &Pipeline,
) -> (
    oneshot::Sender<Result<u32, &'static str>>,
    tokio::task::JoinHandle<PipelineResult>,
) {
    let (result_tx, result_rx) = oneshot::channel();
    let mut result_rx = Some(result_rx);
    let pipeline = pipeline.clone();
    let task = tokio::spawn(async move {
        let make_attempt = || {
            let result_rx = result_rx.take().expect("only one attempt is made");
            async { result_rx.await.unwrap_or(Err("forgotten")) }
        };
        pipeline.call(make_attempt).await
    });

    (result_tx, task)
}

async fn start_call(
    pipeline: &Pipeline,
) -> (
    oneshot::Sender<Result<u32, &'static str>>,
    tokio::task::JoinHandle<PipelineResult>,
) {
    let call = spawn_call(pipeline);
    tokio::task::yield_now().await;
    call
}

fn bulkhead_full(max_concurrent: usize) -> Option<RejectReason> {
    Some(RejectReason::Bulkhead(AcquireError::Full {
        max_concurrent,
        queued: 0,
    }))
}

#[tokio::test(start_paused = true)]
async fn permit_returns_to_the_bulkhead_that_issued_it() {
    let registry = Registry::new();
    let limited = |max_concurrent| BulkheadConfig::max_concurrent_calls(max_concurrent);
    let pipeline = insert(&registry, builder().bulkhead(limited(2)));
    let first = start_call(&pipeline).await;
    let second = start_call(&pipeline).await;
    update(&registry, builder().timeout(ms(900)).bulkhead(limited(1)));
    first.0.send(Ok(1)).expect("the call is in flight");
    assert_eq!(first.1.await.expect("the task does not panic"), Ok(1));
    assert_eq!(
        reject_reason(call(&pipeline).await),
        bulkhead_full(1),
        "the second call should still hold a permit"
    );

    second.0.send(Ok(2)).expect("the call is in flight");
    assert_eq!(second.1.await.expect("the task does not panic"), Ok(2));
    assert_eq!(call(&pipeline).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn permit_of_removed_bulkhead_does_not_affect_its_replacement() {
    let registry = Registry::new();
    let limited = || builder().bulkhead(BulkheadConfig::max_concurrent_calls(1));
    let pipeline = insert(&registry, limited());
    let old = start_call(&pipeline).await;
    update(&registry, builder());
    update(&registry, limited());

    let new = start_call(&pipeline).await;
    old.0.send(Ok(1)).expect("the call is in flight");
    assert_eq!(old.1.await.expect("the task does not panic"), Ok(1));
    assert_eq!(
        reject_reason(call(&pipeline).await),
        bulkhead_full(1),
        "the new call should hold the only permit"
    );

    new.0.send(Ok(2)).expect("the call is in flight");
    assert_eq!(new.1.await.expect("the task does not panic"), Ok(2));
}

#[tokio::test(start_paused = true)]
async fn queued_call_is_admitted_when_bulkhead_grows() {
    let registry = Registry::new();
    let queued = |max_concurrent| {
        let bulkhead = BulkheadConfig::max_concurrent_calls(max_concurrent)
            .max_queued(1)
            .max_wait(ms(500));
        builder().bulkhead(bulkhead)
    };

    let pipeline = insert(&registry, queued(1));
    let _first = start_call(&pipeline).await;
    let mut second = Box::pin(call(&pipeline));
    assert_eq!(second.as_mut().now_or_never(), None);

    update(&registry, queued(2));
    assert_eq!(second.await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn in_flight_call_keeps_its_original_timeout() {
    let registry = Registry::new();
    let pipeline = insert(&registry, builder().timeout(ms(500)));
    let (_result_tx, task) = start_call(&pipeline).await;
    update(&registry, builder().timeout(ms(20)));

    let (_other_result_tx, other) = start_call(&pipeline).await;
    advance(ms(20)).await;
    let other = other.await.expect("the task does not panic");
    assert_eq!(reject_reason(other), Some(RejectReason::Timeout(ms(20))));
    assert!(!task.is_finished());

    let result = task.await.expect("the task does not panic");
    assert_eq!(reject_reason(result), Some(RejectReason::Timeout(ms(500))));
}

#[tokio::test(start_paused = true)]
async fn call_is_recorded_only_by_breaker_that_admitted_it() {
    let registry = Registry::new();
    let with_breaker = |builder: PipelineBuilder| {
        builder.circuit_breaker(CircuitBreakerConfig::consecutive_failures(1))
    };
    let pipeline = insert(&registry, with_breaker(builder()));
    let in_flight = start_call(&pipeline).await;
    update(&registry, with_breaker(builder().timeout(ms(900))));
    in_flight
        .0
        .send(Err("down"))
        .expect("the call is in flight");

    in_flight
        .1
        .await
        .expect("the task does not panic")
        .expect_err("the call fails");
    assert_eq!(
        reject_reason(call(&pipeline).await),
        Some(RejectReason::Breaker(BreakerState::Open))
    );

    update(&registry, builder());
    let unguarded = start_call(&pipeline).await;
    update(&registry, with_breaker(builder()));
    unguarded
        .0
        .send(Err("down"))
        .expect("the call is in flight");

    unguarded
        .1
        .await
        .expect("the task does not panic")
        .expect_err("the call fails");
    assert_eq!(
        call(&pipeline).await,
        Ok(7),
        "a call that started without a breaker should not be recorded"
    );
}

#[tokio::test(start_paused = true)]
async fn call_dropped_after_update_releases_its_permits() {
    let registry = Registry::new();
    let breaker = CircuitBreakerConfig::consecutive_failures(1).on_cancel(OnCancel::Failure);
    let all = |builder: PipelineBuilder| {
        let limit = RateLimiterConfig::per_second(9);
        let bulkhead = BulkheadConfig::max_concurrent_calls(1);
        builder
            .circuit_breaker(breaker.clone())
            .rate_limit(limit)
            .bulkhead(bulkhead)
    };

    let pipeline = insert(&registry, all(builder()));
    let dropped = start_call(&pipeline).await;
    update(&registry, all(builder().timeout(ms(10))));
    dropped.1.abort();
    assert!(dropped.1.await.is_err_and(|error| error.is_cancelled()));
    assert_eq!(
        reject_reason(call(&pipeline).await),
        Some(RejectReason::Breaker(BreakerState::Open))
    );

    update(
        &registry,
        builder().bulkhead(BulkheadConfig::max_concurrent_calls(1)),
    );
    assert_eq!(
        call(&pipeline).await,
        Ok(7),
        "the permit should be released"
    );
}

#[tokio::test(start_paused = true)]
async fn removed_pipeline_keeps_working_for_existing_handles() {
    let registry = Registry::new();
    let pipeline = insert(
        &registry,
        builder().bulkhead(BulkheadConfig::max_concurrent_calls(1)),
    );
    let (result_tx, task) = start_call(&pipeline).await;
    drop(registry.remove("inventory"));
    assert_eq!(reject_reason(call(&pipeline).await), bulkhead_full(1));

    result_tx.send(Ok(1)).expect("the call is in flight");
    assert_eq!(task.await.expect("the task does not panic"), Ok(1));
    assert_eq!(call(&pipeline).await, Ok(7));
}
