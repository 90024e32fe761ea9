//! Calls that a policy refuses, and the options that decide which.

use std::time::Duration;

use greenroom::resilience::grpc::Pushback;
use greenroom::resilience::pipeline::CallOptions;
use greenroom::resilience::{
    AdaptiveLimiterConfig, CircuitBreakerConfig, Criticality, LoadShedderConfig, RateLimiterConfig,
};
use tonic::body::Body;
use tonic::{Code, Request};
use tower::{Layer, ServiceExt};

use crate::proto::echo_client::EchoClient;
use crate::proto::echo_server::EchoServer;
use crate::server::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Sends an empty request to `path`.
async fn post(server: &Server, path: &str) -> http::Response<Body> {
    let request = http::Request::post(path).header("content-type", "application/grpc");
    let request = request.body(Body::empty()).expect("the request is valid");
    let response = within(server.channel.clone().oneshot(request)).await;
    response.expect("the server responds")
}

#[tokio::test]
async fn overload_is_trailers_only_resource_exhausted_without_details() {
    let limiter = AdaptiveLimiterConfig::aimd()
        .limit_range(1..=2)
        .initial_limit(1);
    for pipeline in [
        pipeline(|p| p.bulkhead(one_at_a_time())),
        pipeline(|p| p.adaptive_concurrency(limiter)),
    ] {
        let server = Server::start(&pipeline).await;
        let _holder = server.stream("hang").await;
        let (head, body) = post(&server, "/greenroom.test.Echo/Unary")
            .await
            .into_parts();
        assert!(tonic::codegen::Body::is_end_stream(&body));

        let headers = head.headers.iter().filter(|(name, _)| *name != "date");
        let mut headers: Vec<_> = headers
            .filter(|(name, _)| *name != "content-length")
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        headers.sort();

        let expected = [
            "content-type: application/grpc",
            "grpc-message: service%20overloaded",
            "grpc-retry-pushback-ms: 100",
            "grpc-status: 8",
        ];
        assert_eq!(headers, expected);
        assert_eq!(server.started(), 1);
    }
}

#[tokio::test]
async fn open_breaker_is_unavailable_until_it_may_close() {
    let breaker = CircuitBreakerConfig::consecutive_failures(1).open_duration(LONG * 2);
    let server = Server::start(&pipeline(|p| p.circuit_breaker(breaker))).await;
    server.unary("fail 13").await.unwrap_err();

    let status = server.unary("hello").await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);

    let millis: u64 = pushback(&status).unwrap().parse().unwrap();
    assert!((30_000..=60_000).contains(&millis), "{millis}");
}

#[tokio::test]
async fn delay_beyond_the_deadline_stops_retries_but_is_still_reported() {
    let server = Server::start(&pipeline(|p| p.rate_limit(RateLimiterConfig::per(1, HOUR)))).await;
    server.unary("hello").await.unwrap();
    let mut request = Request::new(message("hello"));
    request.set_timeout(LONG);

    let status = server.client().unary(request).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(pushback(&status), Some("-1"));

    let delay = Pushback::from_headers(status.metadata().as_ref())
        .unwrap()
        .delay();
    assert!((HOUR - LONG..=HOUR).contains(&delay.unwrap()));
}

#[tokio::test]
async fn options_set_cost_and_criticality() {
    let pipeline = pipeline(|p| {
        p.load_shed(LoadShedderConfig::signal(|| 0.95))
            .rate_limit(RateLimiterConfig::per(5, HOUR))
    });

    let layer = pipeline.grpc_server_layer().options(|request| {
        let critical = CallOptions::new().criticality(Criticality::CriticalPlus);
        match request.uri.path() {
            "/greenroom.test.Echo/ServerStreaming" => critical.cost(6),
            _ if request.headers.contains_key("batch") => {
                critical.criticality(Criticality::Sheddable)
            }
            _ => critical,
        }
    });

    let server = Server::with_layer(layer).await;
    server.unary("hello").await.unwrap();

    let status = server
        .client()
        .server_streaming(message("a"))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);

    let stop = Pushback::from_headers(status.metadata().as_ref());
    assert_eq!(stop, Some(Pushback::Stop));

    let mut request = Request::new(message("hello"));
    request.metadata_mut().insert("batch", 1.into());
    let status = server.client().unary(request).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(status.message(), "service overloaded");
}

#[tokio::test]
async fn health_checks_and_exempt_methods_bypass_the_pipeline_but_keep_the_deadline() {
    let layer = pipeline(|p| p.bulkhead(one_at_a_time())).grpc_server_layer();
    let layer = layer.exempt(|request| request.uri.path().ends_with("/Unary"));
    let server = Server::with_layer(layer).await;
    let _holder = server.stream("hang").await;

    // An unknown service is UNIMPLEMENTED, once the request has passed the layer.
    for (path, code) in [
        ("/grpc.health.v1.Health/Check", "12"),
        ("/other/Check", "8"),
    ] {
        assert_eq!(post(&server, path).await.headers()["grpc-status"], code);
    }

    assert_eq!(server.unary("hello").await.unwrap(), "hello");
    let (_, status) = server.with_timeout("100m", "hang", false).await;
    assert_eq!(status.unwrap().code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn layer_on_one_service_limits_all_connections() {
    let layer = pipeline(|p| p.bulkhead(one_at_a_time())).grpc_server_layer();
    let service = layer.layer(EchoServer::new(Handlers::default()));
    let (incoming, address) = listen();
    let router = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(router.serve_with_incoming(incoming));

    let mut first = EchoClient::new(connect(address).await);
    let _holder = first.server_streaming(message("hang")).await.unwrap();
    let mut second = EchoClient::new(connect(address).await);
    let status = second.unary(message("hello")).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
}
