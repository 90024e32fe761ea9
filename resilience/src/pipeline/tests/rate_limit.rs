//! Tests for the rate limiter in a pipeline.

use futures::future::join_all;
use futures::poll;

use super::*;
use crate::rate_limit::RateLimiterConfig;

/// Returns a limit of ten calls per second with a burst of one.
fn ten_per_second() -> RateLimiterConfig {
    RateLimiterConfig::per_second(10).burst(1)
}

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("the policies are valid")
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("limited")
}

async fn call(pipeline: &Pipeline) -> (Result<u32, CallError<&'static str>>, Duration) {
    let start = Instant::now();
    let result = pipeline.call(|| async { ServiceResult::Ok(7) }).await;
    (result, start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn call_over_limit_is_rejected_with_retry_after() {
    let pipeline = build(builder().rate_limit(ten_per_second()));
    assert_eq!(call(&pipeline).await, (Ok(7), ms(0)));

    advance(ms(40)).await;
    let rejected = expect_rejected(call(&pipeline).await.0);
    assert_eq!(rejected.reason, RejectReason::RateLimit);
    assert_eq!(rejected.retry_after, Some(ms(60)));
    assert_eq!(rejected.outcome(), Outcome::Refused);

    advance(ms(60)).await;
    assert_eq!(call(&pipeline).await, (Ok(7), ms(0)));
}

#[tokio::test(start_paused = true)]
async fn waiting_calls_are_admitted_in_order() {
    let pipeline = build(builder().rate_limit(ten_per_second().max_wait(ms(300))));
    let results = join_all((0..5).map(|_| call(&pipeline))).await;
    let timings: Vec<_> = results
        .into_iter()
        .map(|(result, elapsed)| (result.is_ok(), elapsed))
        .collect();
    let admitted = [0, 100, 200, 300].map(|at| (true, ms(at)));
    assert_eq!(timings, [&admitted[..], &[(false, ms(0))]].concat());
}

#[tokio::test(start_paused = true)]
async fn dropped_waiting_call_refunds_its_reservation() {
    let pipeline = build(builder().rate_limit(ten_per_second().max_wait(ms(100))));
    assert!(call(&pipeline).await.0.is_ok());

    for _ in 0..3 {
        let mut waiting = Box::pin(call(&pipeline));
        assert!(poll!(&mut waiting).is_pending());
    }
    assert_eq!(call(&pipeline).await, (Ok(7), ms(100)));
}

#[tokio::test(start_paused = true)]
async fn reservation_beyond_timeout_is_rejected_immediately() {
    let limit = RateLimiterConfig::per_second(1).max_wait(ms(10_000));
    let pipeline = build(builder().timeout(ms(2_500)).rate_limit(limit));
    let results = join_all((0..11).map(|_| call(&pipeline))).await;
    let served = results.iter().filter(|(result, _)| result.is_ok());
    assert_eq!(
        served.count(),
        3,
        "calls should be served at 0 s, 1 s and 2 s"
    );

    for (result, elapsed) in results.into_iter().skip(3) {
        let rejected = expect_rejected(result);
        assert_eq!(rejected.reason.policy(), "rate_limit");
        assert!(rejected.retry_after >= Some(ms(2_500)) && elapsed.is_zero());
    }
}

#[tokio::test(start_paused = true)]
async fn rate_limit_rejections_are_not_breaker_failures() {
    let pipeline = build(
        builder()
            .circuit_breaker(sensitive_breaker())
            .rate_limit(ten_per_second()),
    );
    assert!(call(&pipeline).await.0.is_ok());

    for _ in 0..10 {
        assert_eq!(
            expect_rejected(call(&pipeline).await.0).reason,
            RejectReason::RateLimit
        );
    }
}

#[test]
fn invalid_rate_limit_config_fails_validation() {
    let invalid = builder()
        .rate_limit(RateLimiterConfig::per_second(0))
        .build();
    let error = invalid.expect_err("the configuration is invalid");
    assert_eq!(error.key(), "rate_limit.permits", "{error}");
}
