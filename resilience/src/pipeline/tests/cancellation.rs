//! Tests for calls that are dropped or panic.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use futures::poll;

use super::*;

/// Returns a pipeline whose breaker will admit exactly one trial call.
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
        assert!(
            !is_admitted(&pipeline).await,
            "the only trial permit is in use"
        );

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
    let call = pipeline.call(|| async { panic!("panic in the attempt") });
    let call: Result<Result<u32, CallError<()>>, _> = AssertUnwindSafe(call).catch_unwind().await;
    assert!(call.is_err());
    assert!(is_admitted(&pipeline).await);

    let call =
        pipeline.call(|| -> std::future::Ready<ServiceResult> { panic!("panic in the closure") });
    assert!(AssertUnwindSafe(call).catch_unwind().await.is_err());
    assert!(is_admitted(&pipeline).await);

    let call = pipeline
        .call_builder()
        .classify(|_: &ServiceResult| panic!("panic in the classifier"));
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
