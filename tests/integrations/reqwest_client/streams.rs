//! Policies that cover a stream of server-sent events.

use std::io;
use std::time::Duration;

use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use futures::{FutureExt, stream};
use greenroom::prelude::*;
use greenroom::resilience::breaker::Window;
use greenroom::resilience::pipeline::{PipelineBuilder, RejectReason};
use greenroom::resilience::reqwest::ErrorExt;
use greenroom::resilience::{BulkheadConfig, CircuitBreakerConfig, Deadline, Pipeline};
use http::StatusCode;
use reqwest::{Client, Response};
use reqwest_middleware::ClientWithMiddleware;
use tokio::sync::mpsc;
use tokio::time;

use crate::fixtures::*;

/// A duration that only [`skip`] lets pass.
const MINUTE: Duration = Duration::from_secs(60);

type Events = mpsc::Sender<io::Result<Event>>;

async fn skip(duration: Duration) {
    time::pause();
    time::advance(duration).await;
    time::resume();
}

/// Starts a server that refuses its first requests, and then streams events. Also returns the
/// receiver of the sender for each stream.
async fn event_source(refusals: u32) -> (Server, mpsc::Receiver<Events>) {
    let (opened, streams) = mpsc::channel(8);
    let server = Server::start(move |number, _| {
        let opened = opened.clone();
        async move {
            if number <= refusals {
                return retry_after(503, "0");
            }

            let (sender, mut events) = mpsc::channel(1);
            opened.send(sender).await.expect("the test is running");
            Sse::new(stream::poll_fn(move |cx| events.poll_recv(cx))).into_response()
        }
    });
    (server.await, streams)
}

async fn pass_event(events: &Events, response: &mut Response) {
    let event = Event::default().data("token");
    events.send(Ok(event)).await.expect("the stream is open");

    let chunk = finishes(response.chunk())
        .await
        .expect("the body is intact");
    assert_eq!(chunk.as_deref(), Some(&b"data: token\n\n"[..]));
}

/// Lets `duration` pass while the reader waits for `response`, and expects a timeout.
async fn stall(response: &mut Response, duration: Duration) {
    assert!(response.chunk().now_or_never().is_none());
    skip(duration).await;

    let error = finishes(response.chunk())
        .await
        .expect_err("the body times out");
    assert!(error.is_timeout(), "{error:?}");
}

/// Returns a builder with a retry, a breaker that only counts, and a bulkhead for one call.
fn observed() -> PipelineBuilder {
    let breaker = CircuitBreakerConfig::failure_rate(1.0).window(Window::Calls(100));
    retrying()
        .idempotent()
        .circuit_breaker(breaker.min_calls(100))
        .bulkhead(BulkheadConfig::max_concurrent_calls(1))
}

/// Returns the permits in use, the recorded calls and the failed calls.
fn counts(pipeline: &Pipeline) -> (usize, u32, u32) {
    let snapshot = pipeline.snapshot();
    let window = snapshot.breaker.expect("there is a breaker").window;
    let bulkhead = snapshot.bulkhead.expect("there is a bulkhead");
    (bulkhead.in_use, window.calls, window.failed)
}

fn connect(builder: PipelineBuilder) -> (Pipeline, ClientWithMiddleware) {
    let pipeline = builder.build().expect("the pipeline is valid");
    let client = stack(Client::builder()).with(pipeline.middleware()).build();
    (pipeline, client)
}

#[tokio::test]
async fn stalled_bodies_fill_the_bulkhead_and_open_the_breaker() {
    let (server, _streams) = event_source(0).await;
    let client = client(
        Pipeline::builder("model")
            .circuit_breaker(CircuitBreakerConfig::consecutive_failures(2).open_duration(LONG))
            .bulkhead(BulkheadConfig::max_concurrent_calls(2))
            .attempt_timeout(MINUTE),
    );
    let send = async || finishes(client.get(&server.url).send()).await;
    let rejection = async || send().await.unwrap_err().rejected().unwrap().reason;

    let responses = [send().await.unwrap(), send().await.unwrap()];
    assert!(matches!(rejection().await, RejectReason::Bulkhead(_)));

    skip(MINUTE).await;
    for response in responses {
        assert!(finishes(response.text()).await.unwrap_err().is_timeout());
    }

    assert!(matches!(rejection().await, RejectReason::Breaker(_)));
    assert_eq!(server.take_requests(), 2);
}

