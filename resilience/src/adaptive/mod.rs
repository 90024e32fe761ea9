//! Adaptive concurrency: a limit of calls at once that finds itself by how long calls take.
//!
#![doc = include_str!("../../docs/adaptive.md")]

mod algorithm;
mod config;
mod limiter;
mod state;

pub use config::{AdaptiveLimiterConfig, AdaptiveLimiterConfigError};
pub use limiter::AdaptiveLimiter;
pub use state::{LimitExceeded, Permit};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
