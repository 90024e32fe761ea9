#!/usr/bin/env bash
# A tonic 0.14.11 server reports a request stream that the client canceled as a normal end of the
# stream, and runs the handler on before dropping it. A handler cannot tell a truncated upload from a
# complete one.
# Seen: after one message and RST_STREAM(CANCEL), `Streaming::message` returns `Ok(None)`.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
cat >Cargo.toml <<'END'
[package]
name = "finding"
edition = "2024"

[dependencies]
h2 = "=0.4.21"
http = "1"
hyper = "=1.13.1"
tokio = { version = "1", features = ["macros", "net", "rt", "sync"] }
tonic = { version = "=0.14.11", default-features = false, features = ["server"] }
tower = { version = "0.5", features = ["util"] }

[profile.dev]
debug = false
END
cat >src/main.rs <<'END'
use tonic::codec::{DecodeBuf, Decoder};
use tonic::transport::{Server, server::TcpIncoming};
use tonic::{Status, Streaming, body::Body};

struct Empty;

impl Decoder for Empty {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        Ok(Some(()))
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let (report, mut reads) = tokio::sync::mpsc::unbounded_channel();
    let handler = tower::service_fn(move |request: http::Request<Body>| {
        let report = report.clone();
        async move {
            // The stream that generated code passes to a handler.
            let mut stream = Streaming::new_request(Empty, request.into_body(), None, None);
            for _ in 0..2 {
                report.send(stream.message().await.map_err(|s| s.code())).unwrap();
            }
            Ok::<_, Status>(Status::ok("").into_http::<Body>())
        }
    });
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = incoming.local_addr().unwrap();
    tokio::spawn(Server::builder().serve_with_incoming(handler, incoming));

    let socket = tokio::net::TcpStream::connect(address).await.unwrap();
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("http://{address}/files.Files/Upload"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let (_response, mut upload) = client.send_request(request.body(()).unwrap(), false).unwrap();
    upload.send_data(vec![0; 5].into(), false).unwrap();
    assert_eq!(reads.recv().await, Some(Ok(Some(()))));

    upload.send_reset(h2::Reason::CANCEL);
    let read = tokio::time::timeout(std::time::Duration::from_secs(10), reads.recv()).await;
    assert_eq!(read, Ok(Some(Ok(None))));
}
END
cargo run --quiet
echo "confirmed"
