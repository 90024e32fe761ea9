//! Tests of `fails_when` and `classify_errors`, which classify the errors of all calls.

use std::future::ready;
use std::io;

use greenroom_support::logs::{Filter, Logs};

use super::*;
use crate::retry::RetryConfig;

/// Returns a builder whose breaker opens at the second of a call's three attempts.
fn builder() -> PipelineBuilder {
    Pipeline::builder("shop")
        .retry(RetryConfig::constant(ms(1)))
        .circuit_breaker(sensitive_breaker())
        .idempotent()
}

fn is_down(error: &&'static str) -> bool {
    *error == "down"
}

/// Returns the number of attempts of a call that always fails with `error`.
async fn attempts_with<E: Copy + 'static>(pipeline: &Pipeline, error: E) -> u32 {
    let mut attempts = 0;
    let call = pipeline.call(|| {
        attempts += 1;
        ready(Err::<(), E>(error))
    });
    assert!(call.await.is_err());
    attempts
}

#[tokio::test(start_paused = true)]
async fn error_that_is_no_failure_is_neither_retried_nor_counted_nor_replaced() {
    let pipeline = builder().fails_when(is_down).build().unwrap();
    let not_found = || ServiceResult::Err("not found");
    let expected = Err(CallError::Inner("not found", Outcome::Done, None));

    let with_hint = pipeline
        .call_builder()
        .retry_after(|_: &ServiceResult| None);
    let with_fallback = pipeline.call_builder().fallback_value(9);
    assert_eq!(pipeline.call(|| ready(not_found())).await, expected);
    assert_eq!(pipeline.call_sync(not_found), expected);
    assert_eq!(pipeline.call_blocking(not_found).await, expected);
    assert_eq!(with_hint.call(|| ready(not_found())).await, expected);
    assert_eq!(with_fallback.call(|| ready(not_found())).await, expected);
    assert!(is_admitted(&pipeline).await);

    assert_eq!(attempts_with(&pipeline, "down").await, 2);
    assert!(!is_admitted(&pipeline).await);
}

#[tokio::test(start_paused = true)]
async fn refusal_is_retried_although_the_call_is_not_idempotent() {
    let classify = |error: &&str| match *error {
        "busy" => Classification::Refused,
        _ => Classification::Unknown,
    };

    for (error, attempts) in [("busy", 2), ("lost", 1)] {
        let builder = builder().non_idempotent().classify_errors(classify);
        assert_eq!(
            attempts_with(&builder.build().unwrap(), error).await,
            attempts
        );
    }
}

#[tokio::test(start_paused = true)]
async fn classifier_of_a_call_takes_precedence() {
    let pipeline = builder().fails_when(is_down).build().unwrap();
    let call = pipeline
        .call_builder()
        .classify(Classification::from_result)
        .call(|| ready(ServiceResult::Err("not found")));
    assert!(call.await.is_err());
    assert!(!is_admitted(&pipeline).await);
}

#[tokio::test(start_paused = true)]
async fn each_type_has_its_own_rule_and_a_type_without_one_is_reported_once() {
    let logs = Logs::capture(Filter::Target("greenroom_resilience::error_classifiers"));
    let only_text = builder().fails_when(is_down);
    let both = only_text.clone().fails_when(|status: &u16| *status >= 500);

    let pipeline = both.build().unwrap();
    assert_eq!(attempts_with(&pipeline, "not found").await, 1);
    assert_eq!(attempts_with(&pipeline, 404_u16).await, 1);
    assert_eq!(logs.take(), [""; 0]);

    let pipeline = only_text.build().unwrap();
    assert_eq!(attempts_with(&pipeline, 404_u16).await, 2);
    let lines = logs.take();
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(
        lines[0].contains("`u16`") && lines[0].contains("&str"),
        "{lines:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn rule_applies_inside_an_anyhow_error_unless_that_has_its_own() {
    let inner = builder().fails_when(|error: &io::Error| error.kind() != io::ErrorKind::NotFound);
    let outer = builder().fails_when(|_: &anyhow::Error| true);
    let both = inner.clone().fails_when(|_: &anyhow::Error| true);

    let cases = [
        (&inner, io::ErrorKind::NotFound, 1),
        (&inner, io::ErrorKind::TimedOut, 2),
        (&outer, io::ErrorKind::NotFound, 2),
        (&both, io::ErrorKind::NotFound, 2),
    ];
    for (builder, kind, expected) in cases {
        let pipeline = builder.clone().build().unwrap();
        let mut attempts = 0;
        let call = pipeline.call(|| {
            attempts += 1;
            let error = anyhow::Error::new(io::Error::from(kind));
            ready(Err::<(), _>(error.context("cannot read the stock")))
        });

        assert!(call.await.is_err());
        assert_eq!(attempts, expected, "{kind}");
    }
}
