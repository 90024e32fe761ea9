//! Classification of HTTP responses, and conversion of rejections to responses (feature `http`).
//!
//! For clients, [`StatusClassifier`] passes the status code and the `Retry-After` header (RFC 9110)
//! of a response to the policies of a pipeline. For servers, [`rejection_response`] does the
//! reverse: it converts a rejection to a response that tells the client whether it can retry.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::http::StatusClassifier;
//! use greenroom_resilience::pipeline::{CallError, Pipeline};
//! use greenroom_resilience::reexports::http::Response;
//!
//! # async fn fetch() -> std::io::Result<Response<String>> { Ok(Response::default()) }
//! async fn get(shop: &Pipeline) -> Result<Response<String>, CallError<std::io::Error>> {
//!     // A 429 or a 5xx counts as a failure, although `fetch` returns it as `Ok`.
//!     shop.call_builder().classify(StatusClassifier).call(fetch).await
//! }
//! ```
//!
//! The guide is `docs/resilience/http.md#http-status-codes` in the repository.

mod classifier;
mod rejection;
mod request_options;
#[cfg(any(feature = "reqwest", feature = "tower"))]
pub(crate) mod response_body;
mod retry_after;

pub use classifier::{StatusClassifier, StatusOrErrorClassifier};
pub use rejection::rejection_response;
pub use request_options::call_options;
pub use retry_after::retry_after;
#[cfg(feature = "reqwest")]
pub(crate) use {
    classifier::{classify_status, refuses_repeat},
    request_options::is_idempotent,
};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
