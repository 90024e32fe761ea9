//! The combination of reqwest's own HTTP/2 retries with those of a pipeline.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use http::Method;
use reqwest::{Client, ClientBuilder};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixtures::*;

// Frame types and an error code from RFC 9113.
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const REFUSED_STREAM: u32 = 7;

/// The way in which the server fails each request.
#[derive(Debug, Clone, Copy)]
enum Failure {
    RefusedStream,
    /// A graceful `GOAWAY` that marks the request as unprocessed.
    GoAwayBefore,
    /// A graceful `GOAWAY` that includes the request, followed by the end of the connection.
    GoAwayAfter,
}

fn frame(kind: u8, stream: u32, words: &[u32]) -> Vec<u8> {
    let mut frame = vec![0, 0, 4 * words.len() as u8, kind, 0];
    frame.extend(
        [stream]
            .iter()
            .chain(words)
            .flat_map(|word| word.to_be_bytes()),
    );

    frame
}

/// Writes frames by hand, because h2 cannot exclude a stream that it has received from a `GOAWAY`.
async fn serve(
    mut socket: TcpStream,
    failure: Failure,
    requests: Arc<AtomicU32>,
) -> io::Result<()> {
    let mut preface = [0; 24];
    socket.read_exact(&mut preface).await?;
    socket.write_all(&frame(SETTINGS, 0, &[])).await?;

    loop {
        let [_, high, low, kind] = socket.read_u32().await?.to_be_bytes();
        let _flags = socket.read_u8().await?;
        let stream = socket.read_u32().await?;
        let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
        socket.read_exact(&mut payload).await?;

        if kind != HEADERS {
            continue;
        }

        requests.fetch_add(1, SeqCst);
        let reply = match failure {
            Failure::RefusedStream => frame(RST_STREAM, stream, &[REFUSED_STREAM]),
            Failure::GoAwayBefore => frame(GOAWAY, 0, &[0, 0]),
            Failure::GoAwayAfter => frame(GOAWAY, 0, &[stream, 0]),
        };
        socket.write_all(&reply).await?;

        if matches!(failure, Failure::GoAwayAfter) {
            socket.shutdown().await?;
        }
    }
}

/// Returns how often the server receives one request that is sent through a retrying pipeline.
async fn count_requests(builder: ClientBuilder, method: Method, failure: Failure) -> u32 {
    let (listener, url) = listen().await;
    let requests = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, failure, Arc::clone(&counter)));
        }
    });

    // Without a pool, no request can be assigned to a connection that is closing.
    let builder = builder.http2_prior_knowledge().pool_max_idle_per_host(0);
    let client = stack(builder).with(middleware(retrying())).build();
    let result = finishes(client.request(method, url).send()).await;
    result.expect_err("the server fails every request");

    requests.load(SeqCst)
}

#[tokio::test]
async fn reqwest_sends_an_unprocessed_request_three_times_per_attempt() {
    for failure in [Failure::RefusedStream, Failure::GoAwayBefore] {
        let posts = count_requests(Client::builder(), Method::POST, failure).await;
        let gets = count_requests(Client::builder(), Method::GET, failure).await;
        assert_eq!((posts, gets), (3, 9), "{failure:?}");
    }
}

#[tokio::test]
async fn only_the_pipeline_retries_if_the_retries_of_reqwest_are_disabled() {
    let builder = || Client::builder().retry(reqwest::retry::never());
    for failure in [Failure::RefusedStream, Failure::GoAwayBefore] {
        let posts = count_requests(builder(), Method::POST, failure).await;
        let gets = count_requests(builder(), Method::GET, failure).await;
        assert_eq!((posts, gets), (1, 3), "{failure:?}");
    }
}

#[tokio::test]
async fn post_that_was_accepted_before_a_goaway_is_not_resent() {
    let posts = count_requests(Client::builder(), Method::POST, Failure::GoAwayAfter).await;
    assert_eq!(posts, 1);
}
