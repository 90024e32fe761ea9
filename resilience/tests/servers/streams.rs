//! Tests for layers that cover a stream of server-sent events, in a client and in a server.

use std::error::Error;
use std::io;

use axum::response::sse::{Event, Sse};
use axum::routing::get as on_get;
use futures::{FutureExt, stream};
use greenroom_resilience::breaker::Window;
use greenroom_resilience::http::{StatusClassifier, rejection_response};
use greenroom_resilience::pipeline::{PipelineBuilder, RejectReason, Rejected};
use greenroom_resilience::{BulkheadConfig, CircuitBreakerConfig, Pipeline};
use greenroom_support::wait::wait_until;
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tower::{Layer, ServiceExt};

use super::*;

type Events = mpsc::Sender<io::Result<Event>>;

/// Returns a router that streams events, and the receiver of the sender for each request.
fn event_source() -> (Router, mpsc::Receiver<Events>) {
    let (opened, requests) = mpsc::channel(8);
    let handler = async move || {
        let (sender, mut events) = mpsc::channel(1);
        opened.send(sender).await.expect("the test is running");
        Sse::new(stream::poll_fn(move |cx| events.poll_recv(cx)))
    };
    (Router::new().route("/", on_get(handler)), requests)
}

/// Adds a breaker that only counts, and a bulkhead for one call.
fn observed(builder: PipelineBuilder) -> PipelineBuilder {
    let breaker = CircuitBreakerConfig::failure_rate(1.0).window(Window::Calls(100));
    builder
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

fn guarded(router: Router, pipeline: &Pipeline) -> Router {
    let layer = pipeline.layer().once().on_rejection(rejection_response);
    router.layer(layer.until_body_ends())
}

/// The way in which a stream of events ends.
#[derive(Debug, Clone, Copy)]
enum End {
    Complete,
    Broken,
    Stalled,
    Dropped,
}

/// The ways to end, each with the number of failures that it causes.
const ENDS: [(End, u32); 4] = [
    (End::Complete, 0),
    (End::Broken, 1),
    (End::Stalled, 1),
    (End::Dropped, 0),
];

/// Passes events from `events` to `body` for three hours and then ends the stream. Returns the
/// error that the reader gets.
async fn exchange<B>(events: Events, mut body: B, end: End) -> Option<Box<dyn Error + Send + Sync>>
where
    B: BodyExt<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Unpin,
{
    for _ in 0..3 {
        advance_one_hour().await;
        let event = Event::default().data("token");
        events.send(Ok(event)).await.expect("the stream is open");

        let frame = body.frame().await.expect("the stream is open");
        let data = frame
            .map_err(Into::into)
            .expect("no timeout expires")
            .into_data();
        assert_eq!(data.ok(), Some(Bytes::from("data: token\n\n")));
    }

    match end {
        End::Complete => drop(events),
        End::Broken => {
            let error = io::Error::other("broken");
            events.send(Err(error)).await.expect("the stream is open");
        }
        End::Stalled => {
            assert!(body.frame().now_or_never().is_none());
            advance_one_hour().await;
            advance_one_hour().await;
            return body.frame().await?.err().map(Into::into);
        }
        End::Dropped => return None,
    }

    body.frame().await?.err().map(Into::into)
}

fn streaming_pipeline() -> Pipeline {
    let builder = observed(Pipeline::builder("events")).attempt_timeout(HOUR / 2);
    builder
        .idle_timeout(HOUR * 3 / 2)
        .build()
        .expect("the policies are valid")
}

#[tokio::test]
async fn client_layer_covers_the_events() {
    let (router, mut requests) = event_source();
    let server = serve(router).await;
    for (end, failed) in ENDS {
        let pipeline = streaming_pipeline();
        let layer = pipeline.layer().classify(StatusClassifier);
        let service = layer.until_body_ends().layer(client());
        let response = service.oneshot(request(Method::GET, server)).await.unwrap();
        assert_eq!(counts(&pipeline), (1, 0, 0));

        let error = exchange(requests.recv().await.unwrap(), response.into_body(), end).await;
        assert_eq!(counts(&pipeline), (0, 1, failed), "{end:?}");
        assert_eq!(u32::from(error.is_some()), failed, "{end:?}");

        if let End::Stalled = end {
            let timeout = error.unwrap().downcast::<Rejected>().unwrap();
            assert_eq!(timeout.reason, RejectReason::IdleTimeout(HOUR * 3 / 2));
        }
    }
}

#[tokio::test]
async fn server_layer_covers_the_events() {
    for (end, failed) in ENDS {
        let pipeline = streaming_pipeline();
        let (router, mut requests) = event_source();
        let server = serve(guarded(router, &pipeline)).await;
        let response = client()
            .request(request(Method::GET, server))
            .await
            .unwrap();
        assert_eq!(get(server).await.0, StatusCode::SERVICE_UNAVAILABLE);

        // The client must be able to tell a failed stream from a complete one.
        let error = exchange(requests.recv().await.unwrap(), response.into_body(), end).await;
        assert_eq!(u32::from(error.is_some()), failed, "{end:?}");

        wait_until(|| counts(&pipeline).0 == 0).await;
        assert_eq!(counts(&pipeline), (0, 1, failed), "{end:?}");
    }
}

#[tokio::test]
async fn body_of_known_length_keeps_its_length_and_is_a_success() {
    let pipeline = streaming_pipeline();
    let router = Router::new().route("/", on_get(async || "stock"));
    let server = serve(guarded(router, &pipeline)).await;
    for (method, calls) in [(Method::GET, 1), (Method::HEAD, 2)] {
        let response = client().request(request(method, server)).await.unwrap();
        assert_eq!(response.headers()["content-length"], "5");

        response.collect().await.unwrap();
        assert_eq!(counts(&pipeline), (0, calls, 0));
    }
}

/// Holds the body as a server does for a client that has stopped reading. With a socket, the test
/// could not know when the buffers of the operating system are full.
#[tokio::test(start_paused = true)]
async fn body_that_is_not_polled_loses_its_permit_at_the_timeout() {
    let builder = observed(Pipeline::builder("events").timeout(HOUR));
    let pipeline = builder.build().unwrap();
    let (router, _requests) = event_source();
    let response = guarded(router, &pipeline).oneshot(Request::new(Body::default()));
    let unread = response.await.unwrap();
    assert_eq!(counts(&pipeline), (1, 0, 0));

    tokio::time::sleep(HOUR * 2).await;
    assert_eq!(counts(&pipeline), (0, 1, 0));

    let error = unread.collect().await.unwrap_err().into_inner();
    let timeout = error.downcast::<Rejected>().unwrap();
    assert_eq!(timeout.reason, RejectReason::Timeout(HOUR));
}
