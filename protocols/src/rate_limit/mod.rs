//! A rate limit for a whole cluster, as a policy of a resilience pipeline.
//!
//! `greenroom::rate_limit` re-exports the stable items, and has an overview and an example. The
//! guide is `docs/cluster/rate_limit.md` in the repository.

mod host;
mod limiter;

#[cfg(test)]
mod golden_tests;

#[doc(inline)]
pub use greenroom_protocols_core::rate_limit::GlobalRateLimitConfig;

pub use host::ConfirmLeader;
pub use limiter::{GlobalRateLimiter, GlobalRateLimiterError, GlobalRateLimiterExt};
