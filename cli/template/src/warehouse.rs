//! The HTTP client of the warehouse, and a stand-in for that service.

use std::time::Duration;

use axum::Router;
use axum::http::Uri;
use greenroom::resilience::{CircuitBreakerConfig, Classification, Pipeline};
use greenroom::saga::StepError;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use serde::Serialize;
use tokio::net::TcpListener;

use crate::cart::Items;
use crate::order::{Step, Warehouse};

#[derive(Clone)]
pub struct HttpWarehouse {
    url: String,
    client: Client,
    pipeline: Pipeline,
}

impl HttpWarehouse {
    pub fn new(url: &Url) -> anyhow::Result<Self> {
        // The pipeline needs no retries, because the saga repeats a step that fails.
        let pipeline = Pipeline::builder("warehouse")
            .timeout(Duration::from_secs(2))
            .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
            .build()?;

        // After a redirect, the 200 of a login page would count as a reservation.
        let client = Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .build()?;

        Ok(Self {
            url: url.as_str().trim_end_matches('/').to_owned(),
            client,
            pipeline,
        })
    }
}

#[derive(Serialize)]
struct Body<'a> {
    order: &'a str,
    items: &'a Items,
}

impl Warehouse for HttpWarehouse {
    async fn call(&self, action: &str, step: Step) -> Result<(), StepError> {
        let body = Body {
            order: step.id(),
            items: step.input(),
        };

        // A release has the key of the reservation that it undoes.
        let key = step.idempotency_key().to_string();
        let post = || {
            self.client
                .post(format!("{}/{action}", self.url))
                .header("idempotency-key", &key)
                .json(&body)
                .send()
        };

        let call = self.pipeline.call_builder().classify(classify).call(post);
        match call.await?.status() {
            status if status.is_success() => Ok(()),
            // The warehouse has looked up the key, and refuses it, as when an item is out of stock.
            status @ StatusCode::UNPROCESSABLE_ENTITY => Err(StepError::confirmed_refusal(status)),
            status => Err(StepError::unknown(status)),
        }
    }
}

/// 422 is the answer of a healthy warehouse, so it does not count toward opening the breaker.
fn classify(result: &reqwest::Result<Response>) -> Classification {
    match result.as_ref().map(Response::status) {
        Ok(status) if status.is_success() => Classification::Success,
        Ok(StatusCode::UNPROCESSABLE_ENTITY) => Classification::Success,
        _ => Classification::Unknown,
    }
}

/// Serves a warehouse that logs and accepts every request, and returns its URL.
pub async fn serve_stand_in() -> anyhow::Result<Url> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?).parse()?;

    let log = async |path: Uri, body: String| tracing::info!(%path, body, "stand-in warehouse");
    tokio::spawn(axum::serve(listener, Router::new().fallback(log)).into_future());

    Ok(url)
}
