//! Single flight (request coalescing): concurrent calls for the same key share one call and its
//! result.
//!
//! The first caller for a key makes its call through a [`SingleFlight`]. Callers that arrive before
//! it completes wait, and each receives a clone of its result. Results are not stored.
//! [`SingleFlightConfig`] bounds the number of keys. The name comes from Go's `singleflight`
//! package.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::coalesce::SingleFlight;
//!
//! # async fn fetch_stock(_: &str) -> u32 { 7 }
//! async fn stock(flights: &SingleFlight<String, u32>, item: &str) -> u32 {
//!     flights.call(item, || fetch_stock(item)).await
//! }
//! ```
//!
//! The guide is `docs/resilience/cache.md#single-flight` in the repository.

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
