//! Tests for the `Attempt` context, `retry_after` and the outcome of multiple attempts.

use super::*;
use crate::backoff::Jitter;
use crate::retry::RetryConfig;

fn retry() -> RetryConfig {
    RetryConfig::constant(ms(10))
        .jitter(Jitter::None)
        .no_budget()
}

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("the policies are valid")
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("told").non_idempotent()
}

#[tokio::test(start_paused = true)]
async fn attempt_exposes_number_remaining_time_and_last_error() {
    let pipeline = build(
        builder()
            .timeout(ms(100))
            .retry(retry().max_attempts(4))
            .attempt_timeout(ms(40))
            .idempotent(),
    );

    let mut observed = Vec::new();
    let result = pipeline
        .call_builder()
        .call_with(|attempt: Attempt<'_, &str>| {
            let last_error = attempt.last_error().map(ToString::to_string);
            let number = attempt.number();
            observed.push((number, attempt.remaining(), last_error.unwrap_or_default()));

            async move {
                match number {
                    1 => ServiceResult::Err("busy"),
                    2 => pending().await,
                    _ => ServiceResult::Ok(number),
                }
            }
        });
    assert_eq!(result.await, Ok(3));

    let timed_out = "call through pipeline \"told\" failed: attempt timed out after 40ms \
                     (attempts: 2)";
    let expected = [
        (1, Some(ms(40)), ""),
        (2, Some(ms(40)), "busy"),
        (3, Some(ms(40)), timed_out),
    ];
    let expected =
        expected.map(|(number, remaining, last_error)| (number, remaining, last_error.to_owned()));
    assert_eq!(observed, expected);
}

#[tokio::test(start_paused = true)]
async fn attempt_remaining_time_is_bounded_by_call_deadline() {
    let remaining = async |pipeline: &Pipeline| {
        let call = pipeline
            .call_builder()
            .call_with(|attempt: Attempt<'_, ()>| {
                let remaining = attempt.remaining();
                async move { Ok(remaining) }
            });
        call.await
    };

    let unbounded = build(builder());
    assert_eq!(remaining(&unbounded).await, Ok(None));

    let deadline = Deadline::after(ms(50));
    let inside = deadline.scope(remaining(&unbounded)).await;
    assert_eq!(inside, Ok(Some(ms(50))));

    let bounded = build(builder().timeout(ms(30)));
    let inside = deadline.scope(remaining(&bounded)).await;
    assert_eq!(inside, Ok(Some(ms(30))));
}

#[tokio::test(start_paused = true)]
async fn attempt_number_skips_rejected_attempts() {
    let breaker = CircuitBreakerConfig::consecutive_failures(1).open_duration(ms(100));
    let with_timeout = builder().timeout(ms(1_000));

    let pipeline = build(with_timeout.retry(retry()).circuit_breaker(breaker));
    let mut observed = Vec::new();
    let call = pipeline.call_builder().idempotent();
    let result = call.call_with(|attempt| {
        let rejected = matches!(attempt.last_error(), Some(CallError::Rejected(..)));
        observed.push((attempt.number(), rejected));

        let first = attempt.number() == 1;
        async move {
            if first {
                ServiceResult::Err("down")
            } else {
                Ok(7)
            }
        }
    });
    assert_eq!(result.await, Ok(7));

    // The open breaker rejected one retry between the two attempts.
    assert_eq!(observed, [(1, false), (2, true)]);
}

#[tokio::test(start_paused = true)]
async fn ok_classified_as_failure_leaves_no_last_error() {
    let pipeline = build(builder().retry(retry()));
    let mut observed = Vec::new();
    let call = pipeline
        .call_builder()
        .classify(|_: &ServiceResult| Classification::Refused);

    let result = call.call_with(|attempt| {
        observed.push(attempt.last_error().is_some());
        let result = if attempt.number() == 1 {
            Err("busy")
        } else {
            Ok(503)
        };
        async move { result }
    });
    assert_eq!(result.await, Ok(503));
    assert_eq!(observed, [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn retry_after_delays_retry_and_extends_breaker_open_time() {
    let breaker = CircuitBreakerConfig::consecutive_failures(2).open_duration(ms(1_000));
    let pipeline = build(
        builder()
            .retry(retry().max_attempts(2))
            .circuit_breaker(breaker),
    );
    let start = Instant::now();

    let call = pipeline
        .call_builder()
        .classify(|result: &ServiceResult| match result {
            Ok(_) => Classification::Success,
            Err(_) => Classification::Refused,
        });

    let call = call.retry_after(|result: &ServiceResult| result.is_err().then_some(ms(3_000)));
    let result = call.call(|| async { ServiceResult::Err("busy") }).await;
    assert_eq!(
        result,
        Err(CallError::Inner(
            "busy",
            Outcome::Refused,
            Some(GiveUpReason::AttemptsExhausted)
        ))
    );
    assert_eq!(start.elapsed(), ms(3_010), "retry_after plus the backoff");

    let next = pipeline.call_builder().timeout(ms(100));
    let next = next.call(|| async { ServiceResult::Ok(7) }).await;
    assert_eq!(expect_rejected(next).retry_after, Some(ms(3_000)));
}

#[tokio::test(start_paused = true)]
async fn final_error_does_not_hide_an_earlier_unknown_outcome() {
    let pipeline = build(builder().retry(retry()).idempotent());
    let call = pipeline
        .call_builder()
        .classify(|result: &ServiceResult| match result {
            Err("not found") => Classification::Ignored,
            _ => Classification::Unknown,
        });

    let result = call.call_with(|attempt| {
        let first = attempt.number() == 1;
        async move { ServiceResult::Err(if first { "lost" } else { "not found" }) }
    });
    let expected = CallError::Inner("not found", Outcome::Unknown, None);
    assert_eq!(result.await, Err(expected));
}
