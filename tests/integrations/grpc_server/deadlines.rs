//! The client's deadline and the pipeline's timeouts.

use greenroom::resilience::BulkheadConfig;
use tonic::{Code, Request};
use tower::limit::ConcurrencyLimitLayer;

use crate::proto::echo_client::EchoClient;
use crate::proto::echo_server::EchoServer;
use crate::server::*;

#[tokio::test]
async fn deadline_reaches_handlers_actors_nested_pipelines_and_streams() {
    let server = Server::start(&pipeline(|p| p)).await;
    for command in ["remaining", "ask", "nested"] {
        for is_streaming in [false, true] {
            let (texts, status) = server.with_timeout("4S", command, is_streaming).await;
            assert!(status.is_none(), "{command}: {status:?}");
            let millis: u64 = texts[0].parse().unwrap();
            assert!((1..=3960).contains(&millis), "{command}: {millis} ms");
        }
    }

    assert_eq!(server.unary("remaining").await.unwrap(), "none");
}

#[tokio::test]
async fn earlier_of_client_deadline_and_pipeline_timeout_applies() {
    let server = Server::start(&pipeline(|p| p.timeout(LONG))).await;
    let cases = [
        (Some(LONG / 3), 1..=9900),
        (Some(LONG * 100), 9901..=30_000),
        (None, 9901..=30_000),
    ];

    for command in ["remaining", "ask"] {
        for (timeout, expected) in &cases {
            let mut request = Request::new(message(command));
            if let Some(timeout) = timeout {
                request.set_timeout(*timeout);
            }

            let response = server.client().unary(request).await.unwrap();
            let millis: u64 = response.into_inner().text.parse().unwrap();
            assert!(expected.contains(&millis), "{command}: {millis} ms");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_is_deadline_exceeded_and_not_a_failure_of_the_server() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()).bulkhead(one_at_a_time()));
    let server = Server::start(&pipeline).await;
    for (text, is_streaming) in [("hang", false), ("expire 0", false), ("hang", true)] {
        let (_, status) = server.with_timeout("300m", text, is_streaming).await;
        assert_eq!(status.unwrap().code(), Code::DeadlineExceeded, "{text}");
        assert_eq!(permits_in_use(&pipeline), 0);
    }

    assert_eq!(counts(&pipeline), (0, 0));
}

#[tokio::test]
async fn nested_timeout_is_a_failure_only_well_before_the_deadline() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()));
    let server = Server::start(&pipeline).await;
    server.with_timeout("1S", "expire 80", false).await;
    assert_eq!(counts(&pipeline), (0, 0));

    server.with_timeout("60S", "expire 59000", false).await;
    assert_eq!(counts(&pipeline), (1, 1));
}

#[tokio::test]
async fn pipeline_timeout_is_a_failure_without_pushback() {
    let pipeline = pipeline(|p| p.circuit_breaker(counter()).attempt_timeout(SHORT));
    let server = Server::start(&pipeline).await;
    let status = server.unary("hang").await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(status.message(), "deadline exceeded");
    assert_eq!(pushback(&status), None);
    assert_eq!(counts(&pipeline), (1, 1));
}

#[tokio::test]
async fn deadline_covers_the_queue() {
    let queue = BulkheadConfig::max_concurrent_calls(1).max_queued(1);
    let server = Server::start(&pipeline(|p| p.bulkhead(queue.max_wait(LONG * 2)))).await;
    let _holder = server.stream("hang").await;
    let (_, status) = server.with_timeout("100m", "hello", false).await;
    assert_eq!(status.unwrap().code(), Code::DeadlineExceeded);
    assert_eq!(server.started(), 1);
}

#[tokio::test]
async fn timeout_covers_the_wait_for_an_inner_concurrency_limit() {
    let pipeline = pipeline(|p| p.timeout(SHORT));
    let (incoming, address) = listen();
    let router = tonic::transport::Server::builder()
        .layer(pipeline.grpc_server_layer())
        .layer(ConcurrencyLimitLayer::new(0))
        .add_service(EchoServer::new(Handlers::default()));
    tokio::spawn(router.serve_with_incoming(incoming));

    let mut client = EchoClient::new(connect(address).await);
    let status = within(client.unary(message("hello"))).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn zero_and_malformed_timeouts_do_not_reach_the_handler() {
    let server = Server::start(&pipeline(|p| p)).await;
    for value in ["0n", "0H", "1n"] {
        let (_, status) = server.with_timeout(value, "hello", false).await;
        assert_eq!(status.unwrap().code(), Code::DeadlineExceeded, "{value}");
    }

    for value in ["", "S", "5", "5s", "-5S", "1.5S", "123456789S"] {
        let status = server.with_timeout(value, "hello", false).await.1.unwrap();
        assert_eq!(status.code(), Code::Internal, "{value}");
        assert!(status.message().starts_with("invalid grpc-timeout header"));
    }

    assert_eq!(server.started(), 0);
}

#[tokio::test]
async fn largest_timeout_is_served() {
    let server = Server::start(&pipeline(|p| p)).await;
    let (texts, status) = server.with_timeout("99999999H", "a,b", true).await;
    assert!(status.is_none(), "{status:?}");
    assert_eq!(texts, ["a", "b"]);
}
