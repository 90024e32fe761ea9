//! One interface to a client for each protocol. These clients never retry, so that the checks see
//! every refusal.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use reqwest::header::RETRY_AFTER;
use reqwest::{RequestBuilder, Response};
use serde_json::{Value, json};

use crate::grpc::proto::inventory_client::InventoryClient;
use crate::grpc::proto::{ItemRequest, ReserveRequest, Stock};
use crate::server::TIMEOUT_HEADER;

#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    Rest,
    Grpc,
    GraphQl,
}

pub const PROTOCOLS: [Protocol; 3] = [Protocol::Rest, Protocol::Grpc, Protocol::GraphQl];

#[derive(Clone, Copy)]
pub enum Call<'a> {
    Get(&'a str),
    Reserve(&'a str, u32),
    Recount(&'a str),
}

/// The stock, or the codes with which the server refused the call.
pub type Reply = Result<Stock, String>;

pub struct Client {
    pub url: String,
    pub http: reqwest::Client,
    grpc: InventoryClient<legacy::Client<HttpConnector, tonic::body::Body>>,
}

impl Client {
    pub fn new(server: SocketAddr) -> Result<Self> {
        let url = format!("http://{server}");
        let http = reqwest::Client::builder().no_proxy().build()?;

        // A tonic `Channel` would enforce the timeout itself, and hide the server's response.
        let transport = legacy::Client::builder(TokioExecutor::new())
            .http2_only(true)
            .build_http();
        let grpc = InventoryClient::with_origin(transport, url.parse()?);

        Ok(Self { url, http, grpc })
    }

    pub async fn call(
        &self,
        protocol: Protocol,
        call: Call<'_>,
        timeout: Duration,
    ) -> Result<Reply> {
        let request = match protocol {
            Protocol::Rest => self.rest_request(call),
            Protocol::GraphQl => self.graphql_request(&graphql_query(call)),
            Protocol::Grpc => return Ok(self.call_grpc(call, timeout).await),
        };

        let response = request
            .header(TIMEOUT_HEADER, timeout.as_millis().to_string())
            .send()
            .await?;
        read_reply(response).await
    }

    pub fn rest_request(&self, call: Call<'_>) -> RequestBuilder {
        let items = format!("{}/items", self.url);
        match call {
            Call::Get(sku) => self.http.get(format!("{items}/{sku}")),
            Call::Recount(sku) => self.http.post(format!("{items}/{sku}/recounts")),
            Call::Reserve(sku, quantity) => self
                .http
                .post(format!("{items}/{sku}/reservations"))
                .json(&json!({ "quantity": quantity })),
        }
    }

    pub fn graphql_request(&self, query: &str) -> RequestBuilder {
        self.http
            .post(format!("{}/graphql", self.url))
            .json(&json!({ "query": query }))
    }

    async fn call_grpc(&self, call: Call<'_>, timeout: Duration) -> Reply {
        let mut grpc = self.grpc.clone();
        let item = |sku: &str| with_timeout(ItemRequest { sku: sku.into() }, timeout);
        let response = match call {
            Call::Get(sku) => grpc.get(item(sku)).await,
            Call::Recount(sku) => grpc.recount(item(sku)).await,
            Call::Reserve(sku, quantity) => {
                let sku = sku.into();
                let request = with_timeout(ReserveRequest { sku, quantity }, timeout);
                grpc.reserve(request).await
            }
        };

        match response {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(format!("{:?}", status.code())),
        }
    }
}

fn with_timeout<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}

pub fn graphql_query(call: Call<'_>) -> String {
    let (operation, field) = match call {
        Call::Get(sku) => ("query", format!("stock(sku: {sku:?})")),
        Call::Recount(sku) => ("mutation", format!("recount(sku: {sku:?})")),
        Call::Reserve(sku, quantity) => (
            "mutation",
            format!("reserve(sku: {sku:?}, quantity: {quantity})"),
        ),
    };
    format!("{operation} {{ stock: {field} {{ available time_left_ms: timeLeftMs }} }}")
}

/// Reads a REST or GraphQL response.
pub async fn read_reply(response: Response) -> Result<Reply> {
    let status = response.status().as_u16();
    if let Some(delay) = response.headers().get(RETRY_AFTER) {
        return Ok(Err(format!("{status} Retry-After: {}", delay.to_str()?)));
    }

    // The body of a refusal may not be JSON, and then counts as `null`.
    let body: Value = serde_json::from_slice(&response.bytes().await?).unwrap_or_default();
    let error = &body["errors"][0];
    let code = error["extensions"]["code"].as_str();
    if let Some(reason) = code.or_else(|| error["message"].as_str()) {
        return Ok(Err(format!("{status} {reason}")));
    }

    if status != 200 {
        return Ok(Err(status.to_string()));
    }

    // GraphQL nests the stock, while REST returns it as the whole body.
    let stock = body.pointer("/data/stock").unwrap_or(&body);
    let field = |name: &str| {
        serde_json::from_value(stock[name].clone()).with_context(|| format!("no {name} in {body}"))
    };
    Ok(Ok(Stock {
        available: field("available")?,
        time_left_ms: field("time_left_ms")?,
    }))
}
