//! A rate limit for a whole cluster, as a policy of a resilience pipeline.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::rate_limit::{
    GlobalRateLimitConfig, GlobalRateLimiter, GlobalRateLimiterError, guide,
};
