//! Single flight (request coalescing): concurrent calls for the same key share one call and its
//! result.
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
