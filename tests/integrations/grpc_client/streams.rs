//! The idle timeout of response streams, in the client layer and in the server layer.

use futures::FutureExt;
use greenroom::resilience::Pipeline;
use tonic::{Code, transport};

use crate::fixture::*;

fn streaming() -> Pipeline {
    let builder = retrying().idempotent().attempt_timeout(MINUTE);
    let pipeline = builder.idle_timeout(3 * MINUTE).build();
    pipeline.expect("the pipeline is valid")
}

#[tokio::test]
async fn idle_timeout_of_either_layer_spares_a_progressing_stream_and_ends_a_stalled_one() {
    let unlimited = || counting().build().unwrap();
    for (at_client, at_server) in [(streaming(), unlimited()), (unlimited(), streaming())] {
        let mut server = Server::start_with(transport::Server::builder(), Some(&at_server));
        let call = subscribe(&client(&at_client, server.address), message("a"));
        let mut attempt = server.next().await;
        assert_eq!(attempt.timeout(), None, "the server would cut the stream");

        let replies = attempt.open();
        let mut stream = call.response().await;
        for text in ["a", "b", "c"] {
            assert!(stream.message().now_or_never().is_none());
            skip(2 * MINUTE).await;
            replies.send(Ok(message(text))).unwrap();
            assert_eq!(read(&mut stream).await.unwrap().unwrap(), text);
        }

        assert!(stream.message().now_or_never().is_none());
        skip(3 * MINUTE).await;
        let status = read(&mut stream).await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert_eq!(recorded(&at_client), (1, 1));

        within(replies.closed()).await;
    }
}

#[tokio::test]
async fn slow_reader_causes_no_idle_timeout() {
    let mut server = Server::start();
    let pipeline = streaming();
    let call = subscribe(&client(&pipeline, server.address), message("a"));
    let replies = server.next().await.open();
    let mut stream = call.response().await;
    for text in ["a", "b"] {
        replies.send(Ok(message(text))).unwrap();
        skip(10 * MINUTE).await;
        assert_eq!(read(&mut stream).await.unwrap().unwrap(), text);
    }

    drop(replies);
    assert_eq!(read(&mut stream).await.unwrap(), None);
    assert_eq!(recorded(&pipeline), (1, 0));
}
