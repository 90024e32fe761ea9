//! Hedged attempts: concurrent replay, commitment and pushback.

use std::time::Duration;

use greenroom::resilience::pipeline::EventKind;
use greenroom::resilience::{HedgeConfig, Pipeline};
use tokio::sync::mpsc::UnboundedSender;
use tonic::{Status, Streaming};

use crate::fixture::*;
use crate::proto::Message;
use crate::proto::echo_client::EchoClient;

/// A bidirectional call with two attempts in flight. A third is due after another minute.
struct Hedged {
    server: Server,
    pipeline: Pipeline,
    requests: UnboundedSender<Message>,
    call: Running<Streaming<Message>>,
}

/// Starts a call that has sent the message "a". `winner` selects the attempt that is returned
/// first.
async fn hedged(winner: usize) -> (Hedged, [Attempt; 2]) {
    let mut server = Server::start();
    let hedge = HedgeConfig::delay(MINUTE).max_attempts(3).no_budget();
    let pipeline = counting().hedge(hedge).idempotent().build();
    let pipeline = pipeline.expect("the pipeline is valid");
    let layer = pipeline.grpc_client_layer().max_replay_bytes(100);
    let client = EchoClient::new(layer.service(endpoint(server.address).connect_lazy()));
    let (requests, call) = chat(&client);
    requests.send(message("a")).expect("the call is running");

    let first = server.next().await;
    skip(MINUTE).await;
    let mut attempts = [first, server.next().await];
    assert_eq!(attempts[1].header("grpc-previous-rpc-attempts"), Some("1"));

    for attempt in &mut attempts {
        assert_eq!(attempt.read().await.as_deref(), Some("a"));
    }

    attempts.swap(0, winner);
    let hedged = Hedged {
        server,
        pipeline,
        requests,
        call,
    };
    (hedged, attempts)
}

#[tokio::test]
async fn attempts_share_the_stream_until_one_receives_headers() {
    for winner in [0, 1] {
        let (hedged, [mut winner, mut loser]) = hedged(winner).await;
        hedged.requests.send(message("b")).unwrap();
        assert_eq!(winner.read().await.unwrap(), "b");
        assert_eq!(loser.read().await.unwrap(), "b");

        let replies = winner.open();
        let mut stream = hedged.call.response().await;
        loser.canceled().await;
        hedged.requests.send(message("c")).unwrap();
        assert_eq!(winner.read().await.unwrap(), "c");

        skip(2 * MINUTE).await;
        replies.send(Err(Status::internal("late"))).unwrap();
        assert_eq!(read(&mut stream).await.unwrap_err().message(), "late");
        assert_eq!(recorded(&hedged.pipeline), (1, 1));
    }
}

#[tokio::test]
async fn overflow_commits_the_call_to_one_attempt() {
    let (hedged, [mut first, mut second]) = hedged(0).await;
    let long = "x".repeat(100);
    hedged.requests.send(message(&long)).unwrap();

    let (winner, loser) = match (first.read().await, second.read().await) {
        (Some(text), None) if text == long => (first, second),
        (None, Some(text)) if text == long => (second, first),
        other => panic!("expected exactly one attempt to continue, got {other:?}"),
    };
    loser.canceled().await;
    skip(2 * MINUTE).await;
    winner.fail(Status::unavailable("down"));
    assert_eq!(hedged.call.error().await.message(), "down");
}

/// Fails one attempt with `pushback`, and returns the other once the client has seen the failure.
async fn fail_one(pushback: &'static str) -> (Hedged, Attempt) {
    let (mut hedged, [mut other, failing]) = hedged(0).await;
    failing.fail(with_pushback(Status::unavailable("down"), pushback));

    // On this single thread, three round trips outlast the delivery of the failure.
    let probe = Pipeline::builder("probe").build();
    let probe = client(
        &probe.expect("the pipeline is valid"),
        hedged.server.address,
    );

    for _ in 0..3 {
        let call = unary(&probe, message("ping"));
        hedged.server.next().await.reply("pong");
        call.response().await;
    }

    let sent = hedged.requests.send(message("b"));
    sent.expect("the call is running");
    assert_eq!(other.read().await.as_deref(), Some("b"));

    (hedged, other)
}

#[tokio::test]
async fn failure_starts_the_next_attempt_and_leaves_the_others_running() {
    let (mut hedged, [mut other, failing]) = hedged(0).await;
    failing.fail(Status::unavailable("down"));
    let mut third = hedged.server.next().await;
    hedged.requests.send(message("b")).unwrap();
    assert_eq!(other.read().await.unwrap(), "b");
    assert_eq!(third.read().await.unwrap(), "a");
    assert_eq!(third.read().await.unwrap(), "b");

    third.reply("c");
    let mut stream = hedged.call.response().await;
    assert_eq!(read(&mut stream).await.unwrap().unwrap(), "c");

    other.canceled().await;
}

#[tokio::test]
async fn pushback_prevents_further_hedged_attempts() {
    for pushback in ["-1", "600000"] {
        let (hedged, other) = fail_one(pushback).await;
        skip(2 * MINUTE).await;
        other.fail(Status::unavailable("last"));
        assert_eq!(hedged.call.error().await.message(), "last");
    }
}

#[tokio::test]
async fn retry_waits_for_the_pushback_of_any_hedged_attempt() {
    let mut server = Server::start();
    let retry = retry(Duration::from_millis(1)).max_retry_after(10 * MINUTE);
    let pipeline = Pipeline::builder("echo").retry(retry).idempotent();
    let pipeline = pipeline.hedge(HedgeConfig::delay(MINUTE)).build().unwrap();
    let _call = unary(&client(&pipeline, server.address), message("a"));
    let first = server.next().await;
    skip(MINUTE).await;

    let second = server.next().await;
    let mut events = pipeline.subscribe();
    first.fail(with_pushback(Status::unavailable("busy"), "600000"));
    second.fail(Status::unavailable("down"));

    let event = within(events.recv()).await.unwrap();
    assert!(
        matches!(event.kind, EventKind::Retried { delay, .. } if delay > 9 * MINUTE),
        "{event:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn winner_receives_the_whole_stream_when_attempts_race_on_several_threads() {
    let mut server = Server::start();
    let hedge = HedgeConfig::delay(Duration::from_millis(1)).max_attempts(4);
    let pipeline = Pipeline::builder("echo").hedge(hedge.no_budget());
    let layer = pipeline.idempotent().build().unwrap().grpc_client_layer();
    let address = server.address;

    tokio::spawn(async move {
        loop {
            let mut attempt = server.next().await;
            tokio::spawn(async move {
                let mut received = String::new();
                while let Some(text) = attempt.read().await {
                    received += &text;
                }
                attempt.fail(Status::internal(received));
            });
        }
    });

    // The limits range from no message to all of them.
    for limit in (0..400).step_by(8) {
        let layer = layer.clone().max_replay_bytes(limit);
        let client = EchoClient::new(layer.service(endpoint(address).connect_lazy()));
        let (requests, call) = upload(&client);
        let texts: Vec<_> = (0..30).map(|index| format!("{index},")).collect();
        for batch in texts.chunks(6) {
            for text in batch {
                requests.send(message(text)).unwrap();
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        drop(requests);
        assert_eq!(call.error().await.message(), texts.concat(), "{limit}");
    }
}
