//! Pipelines as middleware for reqwest clients (feature `reqwest`).
//!
#![doc = include_str!("../../../docs/resilience/reqwest.md")]

mod attempt;
mod body_deadline;
mod classifier;
mod error_ext;
mod middleware;

pub use error_ext::ErrorExt;
pub use middleware::PipelineMiddleware;
