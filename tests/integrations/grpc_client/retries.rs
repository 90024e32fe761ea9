//! Retries: idempotency, replay of the request, commitment and pushback.

use std::error::Error;
use std::time::Duration;

use greenroom::resilience::Pipeline;
use greenroom::resilience::pipeline::{CallOptions, EventKind};
use tonic::{Code, Request, Status};

use crate::fixture::*;
use crate::proto::echo_client::EchoClient;

fn down() -> Status {
    Status::unavailable("down")
}

#[tokio::test]
async fn attempts_are_numbered_and_limited_only_by_the_pipeline() {
    let mut server = Server::start();
    let retry = retry(Duration::from_millis(1)).max_attempts(6);
    let pipeline = Pipeline::builder("echo").retry(retry).idempotent();
    let client = client(&pipeline.build().unwrap(), server.address);
    let mut request = Request::new(message("a"));
    let forwarded = "9".parse().unwrap();
    let metadata = request.metadata_mut();
    metadata.insert("grpc-previous-rpc-attempts", forwarded);

    let call = unary(&client, request);
    for previous in [None, Some("1"), Some("2"), Some("3"), Some("4"), Some("5")] {
        let mut attempt = server.next().await;
        assert_eq!(attempt.header("grpc-previous-rpc-attempts"), previous);
        assert_eq!(attempt.read().await.unwrap(), "a");
        attempt.fail(Status::internal(previous.unwrap_or("0")));
    }

    let status = call.error().await;
    assert_eq!(status.message(), "5");
    let reason = status.source().unwrap().to_string();
    assert!(reason.ends_with("`max_attempts` is reached"), "{reason}");
}

#[tokio::test]
async fn idempotency_comes_from_the_request_or_else_the_method() {
    let mut server = Server::start();
    let layer = retrying().build().unwrap().grpc_client_layer();
    let layer = layer.options(|path| match path {
        "/greenroom.test.Echo/Unary" => CallOptions::new().idempotent(),
        _ => CallOptions::new(),
    });
    let client = EchoClient::new(layer.service(endpoint(server.address).connect_lazy()));

    let with = |options: CallOptions| {
        let mut request = Request::new(message("a"));
        request.extensions_mut().insert(options);
        request
    };

    let call = unary(&client, message("a"));
    server.next().await.fail(down());
    server.next().await.reply("b");
    call.response().await;

    let call = unary(&client, with(CallOptions::new().non_idempotent()));
    server.next().await.fail(down());
    call.error().await;

    let call = subscribe(&client, message("a"));
    server.next().await.fail(down());
    call.error().await;

    let call = subscribe(&client, with(CallOptions::new().idempotent()));
    server.next().await.fail(down());
    server.next().await.reply("b");
    call.response().await;
}

#[tokio::test]
async fn retry_replays_the_stream_and_response_headers_commit_the_call() {
    let mut server = Server::start();
    let pipeline = retrying().idempotent().build().unwrap();
    let (requests, call) = chat(&client(&pipeline, server.address));
    let mut first = server.next().await;
    for text in ["a", "b"] {
        requests.send(message(text)).unwrap();
        assert_eq!(first.read().await.unwrap(), text);
    }

    first.fail(down());

    let mut second = server.next().await;
    let replies = second.open();
    let mut stream = call.response().await;
    requests.send(message("c")).unwrap();
    drop(requests);

    for text in [Some("a"), Some("b"), Some("c"), None] {
        assert_eq!(second.read().await.as_deref(), text);
    }

    replies.send(Err(with_pushback(down(), "0"))).unwrap();
    let status = read(&mut stream).await.unwrap_err();
    assert_eq!(status.message(), "down");

    let pushback = status.metadata().get("grpc-retry-pushback-ms");
    assert_eq!(pushback, None, "the call has had effects");
    assert_eq!(recorded(&pipeline), (2, 2));
}

#[tokio::test]
async fn request_is_retried_only_if_it_fits_the_buffer() {
    // The frame header, field tag and length take seven bytes.
    for (limit, is_retried) in [(10, true), (9, false)] {
        let mut server = Server::start();
        let layer = retrying().idempotent().build().unwrap().grpc_client_layer();
        let channel = endpoint(server.address).connect_lazy();
        let client = EchoClient::new(layer.max_replay_bytes(limit).service(channel));
        let call = unary(&client, message("abc"));
        server.next().await.fail(down());

        if is_retried {
            server.next().await.fail(Status::not_found("retried"));
        }

        let expected = if is_retried { "retried" } else { "down" };
        assert_eq!(call.error().await.message(), expected);
    }
}

#[tokio::test]
async fn upload_larger_than_the_buffer_arrives_in_order() {
    let mut server = Server::start();
    let pipeline = retrying().idempotent().build().unwrap();
    let (requests, call) = upload(&client(&pipeline, server.address));
    let texts = || (0..100).map(|index| format!("{index:>20000}"));
    texts().for_each(|text| requests.send(message(&text)).unwrap());
    drop(requests);

    let mut attempt = server.next().await;
    for text in texts() {
        assert!(attempt.read().await == Some(text));
    }

    assert_eq!(attempt.read().await, None);
    attempt.fail(down());
    assert_eq!(call.error().await.message(), "down");
}

