//! Tests for per-call options.

use futures::poll;

use super::*;
use crate::backoff::Jitter;
use crate::bulkhead::{AcquireError, BulkheadConfig};
use crate::rate_limit::RateLimiterConfig;
use crate::retry::RetryConfig;

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("the policies are valid")
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("asked")
}

/// Makes a call whose attempts all fail with an unknown outcome, and returns the attempt count.
async fn count_attempts(call_builder: CallBuilder<'_, Unclassified>) -> u32 {
    let calls = Cell::new(0);
    let failed = call_builder.call(|| {
        calls.set(calls.get() + 1);
        async { ServiceResult::Err("lost") }
    });
    assert!(failed.await.is_err());

    calls.get()
}

#[tokio::test(start_paused = true)]
async fn per_call_idempotency_overrides_pipeline() {
    let retry = || RetryConfig::constant(ms(10)).no_budget();
    let non_idempotent = build(builder().retry(retry()).non_idempotent());
    assert_eq!(count_attempts(non_idempotent.call_builder()).await, 1);
    assert_eq!(
        count_attempts(non_idempotent.call_builder().idempotent()).await,
        3
    );

    let idempotent = build(builder().retry(retry()).idempotent());
    assert_eq!(count_attempts(idempotent.call_builder()).await, 3);
    assert_eq!(
        count_attempts(idempotent.call_builder().non_idempotent()).await,
        1
    );
}

#[tokio::test(start_paused = true)]
async fn per_call_timeout_overrides_pipeline() {
    let bounded = build(builder().timeout(ms(100)));
    let unbounded = build(builder());
    let retry = RetryConfig::constant(ms(10))
        .jitter(Jitter::None)
        .max_attempts(9);
    let retrying = build(builder().retry(retry).attempt_timeout(ms(30)).idempotent());
    let cases = [
        (&bounded, None, Some(100)),
        (&bounded, Some(40), Some(40)),
        (&bounded, Some(250), Some(250)),
        (&bounded, Some(0), Some(0)),
        (&unbounded, None, None),
        (&unbounded, Some(40), Some(40)),
        // Two attempts: the backoff after the second would exceed the timeout.
        (&retrying, Some(75), Some(70)),
        (&retrying, Some(20), Some(20)),
    ];

    for (pipeline, timeout_ms, expected) in cases {
        let call_builder = timeout_ms.map_or_else(
            || pipeline.call_builder(),
            |timeout_ms| pipeline.call_builder().timeout(ms(timeout_ms)),
        );
        let start = Instant::now();
        let call = call_builder.call(|| async {
            sleep(ms(1_000)).await;
            ServiceResult::Ok(7)
        });

        let result = call.await;
        let Some(expected) = expected else {
            assert_eq!(result, Ok(7));
            continue;
        };

        assert_eq!(start.elapsed(), ms(expected), "{timeout_ms:?}");
        let reason = expect_rejected(result).reason;
        let is_call_timeout = timeout_ms.is_none_or(|timeout_ms| timeout_ms == expected);
        assert_eq!(
            reason.policy() == "timeout",
            is_call_timeout,
            "{timeout_ms:?}"
        );

        let expected_reason = if is_call_timeout {
            RejectReason::Timeout(ms(expected))
        } else {
            RejectReason::AttemptTimeout(ms(30))
        };
        assert_eq!(reason, expected_reason, "{timeout_ms:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn per_call_timeout_is_propagated_as_deadline() {
    let pipeline = build(builder());
    let call = pipeline.call_builder().timeout(ms(100)).call(|| {
        let at_creation = Deadline::current().map(Deadline::remaining);
        async move { Ok::<_, ()>((at_creation, Deadline::current().map(Deadline::remaining))) }
    });
    assert_eq!(call.await, Ok((Some(ms(100)), Some(ms(100)))));
}

#[tokio::test(start_paused = true)]
async fn call_cost_is_charged_to_rate_limit() {
    let pipeline = build(builder().rate_limit(RateLimiterConfig::per_second(10)));
    let call = async |cost| {
        let call = pipeline
            .call_builder()
            .cost(cost)
            .call(|| async { ServiceResult::Ok(7) });
        call.await
    };
    assert_eq!(call(8).await, Ok(7));
    assert_eq!(expect_rejected(call(3).await).retry_after, Some(ms(100)));
    assert_eq!(call(2).await, Ok(7));
    assert_eq!(
        expect_rejected(call(11).await).retry_after,
        None,
        "a cost above the capacity has no retry_after"
    );
    assert_eq!(call(0).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn higher_priority_call_displaces_queued_call() {
    let bulkhead = BulkheadConfig::max_concurrent_calls(1)
        .max_queued(1)
        .max_wait(ms(100));
    let pipeline = build(builder().bulkhead(bulkhead));
    let call = |priority| {
        let call = pipeline.call_builder().priority(priority).call(|| async {
            sleep(ms(10)).await;
            ServiceResult::Ok(7)
        });
        Box::pin(call)
    };

    let mut pending_calls = [call(0), call(0), call(2)];
    for call in &mut pending_calls {
        assert!(poll!(call).is_pending());
    }

    let [running, displaced, first] = pending_calls;
    let displaced = expect_rejected(displaced.await);
    assert_eq!(
        displaced.reason,
        RejectReason::Bulkhead(AcquireError::Displaced)
    );
    assert_eq!((running.await, first.await), (Ok(7), Ok(7)));
}

#[test]
fn later_options_override_earlier_ones() {
    let pipeline = build(builder());
    let all = CallOptions::new()
        .idempotent()
        .cost(3)
        .priority(1)
        .timeout(ms(5));
    let configured = pipeline.call_builder().cost(9).options(all).priority(2);
    let configured = format!("{:?}", configured.non_idempotent());
    let expected = format!("{:?}", all.priority(2).non_idempotent());
    assert!(configured.contains(&expected), "{configured}");
    assert_eq!(CallOptions::default(), CallOptions::new());
}
