//! Errors that reach the caller, and cooperation with other middleware.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom::resilience::Pipeline;
use greenroom::resilience::pipeline::{RejectReason, Rejected};
use greenroom::resilience::reqwest::ErrorExt;
use http::{Extensions, StatusCode};
use reqwest::{Client, Request, Response};
use reqwest_middleware::{ClientWithMiddleware, Error, Next, Result};

use crate::fixtures::*;

fn chain(error: impl Into<anyhow::Error>) -> Vec<String> {
    error.into().chain().map(ToString::to_string).collect()
}

fn plain_client() -> ClientWithMiddleware {
    stack(Client::builder()).build()
}

#[tokio::test]
async fn error_chain_is_the_same_as_without_a_pipeline() {
    let plain = plain_client();
    let expected = chain(plain.get(DEAD_HOST).send().await.unwrap_err());
    assert!(expected.last().unwrap().contains("refused"), "{expected:?}");

    let error = client(retrying()).get(DEAD_HOST).send().await.unwrap_err();
    assert!(
        error.is_connect() && error.rejected().is_none(),
        "{error:?}"
    );
    assert_eq!(chain(error), expected);

    let pipeline = retrying().build().unwrap();
    let error = pipeline
        .call(|| plain.as_ref().get(DEAD_HOST).send())
        .await
        .unwrap_err();
    assert_eq!(chain(error).last(), expected.last());
}

#[tokio::test]
async fn rejected_retry_has_the_last_error_as_its_source() {
    let cause = chain(plain_client().get(DEAD_HOST).send().await.unwrap_err());
    let client = client(with_breaker(retrying()));
    let error = client.get(DEAD_HOST).send().await.unwrap_err();
    let rejected = error.rejected().unwrap().clone();
    assert!(matches!(rejected.reason, RejectReason::Breaker(_)));
    assert!(error.reqwest_error().unwrap().is_connect());
    assert_eq!(chain(error), [vec![rejected.to_string()], cause].concat());

    let error = client.get(DEAD_HOST).send().await.unwrap_err();
    assert!(error.reqwest_error().is_none(), "no attempt was made");
    assert!(matches!(error, Error::Middleware(error) if error.is::<Rejected>()));
}

#[tokio::test]
async fn rejected_retry_has_the_last_status() {
    let server = Server::with_status(502).await;
    let request = client(with_breaker(retrying())).get(&server.url);
    let error = request.send().await.unwrap_err();
    assert_eq!(error.rejected().unwrap().attempts, 1);
    assert_eq!(
        error.reqwest_error().unwrap().status(),
        Some(StatusCode::BAD_GATEWAY)
    );
}

/// The number of attempts that [`fail_to_sign`] has seen.
#[derive(Debug, Clone, Default, PartialEq)]
struct Attempts(u32);

fn fail_to_sign<'a>(
    _: Request,
    extensions: &'a mut Extensions,
    _: Next<'a>,
) -> BoxFuture<'a, Result<Response>> {
    extensions.get_or_insert_default::<Attempts>().0 += 1;
    Box::pin(async { Err(Error::middleware(io::Error::other("no signing key"))) })
}

#[tokio::test]
async fn inner_middleware_keeps_its_error_and_extensions() {
    for (builder, method, attempts, is_rejected, reason) in [
        (retrying(), "GET", 3, false, "`max_attempts` is reached"),
        (retrying(), "POST", 1, false, "is not idempotent"),
        (with_breaker(retrying()), "GET", 1, true, "breaker is open"),
    ] {
        let client = stack(Client::builder()).with(middleware(builder));
        let client = client.with(fail_to_sign).build();
        let request = Request::new(method.parse().unwrap(), DEAD_HOST.parse().unwrap());
        let mut extensions = Extensions::new();
        let error = client
            .execute_with_extensions(request, &mut extensions)
            .await
            .unwrap_err();
        assert_eq!(extensions.get(), Some(&Attempts(attempts)));
        assert_eq!(error.rejected().is_some(), is_rejected);
        assert!(error.to_string().contains(reason), "{error}");
        assert!(matches!(error, Error::Middleware(error) if error.is::<io::Error>()));
    }
}

/// Stores a clone of the request's `Arc<()>` in the response, and checks that no earlier response
/// is alive.
fn track_responses<'a>(
    request: Request,
    extensions: &'a mut Extensions,
    next: Next<'a>,
) -> BoxFuture<'a, Result<Response>> {
    let token = extensions
        .get::<std::sync::Weak<()>>()
        .and_then(std::sync::Weak::upgrade);
    let token = token.expect("the test holds the token");
    assert_eq!(Arc::strong_count(&token), 2, "no response should be alive");

    Box::pin(async move {
        let mut response = next.run(request, extensions).await?;
        response.extensions_mut().insert(token);
        Ok(response)
    })
}

#[tokio::test]
async fn failed_response_is_dropped_before_the_next_attempt() {
    let server = Server::start(async |_, _| (StatusCode::BAD_GATEWAY, stalled_body())).await;
    let builder = Pipeline::builder("shop")
        .timeout(LONG)
        .non_idempotent()
        .retry(retry());
    let client = stack(Client::builder()).with(middleware(builder));
    let client = client.with(track_responses).build();
    let token = Arc::new(());
    let request = client
        .get(&server.url)
        .with_extension(Arc::downgrade(&token));
    let _response = finishes(request.send()).await.unwrap();
    assert_eq!((server.take_requests(), Arc::strong_count(&token)), (3, 2));
}

/// Sends the first attempt, and never completes a later one.
fn stall_retries<'a>(
    request: Request,
    extensions: &'a mut Extensions,
    next: Next<'a>,
) -> BoxFuture<'a, Result<Response>> {
    match extensions.insert(Attempts(1)) {
        None => next.run(request, extensions),
        Some(_) => Box::pin(std::future::pending()),
    }
}

#[tokio::test]
async fn timeout_of_a_retry_has_the_earlier_error() {
    let middleware = middleware(
        Pipeline::builder("shop")
            .timeout(MEDIUM)
            .non_idempotent()
            .retry(retry()),
    );
    let client = stack(Client::builder())
        .with(middleware)
        .with(stall_retries)
        .build();
    let error = finishes(client.get(DEAD_HOST).send()).await.unwrap_err();
    assert_eq!(
        error.rejected().unwrap().reason,
        RejectReason::Timeout(MEDIUM)
    );
    assert!(error.reqwest_error().unwrap().is_connect());
}
