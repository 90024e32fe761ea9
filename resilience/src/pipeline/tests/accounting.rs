//! Tests for the consumption and refund of permits and retry budget.

use super::*;
use crate::backoff::Jitter;
use crate::breaker::ManualControl;
use crate::bulkhead::BulkheadConfig;
use crate::rate_limit::RateLimiterConfig;
use crate::retry::RetryConfig;

const HOUR: Duration = Duration::from_secs(3_600);

fn build(builder: PipelineBuilder) -> Pipeline {
    builder
        .idempotent()
        .build()
        .expect("the policies are valid")
}

fn constant_retry() -> RetryConfig {
    RetryConfig::constant(ms(100))
        .jitter(Jitter::None)
        .no_budget()
}

#[tokio::test(start_paused = true)]
async fn rate_limit_permit_is_consumed_once_service_was_called() {
    let limit = RateLimiterConfig::per(2, HOUR);
    let pipeline = build(
        Pipeline::builder("shop")
            .rate_limit(limit)
            .retry(constant_retry()),
    );

    let calls = Cell::new(0);
    for _ in 0..10 {
        let call = pipeline.call(|| {
            calls.set(calls.get() + 1);
            async { ServiceResult::Err("down") }
        });
        // The caller cancels during the backoff before the retry.
        drop(tokio::time::timeout(ms(50), call).await);
    }

    assert_eq!(calls.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn retry_budget_counts_only_admitted_calls() {
    let breaker = CircuitBreakerConfig::failure_rate(1.0).min_calls(1_000_000);
    let retry = RetryConfig::constant(ms(1)).max_attempts(3);
    let pipeline = build(
        Pipeline::builder("shop")
            .retry(retry)
            .circuit_breaker(breaker),
    );
    let breaker = pipeline.breaker().expect("the policy is configured");
    breaker.set_control(ManualControl::ForceOpen);

    for _ in 0..5_000 {
        expect_rejected(pipeline.call(|| async { ServiceResult::Ok(0) }).await);
    }

    breaker.set_control(ManualControl::Automatic);
    let calls = Cell::new(0);
    for _ in 0..500 {
        let call = pipeline.call(|| {
            calls.set(calls.get() + 1);
            async { ServiceResult::Err("down") }
        });
        assert!(call.await.is_err());
    }

    let retries = calls.get() - 500;
    assert!(
        retries <= 130,
        "{retries} retries for 500 calls exceed the 20% budget"
    );
}

#[tokio::test(start_paused = true)]
async fn queue_wait_ends_at_task_deadline() {
    let queueing = BulkheadConfig::max_concurrent_calls(1)
        .max_queued(5)
        .max_wait(HOUR);
    let full = build(Pipeline::builder("full").bulkhead(queueing));
    let bulkhead = full.bulkhead().expect("the policy is configured");
    let _permit = bulkhead.try_acquire().expect("the single permit is free");
    let exhausted = build(
        Pipeline::builder("used up").rate_limit(RateLimiterConfig::per(1, HOUR / 2).max_wait(HOUR)),
    );
    assert_eq!(
        exhausted.call(|| async { ServiceResult::Ok(7) }).await,
        Ok(7)
    );

    let start = Instant::now();
    let call = full.call(|| async { ServiceResult::Ok(7) });
    let rejection = expect_rejected(Deadline::after(ms(100)).scope(call).await);
    assert_eq!(rejection.reason, RejectReason::DeadlineExceeded);
    assert_eq!(start.elapsed(), ms(100));

    // The earlier of the deadline and the timeout ends the wait.
    let call_builder = full.call_builder().timeout(ms(50));
    let call = call_builder.call(|| async { ServiceResult::Ok(7) });
    let rejection = expect_rejected(Deadline::after(ms(100)).scope(call).await);
    assert_eq!(rejection.reason, RejectReason::Timeout(ms(50)));

    // The rate limiter knows the wait in advance, so it rejects at once if the deadline is earlier.
    let start = Instant::now();
    let call = exhausted.call(|| async { ServiceResult::Ok(7) });
    let rejection = expect_rejected(Deadline::after(ms(100)).scope(call).await);
    assert_eq!(
        (rejection.reason, start.elapsed()),
        (RejectReason::RateLimit, ms(0))
    );
}

#[tokio::test(start_paused = true)]
async fn nested_pipeline_wait_ends_at_outer_timeout() {
    let queueing = BulkheadConfig::max_concurrent_calls(1)
        .max_queued(5)
        .max_wait(HOUR);
    let inner = build(Pipeline::builder("inner").bulkhead(queueing));
    let _permit = inner
        .bulkhead()
        .expect("the policy is configured")
        .try_acquire();

    let outer = build(Pipeline::builder("outer").timeout(ms(100)));
    let rejection = outer
        .call(|| inner.call(|| async { ServiceResult::Ok(7) }))
        .await;
    assert_eq!(
        expect_rejected(rejection).reason,
        RejectReason::Timeout(ms(100))
    );

    // If the inner deadline is earlier than the outer timeout, the inner pipeline rejects the call.
    let call = || Deadline::after(ms(50)).scope(inner.call(|| async { ServiceResult::Ok(7) }));
    match outer.call(call).await {
        Err(CallError::Inner(inner, ..)) => assert_eq!(
            expect_rejected(Err(inner)).reason,
            RejectReason::DeadlineExceeded
        ),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_first_attempt_does_not_consume_retry_budget() {
    let limit = RateLimiterConfig::per(1, ms(200));
    let retry = RetryConfig::constant(ms(1));
    let pipeline = build(Pipeline::builder("shop").retry(retry).rate_limit(limit));
    let available_budget = || pipeline.snapshot().retry_budget_available;
    let before = available_budget();

    for _ in 0..3 {
        let call = pipeline.call(|| async { ServiceResult::Ok(7) });
        assert_eq!(Deadline::after(ms(900)).scope(call).await, Ok(7));
    }

    assert!(before.is_some());
    assert_eq!(available_budget(), before);
}

#[tokio::test(start_paused = true)]
async fn call_dropped_at_any_await_releases_unused_permits() {
    let pipeline = build(
        Pipeline::builder("shop")
            .timeout(HOUR)
            .retry(constant_retry())
            .circuit_breaker(CircuitBreakerConfig::failure_rate(1.0).min_calls(1_000_000))
            .rate_limit(RateLimiterConfig::per(100, 1_000 * HOUR))
            .bulkhead(
                BulkheadConfig::max_concurrent_calls(1)
                    .max_queued(1)
                    .max_wait(HOUR),
            ),
    );

    let bulkhead = pipeline.bulkhead().expect("the policy is configured");
    let calls = Cell::new(0);

    // Covers the wait for a permit, three attempts of 100 ms each, and the backoff between them.
    for polls in 0..16 {
        let permit = bulkhead
            .try_acquire()
            .expect("the previous call released its permit");

        let mut call = Box::pin(pipeline.call(|| async {
            calls.set(calls.get() + 1);
            sleep(ms(100)).await;
            ServiceResult::Err("down")
        }));

        let mut permit = Some(permit);
        for poll in 0..polls {
            if futures::poll!(&mut call).is_ready() {
                break;
            }

            if poll == 1 {
                permit = None;
            }
            advance(ms(50)).await;
        }

        drop((call, permit));
        let available = pipeline.snapshot().rate_limit_permits_available;
        assert_eq!(available, Some(100 - calls.get()), "after {polls} polls");
    }

    assert!(calls.get() > 16, "some calls should have been retried");
}

#[tokio::test(start_paused = true)]
async fn open_breaker_rejects_immediately_without_deadline() {
    let builder = || {
        Pipeline::builder("shop")
            .retry(constant_retry())
            .circuit_breaker(sensitive_breaker())
    };
    let open = build(builder());
    open.breaker().expect("the policy is configured");

    for _ in 0..2 {
        assert!(
            open.call(|| async { ServiceResult::Err("down") })
                .await
                .is_err()
        );
    }

    let start = Instant::now();
    let rejection = expect_rejected(open.call(|| async { ServiceResult::Ok(7) }).await);
    assert_eq!(rejection.reason, RejectReason::Breaker(BreakerState::Open));
    assert_eq!(start.elapsed(), ms(0));

    // With a long enough deadline, the retry waits until the breaker is half-open.
    let call = open.call(|| async { ServiceResult::Ok(7) });
    assert_eq!(Deadline::after(ms(5_000)).scope(call).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn cost_above_capacity_is_rejected_without_retry_after() {
    let pipeline = build(Pipeline::builder("shop").rate_limit(RateLimiterConfig::per_second(5)));
    let rejection = expect_rejected(
        pipeline
            .call_builder()
            .cost(6)
            .call(|| async { ServiceResult::Ok(7) })
            .await,
    );
    assert_eq!(
        rejection.reason,
        RejectReason::InsufficientCapacity { cost: 6, limit: 5 }
    );
    assert_eq!(rejection.retry_after, None);
    assert!(rejection.to_string().contains("costs 6"), "{rejection}");
}

#[tokio::test(start_paused = true)]
async fn bulkhead_permit_is_released_when_attempt_drop_panics() {
    struct PanicOnDrop;

    impl Drop for PanicOnDrop {
        fn drop(&mut self) {
            panic!("deliberate panic in drop");
        }
    }

    let pipeline =
        build(Pipeline::builder("shop").bulkhead(BulkheadConfig::max_concurrent_calls(1)));
    let call = pipeline.call(|| async {
        let _panic_on_drop = PanicOnDrop;
        pending::<ServiceResult>().await
    });
    let mut call = Box::pin(call);
    assert!(futures::poll!(&mut call).is_pending());

    let dropped = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(call)));
    assert!(dropped.is_err());
    assert_eq!(
        pipeline.call(|| async { ServiceResult::Ok(7) }).await,
        Ok(7)
    );
}
