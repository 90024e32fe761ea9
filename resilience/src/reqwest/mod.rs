//! Pipelines as middleware for reqwest clients (feature `reqwest`).
//!
//! A [`PipelineMiddleware`] applies a pipeline to every request of a client. It counts a 429 or a
//! 5xx as a failure, respects `Retry-After`, and retries only idempotent requests (RFC 9110,
//! section 9.2.2). [`ErrorExt`] tells a rejection by a policy from the errors of reqwest.
//!
//! A request stays in the pipeline until its response body ends or is dropped.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::Pipeline;
//! use greenroom_resilience::reexports::{reqwest, reqwest_middleware};
//!
//! fn client(warehouse: &Pipeline) -> reqwest_middleware::ClientWithMiddleware {
//!     reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
//!         .with(warehouse.middleware())
//!         .build()
//! }
//! ```
//!
//! The guide is `docs/resilience/http.md` in the repository.

mod attempt;
mod classifier;
mod error_ext;
mod middleware;
mod response;

pub use error_ext::ErrorExt;
pub use middleware::PipelineMiddleware;
