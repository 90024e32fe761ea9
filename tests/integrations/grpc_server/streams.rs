//! Streaming requests and responses.

use futures::{StreamExt, stream};
use greenroom_support::wait::wait_until;
use tokio::net::TcpStream;
use tonic::Code;

use crate::server::*;

#[tokio::test]
async fn streams_pass_through_in_order() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()).bulkhead(one_at_a_time()));
    let server = Server::start(&pipeline).await;
    let texts: Vec<_> = (0..200).map(|n| format!("{n:>4000}")).collect();
    let messages = || stream::iter(texts.clone()).map(message);

    let response = server.client().client_streaming(messages()).await.unwrap();
    assert_eq!(response.into_inner().text, texts.concat());

    let response = server.client().bidirectional(messages()).await.unwrap();
    let (echoed, status) = read(response.into_inner()).await;
    assert!(echoed == texts && status.is_none(), "{status:?}");
    assert_eq!(counts(&pipeline), (2, 0));
}

#[tokio::test]
async fn stream_holds_its_permit_until_the_client_cancels() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()).bulkhead(one_at_a_time()));
    let server = Server::start(&pipeline).await;
    let mut stream = server.stream("a,hang").await;
    assert_eq!(stream.message().await.unwrap().unwrap().text, "a");
    assert_eq!(permits_in_use(&pipeline), 1);

    drop(stream);
    wait_until(|| permits_in_use(&pipeline) == 0).await;
    assert_eq!(counts(&pipeline), (1, 0));
}

#[tokio::test]
async fn timeout_ends_a_stream_after_its_messages() {
    let server = Server::start(&pipeline(|p| p.timeout(SHORT))).await;
    let (texts, status) = read(server.stream("a,hang").await).await;
    assert_eq!(texts, ["a"]);
    assert_eq!(status.unwrap().code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn client_that_stops_reading_loses_its_permit_at_the_timeout() {
    let pipeline = pipeline(|p| {
        p.timeout(SHORT)
            .circuit_breaker(counter())
            .bulkhead(one_at_a_time())
    });
    let server = Server::start(&pipeline).await;
    let unread = server.stream("flood").await;
    wait_until(|| permits_in_use(&pipeline) == 0).await;
    assert_eq!(counts(&pipeline), (1, 0), "the server has not failed");

    let (texts, status) = read(unread).await;
    assert_eq!(status.unwrap().code(), Code::DeadlineExceeded);
    assert!(texts.len() < 64, "flow control should stop the stream");
}

#[tokio::test]
async fn panic_releases_the_permit() {
    let pipeline = pipeline(|p| p.bulkhead(one_at_a_time()));
    let server = Server::start(&pipeline).await;
    let (_, status) = read(server.stream("a,panic").await).await;
    assert_eq!(status.unwrap().code(), Code::Internal);

    server.unary("panic").await.unwrap_err();
    wait_until(|| permits_in_use(&pipeline) == 0).await;
}

#[tokio::test]
async fn abandoned_upload_is_not_a_failure_of_the_server() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()).bulkhead(one_at_a_time()));
    let server = Server::start(&pipeline).await;
    for method in ["Unary", "ClientStreaming"] {
        for reset in [
            Some(h2::Reason::CANCEL),
            Some(h2::Reason::INTERNAL_ERROR),
            None,
        ] {
            let socket = TcpStream::connect(server.address).await.unwrap();
            let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
            let connection = tokio::spawn(connection);
            let uri = format!("http://server/greenroom.test.Echo/{method}");
            let request = http::Request::post(uri).body(()).unwrap();
            let (_response, mut upload) = client.send_request(request, false).unwrap();
            wait_until(|| permits_in_use(&pipeline) == 1).await;

            match reset {
                Some(reason) => upload.send_reset(reason),
                None => connection.abort(),
            }

            wait_until(|| permits_in_use(&pipeline) == 0).await;
            assert_eq!(counts(&pipeline).1, 0, "{method}, {reset:?}");
        }
    }
}
