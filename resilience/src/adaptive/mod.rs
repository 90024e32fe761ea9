//! Adaptive concurrency limiting: a concurrency limit that adjusts to the measured latency.
//!
//! An adaptive limiter measures latency, and raises its limit as long as latency does not increase.
//! Use it where a fixed [bulkhead](crate::bulkhead) limit would be a guess.
//! [`AdaptiveLimiterConfig`] selects the algorithm, and [`AdaptiveLimiter`] runs it, in a pipeline
//! or on its own. The algorithms follow Netflix's concurrency-limits.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::{AdaptiveLimiterConfig, Pipeline};
//!
//! let limiter = AdaptiveLimiterConfig::gradient2().limit_range(5..=500);
//! let orders = Pipeline::builder("orders").adaptive_concurrency(limiter).build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/limits.md#adaptive-concurrency-limit` in the repository.

mod algorithm;
mod config;
mod latency;
mod limiter;
mod state_machine;

pub use config::AdaptiveLimiterConfig;
pub use limiter::AdaptiveLimiter;
pub use state_machine::{AdaptivePermit, LimitExceeded};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
