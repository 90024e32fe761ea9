//! Single flight (request coalescing): concurrent calls for the same key share one call and its
//! result.
//!
#![doc = include_str!("../../docs/coalesce.md")]

mod config;
mod flight_table;
mod single_flight;

pub use config::{SingleFlightConfig, SingleFlightConfigError};
#[cfg(feature = "cache")]
pub(crate) use flight_table::ValidityToken;
pub use single_flight::{SingleFlight, Stats};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
