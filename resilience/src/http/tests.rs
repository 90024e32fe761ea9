//! Tests for status classification, `Retry-After` parsing and rejection responses.

use std::time::Duration;

use ::http::header::{DATE, HeaderMap, HeaderValue, RETRY_AFTER};
use ::http::{Response, StatusCode};
use futures::poll;
use proptest::prelude::*;

use super::*;
use crate::pipeline::{CallError, Classify, Pipeline, PipelineBuilder, Rejected};
use crate::{BulkheadConfig, Classification, Outcome, RateLimiterConfig};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn headers(header: &str, date: Option<&str>) -> HeaderMap {
    let value = |text| HeaderValue::from_str(text).expect("the header value is valid");
    let date = date.map(|date| (DATE, value(date)));
    date.into_iter()
        .chain([(RETRY_AFTER, value(header))])
        .collect()
}

#[test]
fn retry_after_parses_seconds_and_date_relative_to_date_header() {
    const NOON: &str = "Fri, 13 Nov 2026 12:00:00 GMT";
    const SOON: &str = "Fri, 13 Nov 2026 12:00:09 GMT";

    let table = [
        ("120", None, Some(secs(120))),
        (" 0 ", None, Some(secs(0))),
        ("18446744073709551615", None, Some(secs(u64::MAX))),
        ("18446744073709551616", None, None),
        ("-1", None, None),
        ("+1", None, None),
        ("1.5", None, None),
        ("", None, None),
        ("soon", Some(NOON), None),
        (SOON, Some(NOON), Some(secs(9))),
        ("Friday, 13-Nov-26 12:00:09 GMT", Some(NOON), Some(secs(9))),
        ("Fri Nov 13 12:00:09 2026", Some(NOON), Some(secs(9))),
        (NOON, Some(SOON), Some(secs(0))),
        (SOON, None, None),
        (SOON, Some("yesterday"), None),
    ];

    for (header, date, expected) in table {
        let found = retry_after(&headers(header, date));
        assert_eq!(found, expected, "{header:?} at {date:?}");
    }

    assert_eq!(retry_after(&HeaderMap::new()), None);
}

proptest! {
    #[test]
    fn arbitrary_headers_do_not_panic(header: Vec<u8>, date: Vec<u8>) {
        let mut map = HeaderMap::new();
        for (name, bytes) in [(RETRY_AFTER, header), (DATE, date)] {
            if let Ok(value) = HeaderValue::from_bytes(&bytes) {
                map.insert(name, value);
            }
        }
        let _ = retry_after(&map);
    }
}

fn response(status: u16, delay: Option<u32>) -> Result<Response<()>, &'static str> {
    let mut response = Response::builder().status(status);
    if let Some(delay) = delay {
        response = response.header(RETRY_AFTER, delay);
    }
    Ok(response.body(()).expect("the response is valid"))
}

#[test]
fn status_code_determines_classification() {
    let table = [
        (response(200, None), Classification::Success, None),
        (response(404, None), Classification::Success, None),
        (response(301, Some(9)), Classification::Success, None),
        (response(429, None), Classification::Refused, None),
        (
            response(429, Some(9)),
            Classification::Refused,
            Some(secs(9)),
        ),
        (
            response(503, Some(9)),
            Classification::Refused,
            Some(secs(9)),
        ),
        (response(503, None), Classification::Unknown, None),
        (
            response(500, Some(9)),
            Classification::Unknown,
            Some(secs(9)),
        ),
        (response(504, None), Classification::Unknown, None),
        (Err("no answer"), Classification::Unknown, None),
    ];

    for (result, classification, delay) in table {
        assert_eq!(
            StatusClassifier.classify(&result),
            classification,
            "{result:?}"
        );
        assert_eq!(StatusClassifier.retry_after(&result), delay, "{result:?}");
    }
}

#[test]
fn error_predicate_classifies_unsent_request_as_refused() {
    let classifier = StatusClassifier.refused_if(|error: &&str| *error == "no connection");
    let table = [
        (Err("no connection"), Classification::Refused, None),
        (Err("no answer"), Classification::Unknown, None),
        (
            response(503, Some(9)),
            Classification::Refused,
            Some(secs(9)),
        ),
    ];

    for (result, classification, delay) in table {
        assert_eq!(classifier.classify(&result), classification, "{result:?}");
        assert_eq!(classifier.retry_after(&result), delay, "{result:?}");
    }
}

/// Starts two calls that never complete. Returns the second call's rejection and its HTTP response.
async fn reject_second_call(policies: PipelineBuilder) -> (Rejected, Response<String>) {
    let pipeline = policies.build().expect("the policies are valid");
    let call = || Box::pin(pipeline.call(std::future::pending::<Result<(), ()>>));
    let mut first = call();
    assert!(poll!(&mut first).is_pending());

    let Err(CallError::Rejected(rejected, _)) = call().await else {
        panic!("expected the second call to be rejected or time out");
    };

    (rejected.clone(), rejection_response(rejected))
}

fn retry_after_header(response: &Response<String>) -> Option<&str> {
    response.headers().get(RETRY_AFTER)?.to_str().ok()
}

#[tokio::test(start_paused = true)]
async fn rejection_maps_to_status_and_retry_after() {
    let shop = || Pipeline::builder("shop");
    let (_, full) =
        reject_second_call(shop().bulkhead(BulkheadConfig::max_concurrent_calls(1))).await;
    assert_eq!(full.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(
        retry_after_header(&full),
        Some("1"),
        "no delay from a bulkhead"
    );

    let limit = RateLimiterConfig::per(1, Duration::from_millis(2_500)).burst(1);
    let (_, rate_limited) = reject_second_call(shop().rate_limit(limit)).await;
    assert_eq!(rate_limited.status(), StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(retry_after_header(&rate_limited), Some("3"), "rounded up");

    let (rejected, timed_out) = reject_second_call(shop().timeout(secs(1))).await;
    assert_eq!(rejected.outcome(), Outcome::Unknown);
    assert_eq!(timed_out.status(), StatusCode::GATEWAY_TIMEOUT);
    assert_eq!(retry_after_header(&timed_out), None);
    assert!(timed_out.body().is_empty(), "the body must be empty");
}

#[tokio::test(start_paused = true)]
async fn classifying_rejection_response_preserves_outcome_and_delay() {
    let shop = || Pipeline::builder("shop");
    for policies in [
        shop().bulkhead(BulkheadConfig::max_concurrent_calls(1)),
        shop().rate_limit(RateLimiterConfig::per_second(1).burst(1)),
        shop().timeout(secs(1)),
    ] {
        let (rejected, rejection) = reject_second_call(policies).await;
        let result: Result<_, ()> = Ok(rejection);
        assert_eq!(
            StatusClassifier.classify(&result).outcome(),
            rejected.outcome()
        );
        assert!(StatusClassifier.retry_after(&result) >= rejected.retry_after);
    }
}

#[tokio::test(start_paused = true)]
async fn expired_deadline_gives_504_without_retry_after() {
    let pipeline = Pipeline::builder("shop").build().unwrap();
    let call = pipeline.call(|| async { Ok::<_, ()>(()) });
    let result = crate::Deadline::after(Duration::ZERO).scope(call).await;
    let Err(CallError::Rejected(rejected, _)) = result else {
        panic!("expected a rejection, got {result:?}");
    };

    let response = rejection_response::<()>(rejected);
    assert_eq!(
        (response.status().as_u16(), response.headers().len()),
        (504, 0)
    );
}
