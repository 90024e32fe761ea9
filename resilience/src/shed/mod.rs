//! Load shedding: rejecting the least critical calls early when demand exceeds capacity.
//!
//! A [`LoadShedder`] starts with the calls of the lowest [`Criticality`]. [`LoadShedderConfig`]
//! selects how it detects overload: by utilization, or by queue delay with the CoDel algorithm of
//! Nichols and Jacobson, "Controlling Queue Delay" (2012).
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::{LoadShedderConfig, Pipeline};
//!
//! // Allow 200 calls in flight, and reserve the last permits for the most critical calls.
//! let shedder = LoadShedderConfig::in_flight(200);
//! let search = Pipeline::builder("search").load_shed(shedder).build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/limits.md#load-shedding` in the repository.

pub(crate) mod codel;
mod config;
mod criticality;
mod shed_probability;
mod shedder;

pub use codel::CodelConfig;
pub use config::LoadShedderConfig;
pub use criticality::Criticality;
pub use shedder::{LoadShedder, ShedReason};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
