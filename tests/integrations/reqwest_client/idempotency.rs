//! Which requests are sent again.

use std::future::ready;
use std::io;

use axum::extract::Request;
use futures::stream;
use greenroom::resilience::pipeline::CallOptions;
use greenroom::resilience::reqwest::ErrorExt;
use greenroom::resilience::{CircuitBreakerConfig, HedgeConfig, Outcome, Pipeline};
use http::{Method, StatusCode};
use reqwest::Body;

use crate::fixtures::*;

#[tokio::test]
async fn method_decides_even_if_the_pipeline_is_idempotent() {
    let client = client(retrying().idempotent());
    let methods = [
        ("GET", 3),
        ("PUT", 3),
        ("DELETE", 3),
        ("POST", 1),
        ("PATCH", 1),
    ];

    for status in [429, 500, 503] {
        let server = Server::with_status(status).await;
        for (method, requests) in methods {
            let request = client.request(method.parse::<Method>().unwrap(), &server.url);
            request.send().await.unwrap();
            assert_eq!(server.take_requests(), requests, "{method} {status}");
        }
    }
}

#[tokio::test]
async fn post_with_idempotency_key_is_resent_unchanged() {
    let server = Server::start(async |number, request: Request| {
        let key = request.headers()["idempotency-key"].clone();
        let body = axum::body::to_bytes(request.into_body(), 100)
            .await
            .unwrap();
        let status = if number < 3 { 500 } else { 200 };
        (StatusCode::from_u16(status).unwrap(), [("key", key)], body)
    });

    let server = server.await;
    let request = client(retrying()).post(&server.url).body("order");
    let response = request.header("Idempotency-Key", "7").send().await.unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["key"], "7");
    assert_eq!(response.text().await.unwrap(), "order");
}

#[tokio::test]
async fn post_with_an_empty_idempotency_key_is_not_resent() {
    let server = Server::with_status(500).await;
    let client = client(retrying());
    for key in ["", " "] {
        let request = client.post(&server.url).header("Idempotency-Key", key);
        request.send().await.unwrap();
        assert_eq!(server.take_requests(), 1, "{key:?}");
    }
}

#[tokio::test]
async fn call_options_override_the_method_only_if_they_set_idempotency() {
    let server = Server::with_status(503).await;
    let client = client(retrying().idempotent());
    let options = CallOptions::new();
    for (method, options, requests) in [
        (Method::POST, options.idempotent(), 3),
        (Method::GET, options.non_idempotent(), 1),
        (Method::POST, options.timeout(LONG), 1),
        (Method::GET, options.timeout(LONG), 3),
    ] {
        let request = client.request(method, &server.url).with_extension(options);
        request.send().await.unwrap();
        assert_eq!(server.take_requests(), requests, "{options:?}");
    }
}

#[tokio::test]
async fn streaming_body_is_sent_once() {
    let server = Server::start(async |_, request: Request| {
        let body = axum::body::to_bytes(request.into_body(), 100)
            .await
            .unwrap();
        tokio::time::sleep(SHORT * 2).await;
        (StatusCode::SERVICE_UNAVAILABLE, body)
    });

    let server = server.await;
    let client = client(retrying().hedge(HedgeConfig::delay(SHORT)).idempotent());
    let body = Body::wrap_stream(stream::iter(["a", "b"].map(Ok::<_, io::Error>)));
    let response = client.put(&server.url).body(body).send().await.unwrap();
    assert_eq!(response.text().await.unwrap(), "ab");
    assert_eq!(server.take_requests(), 1);
}

#[tokio::test]
async fn failed_get_is_hedged_at_once_and_post_is_not() {
    let server = Server::with_status(500).await;
    let hedge = HedgeConfig::delay(SHORT * 100_000);
    let client = client(Pipeline::builder("shop").hedge(hedge).idempotent());
    finishes(client.get(&server.url).send()).await.unwrap();
    assert_eq!(server.take_requests(), 2);

    client.post(&server.url).send().await.unwrap();
    assert_eq!(server.take_requests(), 1);
}

#[tokio::test]
async fn get_is_hedged_and_post_is_not() {
    let server = Server::start(async |number, request: Request| match request.method() {
        &Method::GET if number == 1 => std::future::pending().await,
        _ => tokio::time::sleep(SHORT * 3).await,
    });
    let server = server.await;
    let hedge = HedgeConfig::delay(SHORT).no_budget();
    let client = client(Pipeline::builder("shop").hedge(hedge).idempotent());
    finishes(client.get(&server.url).send()).await.unwrap();
    assert_eq!(server.take_requests(), 2);

    client.post(&server.url).send().await.unwrap();
    assert_eq!(server.take_requests(), 1);
}

#[tokio::test]
async fn refusal_that_may_answer_a_repeat_is_an_unknown_outcome() {
    for (method, status, is_ambiguous) in [
        (Method::PUT, 409, true),
        (Method::PUT, 412, true),
        (Method::DELETE, 404, true),
        (Method::PUT, 404, false),
        (Method::GET, 412, false),
    ] {
        let answer = move |number| StatusCode::from_u16(if number == 1 { 502 } else { status });
        let server = Server::start(move |number, _: Request| ready(answer(number).unwrap())).await;

        let request = client(retrying()).request(method.clone(), &server.url);
        let result = request
            .send()
            .await
            .map(|response| response.status().as_u16());
        let result = result.map_err(|error| error.rejected().unwrap().outcome());

        let expected = if is_ambiguous {
            Err(Outcome::Unknown)
        } else {
            Ok(status)
        };
        assert_eq!(result, expected, "{method}");
    }
}

#[tokio::test]
async fn inner_rejection_of_a_retry_is_not_counted_and_leaves_the_outcome_unknown() {
    let server = Server::with_status(502).await;
    let breaker = CircuitBreakerConfig::consecutive_failures(2);
    let outer = retrying().circuit_breaker(breaker).build().unwrap();
    let inner = middleware(with_breaker(Pipeline::builder("host")));
    let client = stack(reqwest::Client::builder())
        .with(outer.middleware())
        .with(inner)
        .build();

    for expected in [Outcome::Unknown, Outcome::Refused, Outcome::Refused] {
        let error = client.put(&server.url).send().await.unwrap_err();
        let rejected = error.rejected().unwrap();
        assert_eq!(
            (rejected.pipeline(), rejected.outcome()),
            ("host", expected)
        );
    }
}
