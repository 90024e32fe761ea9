//! Pipelines and policies as tower layers (feature `tower`).
//!
//! [`Pipeline::layer`](crate::Pipeline::layer) turns a pipeline into a [`PipelineLayer`] for
//! clients and servers. Its [`PipelineService`] is always ready: all waiting happens in the
//! response future, where the timeouts apply. [`DeadlineLayer`] sets a deadline, and [`DedupLayer`]
//! adds single flight or a cache.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::Pipeline;
//!
//! let inventory = Pipeline::builder("inventory").timeout(Duration::from_secs(2)).build()?;
//!
//! // Pass this layer to tower's `ServiceBuilder::layer`.
//! let layer = inventory.layer();
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/http.md#tower-layers` in the repository.

mod attempt;
#[cfg(feature = "http")]
mod body_layer;
mod deadline;
mod dedup;
mod future;
mod layer;
mod policy_layers;
mod rejection_handler;
mod request_cloning;
mod service;

#[cfg(feature = "http")]
pub use body_layer::{BodyFuture, BodyLayer, BodyService};
pub use deadline::{DeadlineLayer, DeadlineService};
pub use dedup::{DedupLayer, DedupService, ResponseSource};
pub use future::ResponseFuture;
pub use layer::PipelineLayer;
pub use rejection_handler::{AsBoxedErrors, AsErrors, RejectionHandler};
pub use request_cloning::{CloneWith, Cloned, Once, OptionsFor, RequestPolicy};
pub use service::PipelineService;

#[cfg(feature = "http")]
pub use crate::http::response_body::ResponseBody;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
