//! Classification of HTTP responses, and conversion of rejections to responses (feature `http`).
//!
#![doc = include_str!("../../../docs/resilience/http.md")]

mod classifier;
mod rejection;
mod request_options;
mod retry_after;

pub use classifier::{StatusClassifier, StatusOrErrorClassifier};
pub use rejection::rejection_response;
pub use request_options::call_options;
pub use retry_after::retry_after;
#[cfg(feature = "reqwest")]
pub(crate) use {classifier::classify_status, request_options::is_idempotent};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
