//! Rate limiting: limits how many calls may start per period, with a token bucket or a sliding
//! window.
//!
//! [`RateLimiterConfig`] sets the rate and the algorithm. A token bucket allows bursts, so it can
//! admit almost twice its rate in one period. A sliding window enforces an exact quota. A
//! [`RateLimiter`] applies one limit, a [`KeyedRateLimiter`] one for each client, and a
//! [`LeasedRateLimiter`] a limit that several processes share.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::{Pipeline, RateLimiterConfig};
//!
//! // Start 10 calls per second. A call over the limit waits for up to 250 ms.
//! let limit = RateLimiterConfig::per_second(10).max_wait(Duration::from_millis(250));
//! let geocoder = Pipeline::builder("geocoder").rate_limit(limit).build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/limits.md#rate-limiter` in the repository.

mod algorithm_interface;
mod config;
mod keyed;
pub(crate) mod leased;
mod limiter;
mod reservation;
mod sliding_window;
mod state_machine;
mod token_bucket;

pub use config::RateLimiterConfig;
pub use keyed::KeyedRateLimiter;
pub use leased::LeasedRateLimiter;
pub use limiter::RateLimiter;
pub use reservation::{RateLimited, Reservation};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
