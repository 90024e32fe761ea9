//! Fallbacks for failed calls: [`WithFallback`] and its future, [`FallbackCall`].
//!
//! A fallback supplies a result when a call fails: a cached value, a default, or the result of
//! another service. It depends on the result type, so it is set for each call, with
//! [`CallBuilder::fallback`](crate::pipeline::CallBuilder::fallback). It runs once, after the last
//! attempt, and outside the pipeline.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::pipeline::{CallError, Pipeline};
//!
//! # async fn fetch_price(_: &str) -> Result<u32, String> { Ok(30) }
//! /// Asks the second region if the first one fails.
//! async fn price(primary: &Pipeline, secondary: &Pipeline) -> Result<u32, CallError<String>> {
//!     primary
//!         .call_builder()
//!         .fallback(|_error| secondary.call(|| fetch_price("us")))
//!         .call(|| fetch_price("eu"))
//!         .await
//! }
//! ```
//!
//! The guide is `docs/resilience/pipeline.md#fallbacks` in the repository.

mod builder;
mod call;

pub use builder::WithFallback;
pub use call::FallbackCall;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
