//! Rate limiting: limits how many calls may start per period, with a token bucket or a sliding
//! window.
//!
#![doc = include_str!("../../../docs/resilience/rate_limit.md")]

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
