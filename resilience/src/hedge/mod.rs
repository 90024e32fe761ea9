//! Hedged requests: starting another attempt when the first is slow or fails. See [`HedgeConfig`].
//!
#![doc = include_str!("../../../docs/resilience/hedge.md")]

mod config;
mod latency_window;
mod state;

pub use config::HedgeConfig;
pub(crate) use state::{HedgeSchedule, Hedger};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
