//! Failures below gRPC: HTTP error pages, and refused, reset and broken connections.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use greenroom::resilience::Pipeline;
use http::StatusCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tonic::{Code, Status};

use crate::fixture::*;

type Headers = &'static [(&'static str, &'static str)];

/// Makes a non-idempotent call to an HTTP server with a fixed response. Returns the status and the
/// breaker's counts.
async fn call_http(status: u16, headers: Headers, body: &'static str) -> (Status, (u32, u32)) {
    let listener = TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port is free");
    let address = listener.local_addr().expect("the listener is bound");

    let router = axum::Router::new().fallback(async move |_: bytes::Bytes| {
        let status = StatusCode::from_u16(status).expect("the status is valid");
        let headers = axum::response::AppendHeaders(headers.iter().copied());
        (status, headers, axum::body::Body::from(body))
    });
    tokio::spawn(axum::serve(listener, router).into_future());

    let pipeline = retrying().build().expect("the pipeline is valid");
    let call = unary(&client(&pipeline, address), message("a"));
    (call.error().await, recorded(&pipeline))
}

#[tokio::test]
async fn http_errors_are_classified_with_and_without_a_body() {
    let cases: [(u16, Headers, _, _); 10] = [
        (429, &[], Code::Unavailable, (3, 3)),
        (503, &[("retry-after", "0")], Code::Unavailable, (3, 3)),
        (502, &[], Code::Unavailable, (1, 1)),
        (503, &[], Code::Unavailable, (1, 1)),
        (504, &[], Code::Unavailable, (1, 1)),
        (500, &[], Code::Unknown, (1, 1)),
        (302, &[], Code::Unknown, (1, 1)),
        (200, &[("content-type", "text/html")], Code::Unknown, (1, 1)),
        (401, &[], Code::Unauthenticated, (1, 0)),
        (404, &[], Code::Unimplemented, (1, 0)),
    ];

    for (http_status, headers, code, expected) in cases {
        for body in ["", "<h1>Try again later</h1>"] {
            let (status, counts) = call_http(http_status, headers, body).await;
            assert_eq!((status.code(), counts), (code, expected), "{status}");
            assert!(status.message().contains(&http_status.to_string()));
        }
    }
}

#[tokio::test]
async fn response_without_a_status_is_a_failure() {
    let headers = &[("content-type", "application/grpc")];
    let (status, counts) = call_http(200, headers, "\0\0\0\0\0").await;
    assert_eq!((status.code(), counts), (Code::Unknown, (1, 1)));
    assert!(status.message().contains("without a grpc-status"));
}

#[tokio::test]
async fn malformed_details_are_dropped() {
    let headers = &[("grpc-status", "5"), ("grpc-status-details-bin", "?")];
    let (status, _) = call_http(200, headers, "").await;
    assert_eq!(status.code(), Code::NotFound);
}

#[tokio::test]
async fn refused_connection_is_retried_even_if_not_idempotent() {
    // A bound socket that does not listen keeps the port from other tests.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let pipeline = retrying().build().unwrap();
    let client = client(&pipeline, socket.local_addr().unwrap());

    // The request exceeds the replay buffer, but is never read.
    let status = unary(&client, message(&"x".repeat(300_000))).error().await;
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.source().is_some());
    assert_eq!(recorded(&pipeline), (3, 3));
}

const NO_ERROR: u32 = 0;
const INTERNAL_ERROR: u32 = 2;
const REFUSED_STREAM: u32 = 7;

/// Encodes an HTTP/2 frame without flags whose payload consists of `words`.
fn frame(kind: u8, stream: u8, words: &[u32]) -> Vec<u8> {
    let header = [0, 0, 4 * words.len() as u8, kind, 0, 0, 0, 0, stream];
    let payload = words.iter().flat_map(|word| word.to_be_bytes());
    header.into_iter().chain(payload).collect()
}

fn go_away(last_stream: u32, reason: u32) -> Vec<u8> {
    frame(7, 0, &[last_stream, reason])
}

/// Resets the first stream, and makes the client use a new connection for the next.
fn reset(reason: u32) -> Vec<u8> {
    [frame(3, 1, &[reason]), go_away(1, NO_ERROR)].concat()
}

/// Answers the first request with `frames` and closes its connection. Forwards the next connection
/// to `server`.
async fn fail_once(listener: TcpListener, frames: Vec<u8>, server: SocketAddr) -> io::Result<()> {
    let (mut first, _) = listener.accept().await?;
    first.write_all(&frame(4, 0, &[])).await?;
    first.read_exact(&mut [0; 24]).await?;

    let mut header = [0; 9];
    // Reads up to the DATA frame with the END_STREAM flag.
    while header[3..5] != [0, 1] {
        first.read_exact(&mut header).await?;
        let length = u16::from_be_bytes([header[1], header[2]]);
        first.read_exact(&mut vec![0; length.into()]).await?;
    }

    first.write_all(&frames).await?;
    first.shutdown().await?;
    let (mut second, _) = listener.accept().await?;
    copy_bidirectional(&mut second, &mut TcpStream::connect(server).await?).await?;

    Ok(())
}

async fn faulty_proxy(frames: Vec<u8>, server: &Server) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port is free");
    let address = listener.local_addr().expect("the listener is bound");
    tokio::spawn(fail_once(listener, frames, server.address));
    address
}

#[tokio::test]
async fn unprocessed_stream_is_unavailable_and_retried_even_if_not_idempotent() {
    let mut server = Server::start();
    for frames in [
        reset(REFUSED_STREAM),
        go_away(0, NO_ERROR),
        go_away(0, INTERNAL_ERROR),
    ] {
        let address = faulty_proxy(frames.clone(), &server).await;
        let call = unary(&client(&counting().build().unwrap(), address), message("a"));
        assert_eq!(call.error().await.code(), Code::Unavailable);

        let address = faulty_proxy(frames, &server).await;
        let pipeline = Pipeline::builder("echo")
            .non_idempotent()
            .retry(retry(Duration::from_millis(20)));
        let pipeline = pipeline.non_idempotent().build().unwrap();
        let call = unary(&client(&pipeline, address), message("a"));
        server.next().await.reply("b");
        assert_eq!(call.response().await.text, "b");
    }
}

#[tokio::test]
async fn stream_that_may_have_been_processed_is_not_retried() {
    let server = Server::start();
    for (frames, code) in [
        (Vec::new(), Code::Unavailable),
        (go_away(1, NO_ERROR), Code::Unavailable),
        (go_away(1, INTERNAL_ERROR), Code::Unavailable),
        (reset(INTERNAL_ERROR), Code::Internal),
    ] {
        let pipeline = retrying().build().unwrap();
        let client = client(&pipeline, faulty_proxy(frames, &server).await);
        let status = unary(&client, message("a")).error().await;
        assert_eq!(status.code(), code, "{status}");
        assert!(status.source().is_some());
        assert_eq!(recorded(&pipeline), (1, 1));
    }
}
