//! Load shedding: rejecting the least critical calls early when demand exceeds capacity.
//!
#![doc = include_str!("../../../docs/resilience/shed.md")]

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
