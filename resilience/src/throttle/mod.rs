//! Client-side adaptive throttling: locally rejecting calls that the service would probably reject.
//!
#![doc = include_str!("../../docs/throttle.md")]

mod config;
mod state;
mod throttler;

pub use config::{ThrottleConfig, ThrottleConfigError};
pub use state::{Permit, Throttled};
pub use throttler::Throttle;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
