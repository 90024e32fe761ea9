//! Python's grpcio as the client, with a policy of five attempts and 1 ms of backoff.

use std::time::Duration;

use greenroom::resilience::pipeline::CallOptions;
use greenroom::resilience::{CircuitBreakerConfig, RateLimiterConfig};
use tokio::process::Command;

use crate::server::*;

/// Makes `calls` calls in sequence, and returns a line with the code and the replies of each.
async fn call(server: &Server, method: &str, seconds: f64, text: &str, calls: u32) -> Vec<String> {
    let python = std::env::var_os("GREENROOM_PYTHON").unwrap_or_else(|| "python3".into());
    let mut command = Command::new(python);
    command
        .args(["-c", include_str!("client.py"), &server.address.to_string()])
        .args([method, &seconds.to_string(), text, &calls.to_string()])
        .kill_on_drop(true);

    let output = within(command.output()).await;
    let output = output.expect("GREENROOM_PYTHON should name a Python with grpcio");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "the client failed: {errors}");

    let lines = String::from_utf8_lossy(&output.stdout);
    lines.lines().map(String::from).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires Python with grpcio"]
async fn slow_handler_is_always_deadline_exceeded() {
    let server = Server::start(&pipeline(|p| p)).await;
    let codes = call(&server, "Unary", 0.05, "hang", 40).await;
    assert_eq!(codes, ["DEADLINE_EXCEEDED"; 40]);
    let stream = call(&server, "ServerStreaming", 1.0, "a,hang", 1).await;
    assert_eq!(stream, ["DEADLINE_EXCEEDED a"]);
}

#[tokio::test]
#[ignore = "requires Python with grpcio"]
async fn rounded_up_header_does_not_extend_the_deadline() {
    let server = Server::start(&pipeline(|p| p)).await;
    // This is sent as `101S`.
    let lines = call(&server, "Unary", 100.5, "remaining", 1).await;
    let millis: u64 = lines[0].strip_prefix("OK ").unwrap().parse().unwrap();
    assert!((70_000..=100_500).contains(&millis), "{millis}");
}

#[tokio::test]
#[ignore = "requires Python with grpcio"]
async fn refusal_is_retried_after_the_pushback_instead_of_the_backoff() {
    let limit = RateLimiterConfig::per(1, Duration::from_secs(2));
    let server = Server::start(&pipeline(|p| p.rate_limit(limit))).await;
    assert_eq!(call(&server, "Unary", 20.0, "a", 2).await, ["OK a"; 2]);

    let (_, last) = server.requests().pop().unwrap();
    assert!(last.contains_key("grpc-previous-rpc-attempts"));
    assert_eq!(server.started(), 2);
}

#[tokio::test]
#[ignore = "requires Python with grpcio"]
async fn lasting_overload_uses_all_attempts_with_a_delay() {
    let server = Server::start(&pipeline(|p| p.bulkhead(one_at_a_time()))).await;
    let _holder = server.stream("hang").await;
    assert_eq!(
        call(&server, "Unary", 20.0, "a", 1).await,
        ["RESOURCE_EXHAUSTED"]
    );

    let attempts = &server.requests()[1..];
    assert_eq!(attempts.len(), 5);
    assert_eq!(attempts[4].1["grpc-previous-rpc-attempts"], "4");
    assert!(attempts[4].0 - attempts[0].0 >= Duration::from_millis(300));
}

#[tokio::test]
#[ignore = "requires Python with grpcio"]
async fn call_that_can_never_be_admitted_is_not_retried() {
    let layer = pipeline(|p| p.rate_limit(RateLimiterConfig::per_second(1))).grpc_server_layer();
    let server = Server::with_layer(layer.options(|_| CallOptions::new().cost(2))).await;
    assert_eq!(
        call(&server, "Unary", 20.0, "a", 1).await,
        ["RESOURCE_EXHAUSTED"]
    );
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
#[ignore = "requires Python with grpcio"]
async fn breaker_that_stays_open_beyond_the_deadline_fails_fast() {
    let breaker = CircuitBreakerConfig::consecutive_failures(1).open_duration(LONG * 2);
    let server = Server::start(&pipeline(|p| p.circuit_breaker(breaker))).await;
    server.unary("fail 13").await.unwrap_err();
    assert_eq!(call(&server, "Unary", 5.0, "a", 1).await, ["UNAVAILABLE"]);
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
#[ignore = "requires Python with grpcio"]
async fn failure_after_the_headers_is_not_retried() {
    let server = Server::start(&pipeline(|p| p)).await;
    let lines = call(&server, "ServerStreaming", 20.0, "a,fail 14", 1).await;
    assert_eq!(lines, ["UNAVAILABLE a"]);
    assert_eq!(server.started(), 1);
}
