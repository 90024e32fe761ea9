//! What the policies and the caller see of the server's status, and of rejections.

use std::error::Error;
use std::time::Duration;

use greenroom::resilience::breaker::BreakerState;
use greenroom::resilience::pipeline::{RejectReason, Rejected};
use greenroom::resilience::{BulkheadConfig, CircuitBreakerConfig, Classification, Pipeline};
use tonic::metadata::AsciiMetadataKey;
use tonic::transport;
use tonic::{Code, Request, Status};
use tower::Layer;

use crate::fixture::*;
use crate::proto::echo_client::EchoClient;

#[tokio::test]
async fn unavailable_responses_are_retried_with_a_timeout_and_open_the_breaker() {
    let mut server = Server::start();
    let pipeline = Pipeline::builder("shop")
        .timeout(MINUTE)
        .retry(retry(Duration::from_millis(1)))
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(5).open_duration(10 * MINUTE))
        .idempotent();
    let pipeline = pipeline.build().unwrap();
    let channel = endpoint(server.address).connect_lazy();
    let client = EchoClient::new(pipeline.grpc_client_layer().layer(channel));

    // The breaker rejects the last retry of the second call.
    for attempts in [3, 2] {
        let call = unary(&client, message("a"));
        for _ in 0..attempts {
            let attempt = server.next().await;
            assert!(attempt.timeout().is_some());
            attempt.fail(Status::unavailable("down"));
        }

        let status = call.error().await;
        assert_eq!(
            (status.code(), status.message()),
            (Code::Unavailable, "down")
        );
    }

    assert_eq!(pipeline.breaker().unwrap().state(), BreakerState::Open);

    let status = unary(&client, message("a")).error().await;
    assert_eq!(status.code(), Code::Unavailable);

    let rejected: &Rejected = status.source().unwrap().downcast_ref().unwrap();
    assert_eq!(rejected.reason, RejectReason::Breaker(BreakerState::Open));
}

#[tokio::test]
async fn every_status_is_preserved_and_classified_in_headers_and_in_trailers() {
    use Code::{Cancelled, DataLoss, DeadlineExceeded, Internal, ResourceExhausted, Unavailable};

    let failures = [
        Cancelled,
        Code::Unknown,
        DeadlineExceeded,
        ResourceExhausted,
        Internal,
        Unavailable,
        DataLoss,
    ];

    let mut server = Server::start();
    for code in (1..=16).map(Code::from_i32) {
        let pipeline = counting().build().unwrap();
        let client = client(&pipeline, server.address);
        let mut sent = Status::with_details(code, "100% süß", vec![0, 255].into());
        sent.metadata_mut().insert("shard", "7".parse().unwrap());

        let call = unary(&client, message("a"));
        server.next().await.fail(sent.clone());
        let in_headers = call.error().await;

        let call = subscribe(&client, message("a"));
        let replies = server.next().await.open();
        replies.send(Ok(message("first"))).unwrap();

        let mut stream = call.response().await;
        assert_eq!(read(&mut stream).await.unwrap().unwrap(), "first");

        replies.send(Err(sent)).unwrap();
        let in_trailers = read(&mut stream).await.unwrap_err();

        for status in [in_headers, in_trailers] {
            assert_eq!((status.code(), status.message()), (code, "100% süß"));
            assert_eq!(status.details(), [0, 255]);
            assert_eq!(status.metadata().get("shard").unwrap(), "7");
            assert!(status.source().is_none());
        }

        let failed = if failures.contains(&code) { 2 } else { 0 };
        assert_eq!(recorded(&pipeline), (2, failed), "{code:?}");
    }
}

#[tokio::test]
async fn stream_holds_its_permit_until_it_ends_or_is_dropped() {
    let mut server = Server::start();
    let bulkhead = BulkheadConfig::max_concurrent_calls(1).max_queued(0);
    let pipeline = counting().bulkhead(bulkhead).build().unwrap();
    let client = client(&pipeline, server.address);
    let in_use = || pipeline.snapshot().bulkhead.unwrap().in_use;

    let call = subscribe(&client, message("a"));
    let replies = server.next().await.open();
    let mut stream = call.response().await;
    let status = unary(&client, message("b")).error().await;
    assert_eq!(status.code(), Code::ResourceExhausted);

    drop(replies);
    assert_eq!(read(&mut stream).await.unwrap(), None);
    assert_eq!((in_use(), recorded(&pipeline)), (0, (1, 0)));

    let (requests, call) = chat(&client);
    let replies = server.next().await.open();
    let stream = call.response().await;
    assert_eq!(in_use(), 1);

    drop(stream);
    assert_eq!((in_use(), recorded(&pipeline)), (0, (2, 0)));

    within(replies.closed()).await;
    within(requests.closed()).await;
}

