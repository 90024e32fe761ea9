//! A rate limit for a whole cluster, as a policy of a resilience pipeline.
//!
//! A [`GlobalRateLimiter`] enforces one limit for all nodes, wherever the calls arrive. A call
//! takes its permits from a batch in local memory, and never waits for the network.
//! [`GlobalRateLimitConfig`] sets the rate, and what happens during a partition.
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//! use greenroom::rate_limit::GlobalRateLimitConfig;
//!
//! # #[cfg(feature = "cluster")]
//! async fn payments(cluster: &Cluster) -> Result<Pipeline, Failure> {
//!     let config = GlobalRateLimitConfig::per_second(1_000);
//!     let limiter = cluster.rate_limiter("payments", config).await?;
//!
//!     Ok(Pipeline::builder("payments").leased_rate_limit(limiter.local()).build()?)
//! }
//! ```
//!
//! The guide is `docs/cluster/rate_limit.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::rate_limit::{
    GlobalRateLimitConfig, GlobalRateLimiter, GlobalRateLimiterError,
};
