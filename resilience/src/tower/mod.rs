//! Pipelines and policies as tower layers (feature `tower`).
//!
#![doc = include_str!("../../../docs/resilience/tower.md")]

mod attempt;
mod deadline;
mod dedup;
mod future;
mod layer;
mod policy_layers;
mod rejection_handler;
mod request_cloning;
mod service;

pub use deadline::{DeadlineLayer, DeadlineService};
pub use dedup::{DedupLayer, DedupService, ResponseSource};
pub use future::ResponseFuture;
pub use layer::PipelineLayer;
pub use rejection_handler::{AsBoxedErrors, AsErrors, RejectionHandler};
pub use request_cloning::{CloneWith, Cloned, Once, OptionsFor, RequestPolicy};
pub use service::PipelineService;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