#[tokio::test]
async fn classifier_overrides_the_default() {
    let mut server = Server::start();
    let layer = retrying().build().unwrap().grpc_client_layer();
    let layer = layer.classify(|code, _| match code {
        Code::Aborted => Classification::Conflict,
        _ => Classification::Ignored,
    });
    let client = EchoClient::new(layer.service(endpoint(server.address).connect_lazy()));
    let call = unary(&client, message("a"));
    server.next().await.fail(Status::aborted("conflict"));

    server.next().await.reply("b");
    assert_eq!(call.response().await.text, "b");
}

#[tokio::test]
async fn load_shedding_by_a_tonic_server_is_a_failure() {
    let builder = transport::Server::builder().concurrency_limit_per_connection(1);
    let mut server = Server::start_with(builder.load_shed(true), None);
    let pipeline = counting().build().unwrap();
    let client = client(&pipeline, server.address);
    let _running = (unary(&client, message("a")), server.next().await);
    let status = unary(&client, message("b")).error().await;
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(recorded(&pipeline), (1, 1));
}

#[tokio::test]
async fn errors_of_the_caller_are_neither_counted_nor_retried() {
    let mut server = Server::start();
    let pipeline = retrying().idempotent().build().unwrap();
    let mut client = client(&pipeline, server.address);

    let limited = client.clone().max_encoding_message_size(4);
    let status = unary(&limited, message("too long")).error().await;
    assert_eq!(status.code(), Code::OutOfRange, "{status}");

    let mut request = Request::new(message("a"));
    let metadata = request.metadata_mut();
    metadata.insert("grpc-timeout", "5s".parse().unwrap());

    let status = unary(&client, request).error().await;
    assert!(
        status.message().contains("invalid grpc-timeout"),
        "{status}"
    );

    let (_requests, messages) = feed();
    let mut request = Request::new(messages);
    let handle = request.cancellation_handle();
    let call = Running::spawn(async move { client.client_streaming(request).await });
    let attempt = server.next().await;
    handle.cancel();
    assert_eq!(call.error().await.code(), Code::Cancelled);

    attempt.canceled().await;
    assert_eq!(recorded(&pipeline), (0, 0));
}

#[tokio::test]
async fn interceptors_work_on_both_sides_of_the_pipeline() {
    let mut server = Server::start();
    let stamp = |name: &str| {
        let key: AsciiMetadataKey = name.parse().unwrap();
        move |mut request: Request<()>| {
            request
                .metadata_mut()
                .insert(key.clone(), "1".parse().unwrap());
            Ok(request)
        }
    };

    let channel = endpoint(server.address).connect_lazy();
    let channel = tonic::service::InterceptorLayer::new(stamp("inner")).layer(channel);
    let channel = retrying()
        .idempotent()
        .build()
        .unwrap()
        .grpc_client(channel);
    let mut client = EchoClient::with_interceptor(channel, stamp("outer"));
    let call = Running::spawn(async move { client.unary(message("a")).await });

    server.next().await.fail(Status::unavailable("down"));
    let attempt = server.next().await;
    assert_eq!(attempt.header("inner"), Some("1"));
    assert_eq!(attempt.header("outer"), Some("1"));

    attempt.reply("b");
    assert_eq!(call.response().await.text, "b");
}

#[tokio::test]
async fn status_returned_by_an_inner_layer_is_classified_by_its_code() {
    let channel = tower::service_fn(async |_| {
        Err::<http::Response<tonic::body::Body>, _>(Status::unauthenticated("no token"))
    });
    let pipeline = retrying().idempotent().build().unwrap();
    let mut client = EchoClient::new(pipeline.grpc_client(channel));
    let status = client.unary(message("a")).await.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);
    assert_eq!(recorded(&pipeline), (1, 0));
}
