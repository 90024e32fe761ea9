//! Which results are retried and counted by the breaker, and `Retry-After`.

use std::io;
use std::time::Duration;

use axum::response::{IntoResponse, Redirect};
use futures::stream;
use greenroom::resilience::reqwest::ErrorExt;
use greenroom::resilience::{CircuitBreakerConfig, Classification, Pipeline};
use reqwest::{Body, Client};
use tokio::time::Instant;

use crate::fixtures::*;

#[tokio::test]
async fn only_429_and_5xx_are_retried_and_open_the_breaker() {
    for (status, is_failure) in [
        (200, false),
        (404, false),
        (429, true),
        (500, true),
        (503, true),
    ] {
        let server = Server::with_status(status).await;
        let response = client(retrying()).get(&server.url).send().await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.text().await.unwrap(), "slow down");
        assert_eq!(server.take_requests(), if is_failure { 3 } else { 1 });

        let client = client(with_breaker(Pipeline::builder("shop")));
        client.post(&server.url).send().await.unwrap();
        let second = client.post(&server.url).send().await;
        assert_eq!(second.is_err(), is_failure, "status {status}");
    }
}

#[tokio::test]
async fn retry_waits_for_retry_after() {
    let server = Server::start(async |number, _| match number {
        1 => retry_after(429, "1"),
        _ => "stock".into_response(),
    });
    let server = server.await;
    let client = client(retrying());
    let start = Instant::now();
    let response = client.get(&server.url).send().await.unwrap();
    assert!(start.elapsed() >= Duration::from_secs(1));
    assert_eq!(response.text().await.unwrap(), "stock");
}

#[tokio::test]
async fn conflict_waits_for_retry_after_and_does_not_open_the_breaker() {
    let server = Server::start(async |number, _| match number {
        1 => retry_after(409, "1"),
        _ => "stock".into_response(),
    });
    let pipeline = with_breaker(retrying()).build().unwrap();
    let middleware = pipeline.middleware().override_classification(|result| {
        (result.as_ref().ok()?.status() == 409).then_some(Classification::Conflict)
    });
    let client = stack(Client::builder()).with(middleware).build();

    let server = server.await;
    let start = Instant::now();
    let response = client.post(&server.url).send().await.unwrap();
    assert!(start.elapsed() >= Duration::from_secs(1));
    assert_eq!(response.text().await.unwrap(), "stock");
}

#[tokio::test]
async fn readme_recipe_fails_at_once_if_retry_after_exceeds_the_timeout() {
    // The policies of the README, with timeouts that a slow machine does not reach.
    let warehouse = Pipeline::builder("warehouse")
        .timeout(Duration::from_secs(15))
        .retry(retry())
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .attempt_timeout(Duration::from_secs(10))
        .non_idempotent();

    let client = client(warehouse);
    for status in [429, 503] {
        let server = Server::start(move |_, _| async move { retry_after(status, "25") }).await;
        let response = client.get(&server.url).send().await.unwrap();
        let error = response.error_for_status().unwrap_err();
        assert_eq!(error.status().unwrap(), status);
        assert_eq!(server.take_requests(), 1);
    }
}

#[tokio::test]
async fn mistakes_of_the_caller_do_not_open_the_breaker() {
    let client = client(with_breaker(retrying()));
    let error = client.get("ftp://127.0.0.1/").send().await.unwrap_err();
    assert!(error.is_builder(), "{error:?}");

    let endless = Server::start(async |_, _| Redirect::to("/")).await;
    let error = client.get(&endless.url).send().await.unwrap_err();
    assert!(error.is_redirect(), "{error:?}");

    let silent = Server::silent().await;
    let unreadable = stream::iter([Err::<&str, _>(io::Error::other("disk failed"))]);
    let upload = client.put(&silent.url).body(Body::wrap_stream(unreadable));
    let error = finishes(upload.send()).await.unwrap_err();
    assert!(error.is_request(), "{error:?}");

    let healthy = Server::with_status(200).await;
    client.get(&healthy.url).send().await.unwrap();
}

#[tokio::test]
async fn rejection_by_an_inner_pipeline_does_not_open_the_outer_breaker() {
    let server = Server::with_status(500).await;
    let inner = with_breaker(Pipeline::builder("inner")).build().unwrap();
    let direct = stack(Client::builder()).with(inner.middleware()).build();
    direct.get(&server.url).send().await.unwrap();

    let outer = middleware(with_breaker(Pipeline::builder("outer")));
    let client = stack(Client::builder())
        .with(outer)
        .with(inner.middleware())
        .build();

    for _ in 0..2 {
        let error = client.get(&server.url).send().await.unwrap_err();
        assert_eq!(error.rejected().unwrap().pipeline(), "inner");
    }
}

#[tokio::test]
async fn override_replaces_only_the_classifications_that_it_returns() {
    let middleware = retrying().build().unwrap().middleware();
    let middleware = middleware.override_classification(|result| {
        match result.as_ref().ok()?.status().as_u16() {
            429 => Some(Classification::Refused),
            501 => Some(Classification::Ignored),
            _ => None,
        }
    });

    let client = stack(Client::builder()).with(middleware).build();
    for (status, gets, posts) in [(429, 3, 3), (501, 1, 1), (500, 3, 1)] {
        let server = Server::with_status(status).await;
        client.get(&server.url).send().await.unwrap();
        assert_eq!(server.take_requests(), gets, "status {status}");
        client.post(&server.url).send().await.unwrap();
        assert_eq!(server.take_requests(), posts, "status {status}");
    }
}
