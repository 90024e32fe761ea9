//! Timeouts and deadlines: what the server is told, and when the call ends.

use std::error::Error;
use std::time::Duration;

use greenroom::resilience::pipeline::{CallOptions, RejectReason, Rejected};
use greenroom::resilience::{BulkheadConfig, Deadline, Pipeline};
use greenroom_support::wait::wait_until;
use tonic::transport;
use tonic::{Code, Request, Status, Streaming};
use tower::limit::ConcurrencyLimit;

use crate::fixture::*;
use crate::proto::Message;
use crate::proto::echo_client::EchoClient;

/// The setting that limits a call to one minute. The others allow it at least five.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Limit {
    Timeout,
    AttemptTimeout,
    Options,
    TaskDeadline,
    SetTimeout,
}

const LIMITS: [Limit; 5] = [
    Limit::Timeout,
    Limit::AttemptTimeout,
    Limit::Options,
    Limit::TaskDeadline,
    Limit::SetTimeout,
];

fn start(limit: Limit, server: &Server) -> (Pipeline, Running<Streaming<Message>>) {
    let duration = |of| if limit == of { MINUTE } else { 5 * MINUTE };
    let mut pipeline = Pipeline::builder("echo")
        .timeout(duration(Limit::Timeout))
        .circuit_breaker(counting_breaker());
    let mut request = Request::new(message("a"));
    request.set_timeout(duration(Limit::SetTimeout));

    if limit == Limit::AttemptTimeout {
        pipeline = pipeline.attempt_timeout(MINUTE);
    } else if limit == Limit::Options {
        let options = CallOptions::new().timeout(MINUTE);
        request.extensions_mut().insert(options);
    }

    let pipeline = pipeline.build().expect("the pipeline is valid");
    let mut client = client(&pipeline, server.address);
    let call = async move { client.server_streaming(request).await };
    let call = Deadline::after(duration(Limit::TaskDeadline)).scope(call);
    (pipeline, Running::spawn(call))
}

/// Asserts that the server was told at most `limit`, and less than half a minute below it.
#[track_caller]
fn assert_told(attempt: &Attempt, limit: Duration) {
    let told = attempt.timeout().expect("grpc-timeout is sent");
    assert!(told <= limit && told > limit - MINUTE / 2, "told {told:?}");
}

#[tokio::test]
async fn earliest_limit_is_sent_and_ends_a_call_without_a_response() {
    for limit in LIMITS {
        let mut server = Server::start();
        let (pipeline, call) = start(limit, &server);
        let attempt = server.next().await;
        assert_told(&attempt, MINUTE);

        skip(MINUTE).await;
        assert_eq!(
            call.error().await.code(),
            Code::DeadlineExceeded,
            "{limit:?}"
        );
        assert_eq!(recorded(&pipeline), (1, 1), "{limit:?}");

        attempt.canceled().await;
    }
}

#[tokio::test]
async fn every_limit_also_ends_a_call_after_its_headers() {
    for limit in LIMITS {
        let mut server = Server::start();
        let (pipeline, call) = start(limit, &server);
        let replies = server.next().await.open();
        let mut stream = call.response().await;
        skip(MINUTE).await;

        let status = read(&mut stream).await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded, "{limit:?}");
        assert_eq!(recorded(&pipeline), (1, 1), "{limit:?}");

        within(replies.closed()).await;
    }
}

#[tokio::test]
async fn timeout_of_the_pipeline_is_reported_although_the_channel_also_enforces_it() {
    let mut server = Server::start();
    let (_, call) = start(Limit::Timeout, &server);
    let _attempt = server.next().await;
    skip(2 * MINUTE).await;

    let status = call.error().await;
    let rejected: &Rejected = status.source().unwrap().downcast_ref().unwrap();
    assert_eq!(rejected.reason, RejectReason::Timeout(MINUTE));
}

#[tokio::test]
async fn stream_ignores_the_deadline_of_the_scope_that_reads_it() {
    let mut server = Server::start();
    let client = client(&counting().build().unwrap(), server.address);
    let call = subscribe(&client, message("a"));
    let attempt = server.next().await;
    assert_eq!(attempt.timeout(), None);

    attempt.reply("b");
    let mut stream = call.response().await;
    let text = Deadline::after(Duration::ZERO).scope(read(&mut stream));
    assert_eq!(text.await.unwrap().unwrap(), "b");
}

#[tokio::test]
async fn expired_deadline_sends_nothing() {
    let server = Server::start();
    let pipeline = counting().build().unwrap();
    let mut request = Request::new(message("a"));
    request.set_timeout(Duration::ZERO);

    let call = unary(&client(&pipeline, server.address), request);
    assert_eq!(call.error().await.code(), Code::DeadlineExceeded);
    assert_eq!(recorded(&pipeline), (0, 0));
}

