//! Client-side throttling: calls that the service would refuse anyhow are not sent to it.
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