#[tokio::test]
async fn negative_or_malformed_pushback_stops_retries() {
    let mut server = Server::start();
    let pipeline = retrying().idempotent().build().unwrap();
    let client = client(&pipeline, server.address);
    for pushback in ["-1", "soon", "1.5", "", "99999999999999999999"] {
        let call = unary(&client, message("a"));
        server.next().await.fail(with_pushback(down(), pushback));
        assert_eq!(call.error().await.message(), "down");
    }

    assert_eq!(recorded(&pipeline), (5, 5));
}

#[tokio::test]
async fn pushback_replaces_a_longer_or_shorter_backoff_even_if_not_idempotent() {
    let mut server = Server::start();
    for backoff in [Duration::from_millis(1), MINUTE] {
        let pipeline = Pipeline::builder("echo")
            .non_idempotent()
            .retry(retry(backoff));
        let pipeline = pipeline.non_idempotent().build().unwrap();
        let mut events = pipeline.subscribe();
        let call = unary(&client(&pipeline, server.address), message("a"));
        let busy = Status::resource_exhausted("busy");
        server.next().await.fail(with_pushback(busy, "30"));
        server.next().await.reply("b");
        call.response().await;

        let event = within(events.recv()).await.unwrap();
        assert!(
            matches!(event.kind, EventKind::Retried { delay, .. } if delay.as_millis() == 30),
            "{event:?}"
        );
    }
}

#[tokio::test]
async fn pushback_beyond_the_deadline_returns_the_status_at_once() {
    let mut server = Server::start();
    let retry = retry(Duration::from_millis(1)).max_retry_after(10 * MINUTE);
    let pipeline = Pipeline::builder("echo").retry(retry).idempotent();
    let mut request = Request::new(message("a"));
    request.set_timeout(MINUTE);

    let call = unary(&client(&pipeline.build().unwrap(), server.address), request);
    server.next().await.fail(with_pushback(down(), "61000"));
    let status = call.error().await;
    assert_eq!(status.code(), Code::Unavailable);

    let pushback = status.metadata().get("grpc-retry-pushback-ms");
    assert_eq!(pushback.unwrap(), "61000");
}

#[tokio::test]
async fn refusal_that_may_answer_a_repeat_is_unknown() {
    let mut server = Server::start();
    let pipeline = retrying().idempotent().build().unwrap();
    let client = client(&pipeline, server.address);
    let exists = || Status::already_exists("order 7");

    let call = unary(&client, message("a"));
    server.next().await.fail(exists());
    assert_eq!(call.error().await.code(), Code::AlreadyExists);

    let call = unary(&client, message("a"));
    for status in [down(), exists(), exists()] {
        server.next().await.fail(status);
    }
    assert_eq!(call.error().await.code(), Code::Unknown);

    // A server can send its headers before it knows the status.
    for (is_repeat, code) in [(false, Code::AlreadyExists), (true, Code::Unknown)] {
        let answer = async {
            if is_repeat {
                server.next().await.fail(down());
            }
            server.next().await.open().send(Err(exists())).unwrap();
        };

        let (result, ()) = tokio::join!(first_message(&client), answer);
        assert_eq!(result.unwrap_err().code(), code);
    }
}

async fn first_message(client: &Client) -> Result<Option<String>, Status> {
    let response = client.clone().server_streaming(message("a")).await?;
    read(&mut response.into_inner()).await
}

#[tokio::test]
async fn status_after_the_headers_is_no_failure_for_an_outer_pipeline() {
    let mut server = Server::start();
    let outer = counting().build().unwrap();
    let client = client(&counting().build().unwrap(), server.address);

    let call = outer.call(|| first_message(&client));
    let answer = async {
        let status = Status::not_found("order 7");
        server.next().await.open().send(Err(status)).unwrap();
    };

    assert!(tokio::join!(call, answer).0.is_err());
    assert_eq!(recorded(&outer), (1, 0));
}

#[tokio::test]
async fn rejection_by_an_inner_layer_is_no_failure() {
    let mut server = Server::start();
    let breaker = greenroom::resilience::CircuitBreakerConfig::consecutive_failures(1);
    let inner = Pipeline::builder("host")
        .circuit_breaker(breaker)
        .build()
        .unwrap();
    let outer = retrying().non_idempotent().build().unwrap();
    let client = client(&inner, server.address);

    let call = unary(&client, message("a"));
    server.next().await.fail(down());
    call.error().await;

    for _ in 0..3 {
        let call = outer
            .call(async || Err::<(), _>(client.clone().unary(message("a")).await.unwrap_err()));
        call.await.unwrap_err();
    }
    assert_eq!(recorded(&outer), (0, 0));
}