#[tokio::test]
async fn progressing_stream_outlasts_the_attempt_timeout_and_reports_its_end() {
    let (server, mut streams) = event_source(0).await;
    for (end, failed) in [
        ("complete", 0),
        ("broken", 1),
        ("stalled", 1),
        ("dropped", 0),
    ] {
        let builder = observed().attempt_timeout(MINUTE).idle_timeout(3 * MINUTE);
        let (pipeline, client) = connect(builder);
        let mut response = client.get(&server.url).send().await.unwrap();
        let events = streams.recv().await.unwrap();

        for _ in 0..3 {
            assert!(response.chunk().now_or_never().is_none());
            skip(2 * MINUTE).await;
            pass_event(&events, &mut response).await;
        }

        // The reader's own pause is not a pause of the server.
        skip(10 * MINUTE).await;
        pass_event(&events, &mut response).await;
        assert_eq!(counts(&pipeline), (1, 0, 0));

        match end {
            "complete" => {
                drop(events);
                assert_eq!(finishes(response.chunk()).await.unwrap(), None);
            }
            "broken" => {
                events.send(Err(io::Error::other("broken"))).await.unwrap();
                finishes(response.chunk()).await.unwrap_err();
            }
            "stalled" => {
                stall(&mut response, 3 * MINUTE).await;
                finishes(events.closed()).await;
            }
            _ => drop(response),
        }

        assert_eq!(counts(&pipeline), (0, 1, failed), "{end}");
        assert_eq!(server.take_requests(), 1, "{end}");
    }
}

#[tokio::test]
async fn caller_that_reads_only_the_status_counts_as_a_success() {
    let server = Server::with_status(200).await;
    let (pipeline, client) = connect(observed());
    for calls in 1..=3 {
        client.get(&server.url).send().await.unwrap();
        assert_eq!(counts(&pipeline), (0, calls, 0));
    }
}

#[tokio::test]
async fn empty_body_holds_no_permit() {
    let server = Server::start(async |_, _| StatusCode::NO_CONTENT).await;
    let (pipeline, client) = connect(observed());
    let _response = client.get(&server.url).send().await.unwrap();
    assert_eq!(counts(&pipeline), (0, 1, 0));
}

#[tokio::test]
async fn failed_response_is_recorded_at_once_and_its_body_still_times_out() {
    let server = Server::start(async |_, _| (StatusCode::BAD_GATEWAY, stalled_body())).await;
    for builder in [
        observed().attempt_timeout(MINUTE),
        observed().idle_timeout(MINUTE),
    ] {
        let (pipeline, client) = connect(builder);
        let mut response = client.post(&server.url).send().await.unwrap();
        assert_eq!(counts(&pipeline), (0, 1, 1));

        response.chunk().await.unwrap();
        stall(&mut response, MINUTE).await;
        assert_eq!(counts(&pipeline), (0, 1, 1));
    }
}

#[tokio::test]
async fn body_outlasts_the_timeout_of_an_enclosing_call_but_not_the_deadline() {
    let (server, mut streams) = event_source(0).await;
    let (_, client) = connect(observed());
    let outer = Pipeline::builder("outer").timeout(MINUTE).build().unwrap();
    let call = outer.call(|| client.get(&server.url).send());
    let mut response = Deadline::after(5 * MINUTE).scope(call).await.unwrap();

    let events = streams.recv().await.unwrap();
    skip(2 * MINUTE).await;
    pass_event(&events, &mut response).await;
    stall(&mut response, 4 * MINUTE).await;
}

struct Gateway(ClientWithMiddleware);

#[actor]
impl Gateway {
    #[message]
    async fn fetch(&mut self, url: String) -> reqwest_middleware::Result<Response> {
        self.0.get(url).send().await
    }
}

#[tokio::test]
async fn response_that_an_actor_returns_outlasts_the_ask_with_or_without_a_retry() {
    for refusals in [0, 1] {
        let (server, mut streams) = event_source(refusals).await;
        let (pipeline, client) = connect(observed());
        let system = System::new("test");
        let gateway = system
            .spawn("gateway", move || Gateway(client.clone()))
            .await
            .unwrap();
        let response = gateway.fetch(server.url.clone()).timeout(MINUTE).await;
        let mut response = response.unwrap().unwrap();

        skip(2 * MINUTE).await;
        pass_event(&streams.recv().await.unwrap(), &mut response).await;
        assert_eq!(counts(&pipeline), (1, refusals, refusals));
    }
}
