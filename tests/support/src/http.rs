//! A client for the HTTP API of the `http_service` example.

use std::net::SocketAddr;
use std::time::Duration;

use axum::http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client as Http;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

type Body = Full<axum::body::Bytes>;

#[derive(Clone)]
pub struct Client {
    http: Http<HttpConnector, Body>,
    address: SocketAddr,
}

/// An HTTP response with a JSON body.
#[derive(Debug)]
pub struct JsonResponse {
    pub status: StatusCode,
    pub retry_after: Option<String>,
    pub body: Value,
}

impl Client {
    pub fn new(address: SocketAddr) -> Self {
        let http = Http::builder(TokioExecutor::new()).build_http();
        Self { http, address }
    }

    /// Sends a POST request if there is a `body`, and a GET request otherwise. It times out after
    /// 10 s.
    pub async fn request(
        &self,
        path: &str,
        body: Option<String>,
    ) -> Result<JsonResponse, BoxError> {
        let method = if body.is_some() {
            Method::POST
        } else {
            Method::GET
        };

        let request = Request::builder()
            .method(method)
            .uri(format!("http://{}{path}", self.address))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Body::from(body.unwrap_or_default()))?;

        let exchange = async {
            let response = self.http.request(request).await?;

            let status = response.status();
            let retry_after = response
                .headers()
                .get(header::RETRY_AFTER)
                .and_then(|value| value.to_str().ok())
                .map(str::to_owned);

            let bytes = response.into_body().collect().await?.to_bytes();
            Ok(JsonResponse {
                status,
                retry_after,
                body: serde_json::from_slice(&bytes).unwrap_or(Value::Null),
            })
        };

        timeout(Duration::from_secs(10), exchange).await?
    }

    pub async fn deposit(&self, account: &str, amount: u64) -> Result<JsonResponse, BoxError> {
        let body = json!({ "amount": amount }).to_string();
        self.request(&format!("/accounts/{account}/deposits"), Some(body))
            .await
    }

    pub async fn transfer(
        &self,
        from: &str,
        to: &str,
        amount: u64,
    ) -> Result<JsonResponse, BoxError> {
        let body = json!({ "to": to, "amount": amount }).to_string();
        self.request(&format!("/accounts/{from}/transfers"), Some(body))
            .await
    }

    /// Returns the balance of `account`, or 0 if the account does not exist.
    pub async fn balance(&self, account: &str) -> Result<u64, BoxError> {
        let response = self.request(&format!("/accounts/{account}"), None).await?;
        match response.status {
            StatusCode::OK => Ok(response.body["balance"].as_u64().ok_or("missing balance")?),
            StatusCode::NOT_FOUND => Ok(0),
            other => Err(format!("the balance request failed with status {other}").into()),
        }
    }

    /// Waits until no transfer is pending, then returns the sum of the balances of `accounts`.
    pub async fn total_balance<'a>(
        &self,
        accounts: impl IntoIterator<Item = &'a String>,
    ) -> Result<u64, BoxError> {
        let settled = async {
            while self.request("/transfers", None).await?.body["pending"] != json!(0) {
                sleep(Duration::from_millis(20)).await;
            }
            Ok::<_, BoxError>(())
        };
        timeout(Duration::from_secs(20), settled).await??;

        let mut total = 0;
        for account in accounts {
            total += self.balance(account).await?;
        }

        Ok(total)
    }
}
