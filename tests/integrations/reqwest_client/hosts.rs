//! One pipeline per host.

use std::sync::Arc;

use greenroom::resilience::Pipeline;
use greenroom::resilience::breaker::BreakerState;
use greenroom::resilience::pipeline::KeyedPipeline;
use greenroom::resilience::reqwest::{ErrorExt, PipelineMiddleware};
use reqwest::Client;

use crate::fixtures::*;

#[tokio::test]
async fn breaker_is_shared_only_by_urls_with_the_same_scheme_host_and_port() {
    let failing = Server::with_status(500).await;
    let healthy = Server::with_status(200).await;
    let hosts = KeyedPipeline::new(with_breaker(Pipeline::builder("hosts")), 10).unwrap();
    let client = stack(Client::builder()).with(hosts.middleware()).build();
    client.get(&failing.url).send().await.unwrap();

    for (url, is_rejected) in [
        (format!("{}/other?page=2", failing.url), true),
        (failing.url.replace("//", "//user:secret@"), true),
        (healthy.url, false),
        (failing.url.replace("127.0.0.1", "localhost"), false),
        (failing.url.replace("http", "https"), false),
    ] {
        let result = finishes(client.get(&url).send()).await;
        let was_rejected = result.is_err_and(|error| error.rejected().is_some());
        assert_eq!(was_rejected, is_rejected, "{url}");
    }
}

#[tokio::test]
async fn hosts_are_bounded_and_keyed_by_origin() {
    let hosts = KeyedPipeline::new(with_breaker(Pipeline::builder("hosts")), 2).unwrap();
    let hosts = Arc::new(hosts);
    let middleware = PipelineMiddleware::per_host(Arc::clone(&hosts));
    let client = stack(Client::builder()).with(middleware).build();
    for port in 1..=4 {
        let request = client.get(format!("http://127.0.0.1:{port}/stock"));
        let error = request.send().await.unwrap_err();
        assert_eq!(error.rejected().is_some(), port > 2, "{error}");
    }

    assert_eq!((hosts.len(), hosts.rejected()), (2, 2));
    let breaker = hosts.get("http://127.0.0.1:1").breaker().unwrap();
    assert_eq!(breaker.state(), BreakerState::Open);
}
