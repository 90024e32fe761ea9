//! Adaptive concurrency limiting: a concurrency limit that adjusts to the measured latency.
//!
#![doc = include_str!("../../../docs/resilience/adaptive.md")]

mod algorithm;
mod config;
mod limiter;
mod state_machine;

pub use config::AdaptiveLimiterConfig;
pub use limiter::AdaptiveLimiter;
pub use state_machine::{AdaptivePermit, LimitExceeded};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
