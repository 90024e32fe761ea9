//! A rate limit for a whole cluster, as a policy of a resilience pipeline.

mod host;
mod limiter;

#[cfg(test)]
mod golden_tests;

#[doc(inline)]
pub use greenroom_protocols_core::rate_limit::GlobalRateLimitConfig;

pub use limiter::{GlobalRateLimiter, GlobalRateLimiterError, GlobalRateLimiterExt};

/// The guide to this module.
///
#[doc = include_str!("../../../docs/protocols/rate_limit.md")]
pub mod guide {}
