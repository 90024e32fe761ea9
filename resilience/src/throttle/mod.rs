//! Client-side adaptive throttling: locally rejecting calls that the service would probably reject.
//!
//! A [`Throttle`] counts how many recent calls the service has accepted, and sends only a multiple
//! of that number, which [`ThrottleConfig`] sets. Unlike a [circuit breaker](crate::breaker), it
//! rejects only a part of the calls. The algorithm comes from Google's *Site Reliability
//! Engineering*, chapter 21.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::{Pipeline, ThrottleConfig};
//!
//! // Send about twice as many calls as the service accepts.
//! let throttle = ThrottleConfig::default();
//! let search = Pipeline::builder("search").throttle(throttle).build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/limits.md#client-side-throttling` in the repository.

mod config;
mod state_machine;
mod throttler;

pub use config::ThrottleConfig;
pub use state_machine::{ThrottlePermit, Throttled};
pub use throttler::Throttle;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
