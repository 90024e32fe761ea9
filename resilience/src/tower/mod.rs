//! Pipelines and policies as tower layers (feature `tower`).
//!
#![doc = include_str!("../../docs/tower.md")]

mod attempt;
mod deadline;
mod future;
mod layer;
mod policies;
mod reject;
mod requests;
mod service;
mod shared;

pub use deadline::{DeadlineLayer, DeadlineService};
pub use future::ResponseFuture;
pub use layer::PipelineLayer;
pub use reject::{Answered, AsErrors, Reject};
pub use requests::{CloneWith, Cloned, Once, OptionsFor, Requests};
pub use service::PipelineService;
pub use shared::{Answers, SharedLayer, SharedService};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
