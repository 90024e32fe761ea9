//! A resilience pipeline as a tower layer, in an axum server and in an HTTP client.
//!
//! A warehouse service handles three requests at a time and can be made to fail. The server
//! protects it with a *bulkhead* and a *circuit breaker*, and converts rejections into responses
//! with `Retry-After`.
//!
//! 1. Eight clients send requests concurrently, each on its own connection. The limit applies
//!    across all connections, even though axum clones its services for each one.
//! 2. The warehouse fails. Three failures open the breaker, which then rejects requests immediately
//!    without calling the warehouse.
//! 3. The warehouse recovers. A client with its own pipeline honors `Retry-After` and retries the
//!    rejected request, which succeeds, and the breaker closes.
//!
//! ```sh
//! cargo run -p greenroom-examples --example axum_tower
//! ```
//!
//! ```text
//! 8 concurrent clients, limit 3: 3 served, 5 rejected with 503, retry after 1 s
//! the warehouse fails: 500 500 500, then the breaker opens: 503, retry after 1 s
//! the failing warehouse received 3 calls
//! a client that retries: 200; the breaker is closed again: 200 200
//! ```
//!
//! A copy needs `greenroom` with the features `http` and `tower`, `tokio` with `macros` and
//! `rt-multi-thread`, `axum`, `http-body-util`, `hyper-util` with `client-legacy`, `http1` and
//! `tokio`, and `tower` with `util`.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Request, Response, StatusCode, header};
use axum::routing::get;
use greenroom::resilience::http::{StatusClassifier, rejection_response};
use greenroom::resilience::{BulkheadConfig, CircuitBreakerConfig, Pipeline, RetryConfig};
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tower::{ServiceBuilder, ServiceExt};

type Body = Full<Bytes>;
type Client = legacy::Client<HttpConnector, Body>;

/// The backend behind the server's route.
struct Warehouse {
    is_failing: AtomicBool,
    calls: AtomicU32,
    /// Requests block until this is `true`.
    ready: watch::Sender<bool>,
}

async fn stock(State(warehouse): State<Arc<Warehouse>>) -> Result<&'static str, StatusCode> {
    warehouse.calls.fetch_add(1, Ordering::Relaxed);

    let is_ready = warehouse
        .ready
        .subscribe()
        .wait_for(|ready| *ready)
        .await
        .is_ok();

    if warehouse.is_failing.load(Ordering::Relaxed) || !is_ready {
        return Err(StatusCode::INTERNAL_SERVER_ERROR);
    }

    Ok("7 of sku-1")
}

/// Starts a server whose route is wrapped in a pipeline, and returns its address.
async fn serve(warehouse: Arc<Warehouse>) -> Result<SocketAddr, Box<dyn Error>> {
    let pipeline = Pipeline::builder("stock")
        .bulkhead(BulkheadConfig::max_concurrent_calls(3))
        .circuit_breaker(
            CircuitBreakerConfig::consecutive_failures(3).open_duration(Duration::from_millis(500)),
        )
        .build()?;

    // `once` because axum requests cannot be cloned. axum services are infallible, so rejections
    // must be converted into responses.
    let layer = pipeline
        .layer()
        .once()
        .classify(StatusClassifier)
        .on_rejection(rejection_response);

    let router = Router::new()
        .route("/stock", get(stock))
        .layer(layer)
        .with_state(warehouse);

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async { axum::serve(listener, router).await });

    Ok(address)
}

/// Creates a client with its own connection pool.
fn client() -> Client {
    legacy::Client::builder(TokioExecutor::new()).build_http()
}

fn request(server: SocketAddr) -> Request<Body> {
    Request::get(format!("http://{server}/stock"))
        .body(Body::default())
        .expect("the request is valid")
}

/// Formats the status code and, if present, the `Retry-After` header.
fn describe<B>(response: &Response<B>) -> String {
    let status = response.status().as_u16();
    match response.headers().get(header::RETRY_AFTER) {
        Some(retry_after) => format!(
            "{status}, retry after {} s",
            retry_after.to_str().unwrap_or("?")
        ),
        None => status.to_string(),
    }
}

async fn get_stock(server: SocketAddr) -> Result<String, legacy::Error> {
    let response = client().request(request(server)).await?;
    Ok(describe(&response))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let warehouse = Arc::new(Warehouse {
        is_failing: AtomicBool::new(false),
        calls: AtomicU32::new(0),
        ready: watch::Sender::new(false),
    });
    let server = serve(Arc::clone(&warehouse)).await?;

    bulkhead_rejects_excess(server, &warehouse).await?;
    breaker_opens(server, &warehouse).await?;
    client_retries(server, &warehouse).await
}

async fn bulkhead_rejects_excess(
    server: SocketAddr,
    warehouse: &Warehouse,
) -> Result<(), Box<dyn Error>> {
    let mut clients: JoinSet<_> = (0..8).map(|_| get_stock(server)).collect();

    // The three admitted requests are blocked, so the first five responses are the rejections.
    let mut rejected = Vec::new();
    while clients.len() > 3 {
        let status = clients.join_next().await.ok_or("expected 8 clients")?;
        rejected.push(status??);
    }

    warehouse.ready.send_replace(true);
    let mut served = Vec::new();
    while let Some(status) = clients.join_next().await {
        served.push(status??);
    }

    println!(
        "8 concurrent clients, limit 3: {} served, {} rejected with {}",
        served.len(),
        rejected.len(),
        rejected[0],
    );
    assert!(served.iter().all(|status| status == "200"), "{served:?}");

    let all_unavailable = rejected
        .iter()
        .all(|status| status == "503, retry after 1 s");
    assert!(all_unavailable, "{rejected:?}");

    Ok(())
}

async fn breaker_opens(server: SocketAddr, warehouse: &Warehouse) -> Result<(), Box<dyn Error>> {
    warehouse.is_failing.store(true, Ordering::Relaxed);
    warehouse.calls.store(0, Ordering::Relaxed);

    let failures = [
        get_stock(server).await?,
        get_stock(server).await?,
        get_stock(server).await?,
    ]
    .join(" ");

    let rejection = get_stock(server).await?;
    println!("the warehouse fails: {failures}, then the breaker opens: {rejection}");
    assert_eq!(failures, "500 500 500");
    assert_eq!(rejection, "503, retry after 1 s");

    let calls = warehouse.calls.load(Ordering::Relaxed);
    println!("the failing warehouse received {calls} calls");
    assert_eq!(calls, 3);

    Ok(())
}

async fn client_retries(server: SocketAddr, warehouse: &Warehouse) -> Result<(), Box<dyn Error>> {
    warehouse.is_failing.store(false, Ordering::Relaxed);

    let backoff = Duration::from_millis(50)..=Duration::from_secs(1);
    let pipeline = Pipeline::builder("warehouse")
        .timeout(Duration::from_secs(10))
        .retry(RetryConfig::exponential(backoff).max_attempts(4))
        .non_idempotent()
        .build()?;

    // A request with an empty or fully buffered body can be cloned, and therefore retried.
    let layer = pipeline
        .layer()
        .classify(StatusClassifier.refused_if(legacy::Error::is_connect));
    let client = ServiceBuilder::new().layer(layer).service(client());

    let status = describe(&client.oneshot(request(server)).await?);
    let later_statuses = [get_stock(server).await?, get_stock(server).await?].join(" ");
    println!("a client that retries: {status}; the breaker is closed again: {later_statuses}");
    assert_eq!(status, "200");
    assert_eq!(later_statuses, "200 200");

    Ok(())
}
