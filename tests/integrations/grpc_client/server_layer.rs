//! The client layer against the server layer.

use std::time::Duration;

use greenroom::resilience::{BulkheadConfig, Pipeline};
use greenroom_support::wait::wait_until;
use tonic::{Code, Request, transport};
use tower::Layer;

use crate::fixture::*;
use crate::proto::echo_client::EchoClient;

#[tokio::test]
async fn refusal_by_the_server_layer_is_retried_even_if_not_idempotent() {
    let bulkhead = BulkheadConfig::max_concurrent_calls(1).max_queued(0);
    let limit = Pipeline::builder("server")
        .bulkhead(bulkhead)
        .build()
        .unwrap();
    let mut server = Server::start_with(transport::Server::builder(), Some(&limit));
    let retry = retry(MINUTE).max_attempts(100);
    let pipeline = Pipeline::builder("echo").retry(retry).non_idempotent();
    let pipeline = pipeline
        .circuit_breaker(counting_breaker())
        .build()
        .unwrap();

    let client = client(&pipeline, server.address);

    let _first = unary(&client, message("a"));
    let running = server.next().await;
    let second = unary(&client, message("b"));
    wait_until(|| recorded(&pipeline).1 > 0).await;
    running.reply("a");
    server.next().await.reply("b");
    assert_eq!(second.response().await.text, "b");
}

/// Moves the clock past the deadline of the server layer, which is 1% early, lets the client
/// receive the status, and then moves it past the client's deadline.
async fn expire_at_the_server_first(attempt: Attempt) {
    let timeout = attempt.timeout().expect("grpc-timeout is sent");
    skip(timeout.mul_f64(0.995)).await;
    attempt.canceled().await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    skip(timeout.mul_f64(0.005)).await;
}

#[tokio::test]
async fn deadline_that_expires_at_the_server_is_not_retried_in_the_remaining_time() {
    let policies = counting().build().unwrap();
    let mut server = Server::start_with(transport::Server::builder(), Some(&policies));
    let pipeline = retrying().idempotent().build().unwrap();
    let mut request = Request::new(message("a"));
    request.set_timeout(100 * MINUTE);

    let call = unary(&client(&pipeline, server.address), request);
    expire_at_the_server_first(server.next().await).await;
    assert_eq!(call.error().await.code(), Code::DeadlineExceeded);
    assert_eq!(recorded(&pipeline), (1, 1));
}

#[tokio::test]
async fn short_deadline_of_a_client_is_not_a_failure_of_the_backend_of_a_gateway() {
    let [gateway, backend, policies] = [(); 3].map(|()| counting().build().unwrap());
    let mut server = Server::start_with(transport::Server::builder(), Some(&policies));
    let forward = backend.grpc_client(endpoint(server.address).connect_lazy());
    let mut client = EchoClient::new(gateway.grpc_server_layer().layer(forward));
    let mut request = Request::new(message("a"));
    request.set_timeout(100 * MINUTE);

    let call = Running::spawn(async move { client.unary(request).await });
    expire_at_the_server_first(server.next().await).await;
    assert_eq!(call.error().await.code(), Code::DeadlineExceeded);
    assert_eq!([&gateway, &backend, &policies].map(recorded), [(0, 0); 3]);
}
