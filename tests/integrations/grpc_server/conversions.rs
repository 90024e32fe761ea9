//! Pipeline errors as statuses, and statuses as classifications.

use std::error::Error;
use std::future::ready;
use std::time::Duration;

use greenroom::resilience::grpc::{CodeClassifier, RETRY_PUSHBACK};
use greenroom::resilience::pipeline::{CallError, Classify, Rejected};
use greenroom::resilience::{CircuitBreakerConfig, Classification, RetryConfig};
use http::HeaderValue;
use tonic::{Code, Status};

use crate::server::*;

fn unavailable(pushback: &'static str) -> Result<(), Status> {
    let mut status = Status::unavailable("own text");
    let metadata = status.metadata_mut().as_mut();
    metadata.insert(RETRY_PUSHBACK, HeaderValue::from_static(pushback));
    Err(status)
}

#[test]
fn only_a_pushback_delay_marks_a_refusal() {
    for (pushback, classification, millis) in [
        ("0", Classification::Refused, Some(0)),
        ("250", Classification::Refused, Some(250)),
        ("-1", Classification::Unknown, None),
        ("soon", Classification::Unknown, None),
    ] {
        let result = unavailable(pushback);
        assert_eq!(CodeClassifier.classify(&result), classification);
        let delay = millis.map(Duration::from_millis);
        assert_eq!(CodeClassifier.retry_after(&result), delay);
    }
}

#[tokio::test(start_paused = true)]
async fn pushback_is_kept_only_if_every_attempt_was_refused() {
    let retry = RetryConfig::constant(SHORT).max_attempts(2);
    let pipeline = pipeline(|p| p.retry(retry).idempotent());
    for (first, expected) in [
        (unavailable("5"), Some("7")),
        (Err(Status::internal("")), None),
    ] {
        let mut results = [first, unavailable("7")].into_iter();
        let call = pipeline.call_builder().classify(CodeClassifier);
        let error = call
            .call(|| ready(results.next().unwrap()))
            .await
            .unwrap_err();
        assert_eq!(pushback(&error.into()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn rejection_between_attempts_keeps_the_last_status_and_is_not_a_refusal() {
    let breaker = CircuitBreakerConfig::consecutive_failures(1).open_duration(SHORT * 2);
    let retry = RetryConfig::constant(Duration::from_millis(1)).max_attempts(2);

    let pipeline = pipeline(|p| p.retry(retry).circuit_breaker(breaker).idempotent());
    let call = pipeline.call(|| ready(Err::<(), _>(Status::data_loss("own text"))));
    let error = call.await.unwrap_err();
    let CallError::Rejected(rejected, _) = &error else {
        panic!("expected the breaker to reject the retry: {error}");
    };

    let status = Status::from(rejected.clone());
    assert_eq!(status.code(), Code::Unknown);
    assert!(status.source().unwrap().is::<Rejected>());
    assert_eq!(Status::from(error).code(), Code::DataLoss);
}