#[tokio::test]
async fn retry_after_an_attempt_timeout_is_told_the_remaining_time() {
    let mut server = Server::start();
    let pipeline = retrying().attempt_timeout(2 * MINUTE).idempotent();
    let mut request = Request::new(message("a"));
    request.set_timeout(3 * MINUTE);

    let call = unary(&client(&pipeline.build().unwrap(), server.address), request);
    let first = server.next().await;
    assert_told(&first, 2 * MINUTE);

    skip(2 * MINUTE).await;
    let second = server.next().await;
    assert_told(&second, MINUTE);

    second.reply("b");
    call.response().await;
}

#[tokio::test]
async fn time_in_the_bulkhead_and_in_poll_ready_is_deducted() {
    let mut server = Server::start();
    let bulkhead = BulkheadConfig::max_concurrent_calls(2).max_queued(1);
    let pipeline = Pipeline::builder("echo")
        .timeout(5 * MINUTE)
        .bulkhead(bulkhead.max_wait(4 * MINUTE));
    let pipeline = pipeline.build().unwrap();
    let channel = ConcurrencyLimit::new(endpoint(server.address).connect_lazy(), 1);
    let client = EchoClient::new(pipeline.grpc_client(channel));
    let calls = [(); 3].map(|()| {
        let mut client = client.clone();
        Running::spawn(async move { client.unary(message("a")).await })
    });

    wait_until(|| pipeline.snapshot().bulkhead.unwrap().queued == 1).await;
    for minutes in [5, 4, 3] {
        let attempt = server.next().await;
        assert_told(&attempt, minutes * MINUTE);
        skip(MINUTE).await;
        attempt.reply("b");
    }

    for call in calls {
        call.response().await;
    }
}

#[tokio::test]
async fn attempt_that_timed_out_in_poll_ready_is_retried_even_if_not_idempotent() {
    let mut server = Server::start();
    let channel = ConcurrencyLimit::new(endpoint(server.address).connect_lazy(), 1);
    let mut other = EchoClient::new(channel.clone());
    let _other = Running::spawn(async move { other.unary(message("a")).await });
    let blocking = server.next().await;

    let pipeline = retrying().attempt_timeout(MINUTE).build().unwrap();
    let mut client = EchoClient::new(pipeline.grpc_client(channel));
    let call = Running::spawn(async move { client.unary(message("b")).await });
    tokio::task::yield_now().await;
    skip(MINUTE).await;
    wait_until(|| recorded(&pipeline) == (1, 1)).await;
    blocking.reply("a");

    let attempt = server.next().await;
    assert_eq!(attempt.header("grpc-previous-rpc-attempts"), None);

    skip(MINUTE).await;
    assert_eq!(call.error().await.code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn set_timeout_covers_the_queue_inside_the_channel() {
    let mut server = Server::start();
    let channel = endpoint(server.address).concurrency_limit(1).connect_lazy();
    let client = EchoClient::new(counting().build().unwrap().grpc_client(channel));
    let _running = (unary(&client, message("a")), server.next().await);
    let mut request = Request::new(message("b"));
    request.set_timeout(Duration::from_millis(20));

    let status = unary(&client, request).error().await;
    assert_eq!(status.code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn timeout_of_the_endpoint_is_deadline_exceeded() {
    let mut server = Server::start();
    let pipeline = counting().build().unwrap();
    let channel = endpoint(server.address).timeout(MINUTE).connect_lazy();
    let call = unary(
        &EchoClient::new(pipeline.grpc_client(channel)),
        message("a"),
    );
    let attempt = server.next().await;
    assert_eq!(attempt.timeout(), None);

    skip(MINUTE).await;
    assert_eq!(call.error().await.code(), Code::DeadlineExceeded);
    assert_eq!(recorded(&pipeline), (1, 1));
}

#[tokio::test]
async fn timeout_of_a_tonic_server_is_a_failure_with_its_own_code() {
    let mut server = Server::start_with(transport::Server::builder().timeout(MINUTE), None);
    let pipeline = counting().build().unwrap();
    let call = unary(&client(&pipeline, server.address), message("a"));
    let _attempt = server.next().await;
    skip(MINUTE).await;

    let status: Status = call.error().await;
    assert_eq!(status.code(), Code::Cancelled);
    assert_eq!(status.message(), "Timeout expired");
    assert_eq!(recorded(&pipeline), (1, 1));
}
