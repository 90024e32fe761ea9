//! Tests for pipelines with real HTTP servers and clients over loopback TCP.
//!
//! Real sockets do not work with a paused clock, so the tests wait for events and never sleep. The
//! clock is advanced only while no request is in flight.

mod axum_server;
mod hyper_client;
mod streams;

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::header::RETRY_AFTER;
use axum::http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::net::TcpListener;

type Body = Full<Bytes>;

const HOUR: Duration = Duration::from_secs(3_600);

/// Serves `router` until the test's runtime shuts down, and returns the server's address.
async fn serve(router: Router) -> SocketAddr {
    let (listener, address) = listen().await;
    let service = router.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(async { axum::serve(listener, service).await });
    address
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a loopback port is free");
    let address = listener.local_addr().expect("the listener is bound");
    (listener, address)
}

/// Returns a client without connection pooling, so that each request opens a new connection.
fn client() -> Client<HttpConnector, Body> {
    Client::builder(TokioExecutor::new())
        .pool_max_idle_per_host(0)
        .build_http()
}

fn request(method: Method, address: SocketAddr) -> Request<Body> {
    let request = Request::builder()
        .method(method)
        .uri(format!("http://{address}/"));
    request.body(Body::default()).expect("the request is valid")
}

/// Sends a GET request, and returns the response's status and its `Retry-After` in seconds.
async fn get(address: SocketAddr) -> (StatusCode, Option<u64>) {
    let response = client().request(request(Method::GET, address)).await;
    status_and_retry_after(&response.expect("the server responds"))
}

fn status_and_retry_after<B>(response: &Response<B>) -> (StatusCode, Option<u64>) {
    let retry_after = response.headers().get(RETRY_AFTER);
    let retry_after = retry_after.map(|retry_after| {
        retry_after
            .to_str()
            .expect("Retry-After is numeric")
            .parse()
            .expect("Retry-After is numeric")
    });
    (response.status(), retry_after)
}

async fn advance_one_hour() {
    tokio::time::pause();
    tokio::time::advance(HOUR).await;
    tokio::time::resume();
}
