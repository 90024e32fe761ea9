//! Clients with a pipeline of their own, which retries the requests that the server refuses.

use std::time::Duration;

use anyhow::{Error, Result};
use greenroom::resilience::ConfigError;
use greenroom::resilience::pipeline::CallOptions;
use greenroom::resilience::{Pipeline, RetryConfig};
use reqwest_middleware::ClientBuilder;
use serde_json::json;
use tonic::transport::Endpoint;

use crate::client::{Call, Client, Protocol, graphql_query, read_reply};
use crate::grpc::proto::inventory_client::InventoryClient;
use crate::grpc::proto::{ItemRequest, Stock};

pub fn pipeline() -> Result<Pipeline, ConfigError> {
    let backoff = Duration::from_millis(200)..=Duration::from_secs(2);
    Pipeline::builder("inventory")
        .timeout(Duration::from_secs(20))
        .retry(RetryConfig::exponential(backoff).max_attempts(10))
        .non_idempotent()
        .build()
}

/// Reads the stock of `sku` through `pipeline`.
pub async fn get(
    plain: &Client,
    pipeline: &Pipeline,
    protocol: Protocol,
    sku: &str,
) -> Result<Stock> {
    let url = &plain.url;
    let http = ClientBuilder::new(plain.http.clone())
        .with(pipeline.middleware())
        .build();

    let request = match protocol {
        Protocol::Rest => http.get(format!("{url}/items/{sku}")),
        // A POST is retried only if the caller states that it is idempotent, as a query is.
        Protocol::GraphQl => http
            .post(format!("{url}/graphql"))
            .header("content-type", "application/json")
            .body(json!({ "query": graphql_query(Call::Get(sku)) }).to_string())
            .with_extension(CallOptions::new().idempotent()),
        Protocol::Grpc => {
            let channel = Endpoint::new(url.clone())?.connect_lazy();
            let mut grpc = InventoryClient::new(pipeline.grpc_client_layer().service(channel));
            let response = grpc.get(ItemRequest { sku: sku.into() }).await?;
            return Ok(response.into_inner());
        }
    };

    let response = request.send().await?;
    read_reply(response).await?.map_err(Error::msg)
}
