//! The statuses that handlers return.

use std::time::Duration;

use greenroom::resilience::{
    AdaptiveLimiterConfig, Classification, HedgeConfig, RateLimiterConfig, RetryConfig,
};
use tonic::Code;

use crate::server::*;

#[tokio::test]
async fn status_in_headers_or_trailers_is_preserved_and_counted() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()));
    let server = Server::start(&pipeline).await;
    server.unary("hello").await.unwrap();

    let mut expected = (1, 0);
    for code in 1..=16 {
        let in_headers = server.unary(&format!("fail {code}")).await.unwrap_err();
        let (texts, in_trailers) = read(server.stream(&format!("a,fail {code}")).await).await;
        let in_trailers = in_trailers.unwrap();
        assert_eq!(texts, ["a"]);
        assert_eq!(pushback(&in_headers), Some("7"));
        assert_eq!(pushback(&in_trailers), None, "the call has had effects");

        for status in [in_headers, in_trailers] {
            assert_eq!(status.code(), Code::from_i32(code));
            assert_eq!(status.message(), "own text");
            assert_eq!(status.details(), b"own details");
            expected.0 += 1;
            expected.1 += u32::from([1, 2, 4, 8, 13, 14, 15].contains(&code));
        }

        assert_eq!(counts(&pipeline), expected, "code {code}");
    }
}

#[tokio::test]
async fn failures_in_trailers_lower_the_adaptive_limit() {
    let limiter = AdaptiveLimiterConfig::aimd().initial_limit(20);
    let pipeline = pipeline(|p| p.adaptive_concurrency(limiter.window(Duration::from_millis(10))));
    let server = Server::start(&pipeline).await;
    within(async {
        while pipeline.snapshot().adaptive_limit.unwrap() >= 20 {
            read(server.stream("a,fail 14").await).await;
        }
    })
    .await;
}

#[tokio::test]
async fn custom_classifier_decides_what_counts() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()));
    let layer = pipeline.grpc_server_layer().classify(|code| match code {
        Code::NotFound => Classification::Unknown,
        _ => Classification::Ignored,
    });
    let server = Server::with_layer(layer).await;
    server.unary("fail 13").await.unwrap_err();
    server.unary("fail 5").await.unwrap_err();
    assert_eq!(counts(&pipeline), (1, 1));
}

#[tokio::test]
async fn retry_and_hedge_never_repeat_a_handler() {
    let delay = Duration::from_millis(1);
    for pipeline in [
        pipeline(|p| {
            p.retry(RetryConfig::constant(delay).no_budget())
                .idempotent()
        }),
        pipeline(|p| p.hedge(HedgeConfig::delay(delay).no_budget()).idempotent()),
    ] {
        let server = Server::start(&pipeline).await;
        assert_eq!(server.unary("slow").await.unwrap_err().message(), "slow");
        let status = server.unary("fail 14").await.unwrap_err();
        assert_eq!(status.message(), "own text");
        assert_eq!(server.started(), 2);
    }
}

#[tokio::test]
async fn refusal_inside_a_handler_is_not_reported_as_a_refusal_of_the_call() {
    let limit = RateLimiterConfig::per(1, LONG);
    let backend = Server::start(&pipeline(|p| p.rate_limit(limit))).await;
    backend.unary("hello").await.unwrap();
    assert!(pushback(&backend.unary("hello").await.unwrap_err()).is_some());

    let server = Server::start(&pipeline(|p| p)).await;
    for text in ["nested-refusal", &format!("forward {}", backend.address)] {
        let status = server.unary(text).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{text}");
        assert_eq!(pushback(&status), None, "{text}");
        assert!(!format!("{status:?}").contains("secret-name"));
    }
}
