//! Calls that end before their time: dropped, or in a panic.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use futures::poll;

use super::*;

/// A pipeline whose breaker is about to try with one call.
async fn half_open_pipeline() -> Pipeline {
    let pipeline = with_breaker();
    fail(&pipeline, 2).await;
    advance(ms(1_000)).await;
    pipeline
}

#[tokio::test(start_paused = true)]
async fn dropped_call_releases_its_permit() {
    let pipeline = half_open_pipeline().await;
    for _ in 0..10 {
        let mut call = Box::pin(pipeline.call(pending::<ServiceResult>));
        assert!(poll!(&mut call).is_pending());
        assert!(!is_admitted(&pipeline).await, "the one place is taken");
        drop(call);
    }
    assert!(is_admitted(&pipeline).await);
}

#[tokio::test(start_paused = true)]
async fn unpolled_call_acquires_no_permit() {
    let pipeline = half_open_pipeline().await;
    let _unpolled = pipeline.call(pending::<ServiceResult>);
    assert!(is_admitted(&pipeline).await);
}

#[tokio::test(start_paused = true)]
async fn panic_propagates_and_releases_permit() {
    let pipeline = half_open_pipeline().await;
    let call = pipeline.call(|| async { panic!("the call's own") });
    let call: Result<Result<u32, CallError<()>>, _> = AssertUnwindSafe(call).catch_unwind().await;
    assert!(call.is_err());
    assert!(is_admitted(&pipeline).await);
    let call =
        pipeline.call(|| -> std::future::Ready<ServiceResult> { panic!("it is not even made") });
    assert!(AssertUnwindSafe(call).catch_unwind().await.is_err());
    assert!(is_admitted(&pipeline).await);
    let call = pipeline
        .call_builder()
        .classify(|_: &ServiceResult| panic!("the classifier's"));
    let call = call.call(|| async { ServiceResult::Ok(1) });
    assert!(AssertUnwindSafe(call).catch_unwind().await.is_err());
    assert!(is_admitted(&pipeline).await);
}

#[tokio::test(start_paused = true)]
async fn poll_after_completion_panics_without_new_attempt() {
    let pipeline = with_breaker();
    let calls = Cell::new(0);
    let mut call = Box::pin(pipeline.call(|| {
        calls.set(calls.get() + 1);
        async { ServiceResult::Ok(1) }
    }));
    assert!(poll!(&mut call).is_ready());
    let again = AssertUnwindSafe(async { poll!(&mut call) })
        .catch_unwind()
        .await;
    assert!(again.is_err());
    assert_eq!(calls.get(), 1);
}
