//! Pipelines as middleware for reqwest clients (feature `reqwest`).
//!
#![doc = include_str!("../../docs/reqwest.md")]

mod attempt;
mod body_deadline;
mod classifier;
mod error;
mod middleware;

pub use error::ErrorExt;
pub use middleware::PipelineMiddleware;
