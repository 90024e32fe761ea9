//! Tests for pipelines in an axum server, which clones its services for each connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use axum::extract::ConnectInfo;
use axum::routing::get as on_get;
use greenroom_resilience::http::{StatusClassifier, rejection_response};
use greenroom_resilience::{BulkheadConfig, CircuitBreakerConfig, Pipeline, RateLimiterConfig};
use tokio::sync::{Semaphore, mpsc};

use super::*;

/// A handler that reports the peer address and then waits until the test releases it.
#[derive(Clone)]
struct Handler {
    entered: mpsc::Sender<SocketAddr>,
    dropped: mpsc::Sender<()>,
    release: Arc<Semaphore>,
}

/// The test's side of a [`Handler`], used to observe and release it.
struct HandlerProbe {
    entered: mpsc::Receiver<SocketAddr>,
    dropped: mpsc::Receiver<()>,
    release: Arc<Semaphore>,
}

/// The channel capacity, which exceeds the number of requests in any test.
const MAX_REQUESTS: usize = 1_000;

/// A guard that sends a notification when the handler completes or is canceled.
struct NotifyOnDrop(mpsc::Sender<()>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.try_send(()).ok();
    }
}

impl Handler {
    fn new() -> (Self, HandlerProbe) {
        let (entered, entered_rx) = mpsc::channel(MAX_REQUESTS);
        let (dropped, dropped_rx) = mpsc::channel(MAX_REQUESTS);
        let release = Arc::new(Semaphore::new(0));
        let handler = Self {
            entered,
            dropped,
            release: Arc::clone(&release),
        };

        let probe = HandlerProbe {
            entered: entered_rx,
            dropped: dropped_rx,
            release,
        };
        (handler, probe)
    }

    async fn run(self, peer: SocketAddr) {
        let _guard = NotifyOnDrop(self.dropped);
        self.entered.try_send(peer).expect("the probe is alive");

        self.release
            .acquire()
            .await
            .expect("the semaphore is never closed")
            .forget();
    }

    /// Starts a server with this handler as its only route, wrapped in `pipeline`.
    async fn serve_with(self, pipeline: &Pipeline) -> SocketAddr {
        let layer = pipeline.layer().once().on_rejection(rejection_response);
        let run = |ConnectInfo(peer): ConnectInfo<SocketAddr>| self.run(peer);
        serve(Router::new().route("/", on_get(run)).layer(layer)).await
    }
}

fn bulkhead_pipeline(max_concurrent: usize) -> Pipeline {
    let pipeline = Pipeline::builder("bulkhead")
        .bulkhead(BulkheadConfig::max_concurrent_calls(max_concurrent));
    pipeline.build().expect("the policies are valid")
}

#[tokio::test]
async fn bulkhead_is_shared_across_connections() {
    let (handler, mut probe) = Handler::new();
    let server = handler.serve_with(&bulkhead_pipeline(2)).await;
    for _ in 0..3 {
        let in_flight = [tokio::spawn(get(server)), tokio::spawn(get(server))];
        let first = probe.entered.recv().await;
        let second = probe.entered.recv().await;
        assert_ne!(
            first, second,
            "the requests should use separate connections"
        );

        for _ in 0..5 {
            assert_eq!(
                get(server).await,
                (StatusCode::SERVICE_UNAVAILABLE, Some(1))
            );
        }

        probe.release.add_permits(2);
        for request_task in in_flight {
            assert_eq!(
                request_task.await.expect("the task does not panic"),
                (StatusCode::OK, None)
            );
        }
    }
}

#[tokio::test]
async fn client_disconnect_releases_bulkhead_permit() {
    let (handler, mut probe) = Handler::new();
    let server = handler.serve_with(&bulkhead_pipeline(1)).await;
    for _ in 0..3 {
        let aborted = tokio::spawn(get(server));
        probe.entered.recv().await;
        assert_eq!(get(server).await.0, StatusCode::SERVICE_UNAVAILABLE);
        aborted.abort();
        probe.dropped.recv().await;
    }

    let completing = tokio::spawn(get(server));
    probe.entered.recv().await;
    probe.release.add_permits(1);
    assert_eq!(
        completing.await.expect("the task does not panic").0,
        StatusCode::OK
    );
}

#[tokio::test]
async fn rate_limit_is_shared_across_connections() {
    let limit = RateLimiterConfig::per(5, HOUR).burst(5);
    let layer = limit
        .layer("rate")
        .expect("the policies are valid")
        .on_rejection(rejection_response);

    let server = serve(Router::new().route("/", on_get(async || ())).layer(layer)).await;
    let mut ok = 0;
    for _ in 0..20 {
        let (status, retry_after) = get(server).await;
        if status == StatusCode::OK {
            ok += 1;
        } else {
            assert_eq!(status, StatusCode::TOO_MANY_REQUESTS);
            assert!(
                retry_after.is_some_and(|retry_after| (600..=720).contains(&retry_after)),
                "{retry_after:?}"
            );
        }
    }

    assert_eq!(ok, 5);
}

#[tokio::test]
async fn breaker_opens_on_error_statuses_and_closes_on_recovery() {
    let fails = Arc::new(AtomicBool::new(true));
    let calls = Arc::new(AtomicU32::new(0));
    let handler_fails = Arc::clone(&fails);
    let handler_calls = Arc::clone(&calls);
    let handler = async move || {
        handler_calls.fetch_add(1, Ordering::Relaxed);
        if handler_fails.load(Ordering::Relaxed) {
            StatusCode::INTERNAL_SERVER_ERROR
        } else {
            StatusCode::OK
        }
    };

    let breaker = CircuitBreakerConfig::consecutive_failures(3)
        .open_duration(HOUR)
        .layer("breaker");
    let layer = breaker
        .expect("the policies are valid")
        .classify(StatusClassifier)
        .on_rejection(rejection_response);
    let server = serve(Router::new().route("/", on_get(handler)).layer(layer)).await;

    for _ in 0..3 {
        assert_eq!(get(server).await, (StatusCode::INTERNAL_SERVER_ERROR, None));
    }

    fails.store(false, Ordering::Relaxed);
    for _ in 0..8 {
        let (status, retry_after) = get(server).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(
            retry_after.is_some_and(|retry_after| (3_000..=3_600).contains(&retry_after)),
            "{retry_after:?}"
        );
    }

    assert_eq!(
        calls.load(Ordering::Relaxed),
        3,
        "the handler should not run while the breaker is open"
    );

    advance_one_hour().await;
    for _ in 0..20 {
        assert_eq!(get(server).await, (StatusCode::OK, None));
    }
}
