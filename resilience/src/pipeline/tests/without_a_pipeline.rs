//! Tests of `retry` and `CircuitBreaker::call`, which apply one policy without a pipeline.

use std::future::{IntoFuture, ready};

use futures::future::join_all;
use greenroom_support::logs::{Filter, Logs};
use tokio::time::timeout;

use super::*;
use crate::backoff::{Backoff, Jitter};
use crate::breaker::{CircuitBreaker, OnCancel};

#[tokio::test(start_paused = true)]
async fn each_call_of_a_batch_has_all_its_attempts() {
    let calls = (0..100).map(|number| {
        let mut responses = [Err("down"), Err("down"), Ok(number)].into_iter();
        retry(move || ready(responses.next().unwrap())).into_future()
    });

    let expected: Vec<_> = (0..100).map(Ok).collect();
    assert_eq!(join_all(calls).await, expected);
}

#[tokio::test(start_paused = true)]
async fn retry_stops_at_its_attempts_or_at_an_error_that_is_not_selected() {
    let exhausted = Some(GiveUpReason::AttemptsExhausted);
    let cases = [
        ("down", 0, 1, exhausted),
        ("down", 500, 500, exhausted),
        ("not found", u32::MAX, 1, None),
    ];

    for (error, max_attempts, expected_attempts, reason) in cases {
        let mut attempts = 0;
        let call = retry(|| {
            attempts += 1;
            ready(ServiceResult::Err(error))
        });

        let result = call
            .when(|error| *error == "down")
            .max_attempts(max_attempts)
            .await;
        assert_eq!(
            result,
            Err(CallError::Inner(error, Outcome::Unknown, reason))
        );
        assert_eq!(attempts, expected_attempts);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_backoff_is_logged_and_does_not_retry_at_once() {
    let logs = Logs::capture(Filter::Target("greenroom_resilience::pipeline::retry_call"));
    let start = Instant::now();
    let call = retry(|| ready(ServiceResult::Err("down")))
        .backoff(Backoff::exponential(ms(0)..=ms(10)))
        .max_attempts(10);

    assert!(call.await.is_err());
    assert!(start.elapsed() > ms(100));
    let lines = logs.take();
    assert!(lines[0].contains("must be greater than zero"), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn timeout_covers_all_attempts_and_delays() {
    let start = Instant::now();
    let call = retry(pending::<ServiceResult>)
        .backoff(Backoff::constant(ms(10)).jitter(Jitter::None))
        .max_attempts(10)
        .attempt_timeout(ms(100))
        .timeout(ms(250));

    let rejected = expect_rejected(call.await);
    assert_eq!(start.elapsed(), ms(250));
    let message = rejected.to_string();
    let expected = "call failed: call timed out after 250ms (attempts: 3)";
    assert!(message.starts_with(expected), "{message}");
}

#[tokio::test(start_paused = true)]
async fn breaker_counts_only_failures_and_recovers_after_a_dropped_trial() {
    let breaker = CircuitBreaker::new(sensitive_breaker())
        .unwrap()
        .fails_when(|error: &&str| *error == "down");

    for (error, state) in [
        ("not found", BreakerState::Closed),
        ("down", BreakerState::Open),
    ] {
        for _ in 0..2 {
            let result = breaker.call(|| ready(ServiceResult::Err(error))).await;
            assert_eq!(result.unwrap_err().inner(), Some(&error));
        }
        assert_eq!(breaker.state(), state);
    }

    let rejected = expect_rejected(breaker.call(pending::<ServiceResult>).await);
    let expected = "call failed: circuit breaker is open; retry after 1s";
    assert_eq!(rejected.to_string(), expected);

    // The dropped call must return the only trial permit.
    advance(ms(1_000)).await;
    assert!(
        timeout(ms(1), breaker.call(pending::<ServiceResult>))
            .await
            .is_err()
    );
    assert_eq!(breaker.call(|| ready(ServiceResult::Ok(7))).await, Ok(7));
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[tokio::test(start_paused = true)]
async fn breaker_warns_once_when_callers_drop_every_call() {
    let logs = Logs::capture(Filter::Target("greenroom_resilience::breaker"));
    let config = CircuitBreakerConfig::failure_rate(0.5).min_calls(4);

    // Each character is a call that is dropped (`d`) or succeeds (`s`).
    let cases = [
        (config.clone(), "dddsdddsddd", 0),
        (config.clone(), "dddddddddd", 1),
        (config.clone(), "ddddsdddd", 2),
        (config.on_cancel(OnCancel::Failure), "dddd", 0),
    ];
    for (config, calls, warnings) in cases {
        let pipeline = Pipeline::builder("shop")
            .circuit_breaker(config)
            .build()
            .unwrap();
        for call in calls.chars() {
            let latency = if call == 'd' { ms(100) } else { ms(0) };
            let call = pipeline.call(|| async move {
                sleep(latency).await;
                ServiceResult::Ok(7)
            });
            drop(timeout(ms(10), call).await);
        }

        let lines = logs.take();
        assert_eq!(lines.len(), warnings, "{calls}: {lines:?}");
        assert!(lines.iter().all(|line| line.contains("pipeline=\"shop\"")));
    }
}
