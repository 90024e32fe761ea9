//! Client-side adaptive throttling: locally rejecting calls that the service would probably reject.
//!
#![doc = include_str!("../../../docs/resilience/throttle.md")]

mod config;
mod state_machine;
mod throttler;

pub use config::ThrottleConfig;
pub use state_machine::{ThrottlePermit, Throttled};
pub use throttler::Throttle;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
