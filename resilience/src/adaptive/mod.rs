//! Adaptive concurrency: a limit of calls at once that finds itself by how long calls take.
//!
#![doc = include_str!("../../docs/adaptive.md")]

mod algorithm;
mod check;
mod config;
mod limiter;
mod state;

pub use check::AdaptiveLimiterConfigError;
pub use config::AdaptiveLimiterConfig;
pub use limiter::AdaptiveLimiter;
pub use state::{AdaptiveLimiterCore, LimitExceeded, Permit};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
