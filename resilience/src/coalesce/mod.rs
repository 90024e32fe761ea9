//! Single flight (request coalescing): concurrent calls for the same key share one call and its
//! result.
//!
#![doc = include_str!("../../../docs/resilience/coalesce.md")]

mod config;
mod flight_table;
mod single_flight;

pub use config::SingleFlightConfig;
#[cfg(feature = "local-cache")]
pub(crate) use flight_table::ValidityToken;
pub use single_flight::{SingleFlight, SingleFlightStats};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
