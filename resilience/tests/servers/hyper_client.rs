//! Tests for pipelines around a hyper client that calls failing servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::routing::any;
use greenroom_resilience::http::StatusClassifier;
use greenroom_resilience::pipeline::{CallError, CallOptions, RejectReason};
use greenroom_resilience::{CircuitBreakerConfig, Jitter, Outcome, Pipeline, RetryConfig};
use hyper_util::client::legacy::Error;
use tokio::io::AsyncReadExt;
use tokio::net::TcpSocket;
use tower::{ServiceBuilder, ServiceExt};

use super::*;

/// Sends a request through `pipeline`, marking it as idempotent if its method is.
async fn send(
    pipeline: &Pipeline,
    method: Method,
    address: SocketAddr,
) -> Result<StatusCode, CallError<Error>> {
    let options = |request: &Request<Body>| {
        if request.method().is_idempotent() {
            CallOptions::new().idempotent()
        } else {
            CallOptions::new()
        }
    };

    let layer = pipeline
        .layer()
        .classify(StatusClassifier.refused_if(Error::is_connect))
        .options(options);
    let service = ServiceBuilder::new().layer(layer).service(client());
    let result = service.oneshot(request(method, address)).await;
    result.map(|response| response.status())
}

/// Returns a retry with up to three attempts and no backoff.
fn retry() -> RetryConfig {
    RetryConfig::constant(Duration::ZERO)
        .jitter(Jitter::None)
        .no_budget()
}

fn retrying() -> Pipeline {
    let pipeline = Pipeline::builder("shop").non_idempotent().retry(retry());
    pipeline.build().expect("the policies are valid")
}

/// Starts a server that responds with `status` to the first `failures` requests, then with 200.
async fn failing_server(
    failures: u32,
    status: StatusCode,
    retry_after: Option<&'static str>,
) -> (SocketAddr, Arc<AtomicU32>) {
    let calls = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&calls);
    let handler = async move || {
        let failed = counted.fetch_add(1, Ordering::Relaxed) < failures;
        let mut response = Response::new(axum::body::Body::empty());
        if failed {
            *response.status_mut() = status;
            if let Some(retry_after) = retry_after {
                response.headers_mut().insert(
                    RETRY_AFTER,
                    retry_after.parse().expect("the header value is valid"),
                );
            }
        }

        response
    };

    (serve(Router::new().route("/", any(handler))).await, calls)
}

#[tokio::test]
async fn client_retries_refused_requests() {
    for method in [Method::GET, Method::POST] {
        let (server, calls) = failing_server(2, StatusCode::SERVICE_UNAVAILABLE, Some("0")).await;
        assert_eq!(
            send(&retrying(), method, server).await.ok(),
            Some(StatusCode::OK)
        );
        assert_eq!(calls.load(Ordering::Relaxed), 3);
    }
}

#[tokio::test]
async fn client_retries_unknown_outcome_only_for_idempotent_methods() {
    for (method, expected, expected_calls) in [
        (Method::GET, StatusCode::OK, 2),
        (Method::POST, StatusCode::INTERNAL_SERVER_ERROR, 1),
    ] {
        let (server, calls) = failing_server(1, StatusCode::INTERNAL_SERVER_ERROR, None).await;
        assert_eq!(send(&retrying(), method, server).await.ok(), Some(expected));
        assert_eq!(calls.load(Ordering::Relaxed), expected_calls);
    }
}

#[tokio::test]
async fn connection_closed_mid_request_has_unknown_outcome() {
    let (listener, server) = listen().await;
    let connections = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            // Read part of the request, then close the connection without responding.
            let mut buffer = [0; 16];
            connection.read_exact(&mut buffer).await.ok();
        }
    });

    for (method, expected_calls) in [(Method::POST, 1), (Method::GET, 3)] {
        connections.store(0, Ordering::Relaxed);
        let error = send(&retrying(), method, server).await;
        let error = error.expect_err("the server never responds");
        assert_eq!(error.outcome(), Outcome::Unknown);
        assert_eq!(connections.load(Ordering::Relaxed), expected_calls);
    }
}

#[tokio::test]
async fn connection_refused_counts_as_refused_and_opens_breaker() {
    // Bind without listening: connections are refused, and no other process can take the port.
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
    socket.bind(any_port).expect("a loopback port is free");

    let closed_address = socket.local_addr().expect("the socket is bound");
    let pipeline = Pipeline::builder("shop")
        .retry(retry())
        .non_idempotent()
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(4).open_duration(HOUR));
    let pipeline = pipeline.build().expect("the policies are valid");
    let mut errors = Vec::new();
    for _ in 0..2 {
        let result = send(&pipeline, Method::POST, closed_address).await;
        errors.push(result.expect_err("the port is closed"));
    }

    assert!(matches!(
        errors[0],
        CallError::Inner(_, Outcome::Refused, _)
    ));
    let CallError::Rejected(rejected, _) = &errors[1] else {
        panic!("expected the breaker to reject the second call's retry: {errors:?}");
    };

    assert!(matches!(rejected.reason, RejectReason::Breaker(_)));
    assert_eq!(
        (rejected.attempts, rejected.outcome()),
        (1, Outcome::Refused)
    );
}
