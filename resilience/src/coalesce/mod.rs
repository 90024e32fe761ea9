//! Single flight: calls for the same thing at the same time share one call and its answer.
//!
#![doc = include_str!("../../docs/coalesce.md")]

mod config;
mod single_flight;
mod state;

pub use config::{SingleFlightConfig, SingleFlightConfigError};
pub use single_flight::{SingleFlight, Stats};
#[cfg(feature = "cache")]
pub(crate) use state::ValidityToken;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
