//! Load shedding: rejecting the least critical calls early when demand exceeds capacity.
//!
#![doc = include_str!("../../docs/shed.md")]

mod codel;
mod config;
mod config_error;
mod criticality;
mod shed_probability;
mod shedder;

pub use codel::{Codel, CodelConfig};
pub use config::{LoadShedderConfig, UtilizationSignal};
pub use config_error::LoadShedderConfigError;
pub use criticality::Criticality;
pub use shed_probability::Watermarks;
pub use shedder::{LoadShedder, ShedReason};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
