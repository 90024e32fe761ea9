//! HTTP requests to nodes.

use std::time::Duration;

/// Returns a client that ignores the host's proxies and root certificates.
pub fn client(timeout: Duration) -> reqwest::Client {
    let builder = reqwest::Client::builder().no_proxy().tls_certs_only([]);
    builder.timeout(timeout).build().expect("an HTTP client")
}

/// Returns the status and the body of the response, or 0 and the error if there is none.
pub async fn send(request: reqwest::RequestBuilder) -> (u16, String) {
    let exchange = async {
        let response = request.send().await?;
        Ok((response.status().as_u16(), response.text().await?))
    };
    let result: reqwest::Result<_> = exchange.await;
    result.unwrap_or_else(|error| (0, error.to_string()))
}
