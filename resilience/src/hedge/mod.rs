//! Hedged requests: starting another attempt when the first is slow or fails. See [`HedgeConfig`].
//!
//! The pipeline returns whichever attempt responds first, and cancels the others. Only idempotent
//! calls are hedged, and a budget limits the extra load. The technique comes from Dean and Barroso,
//! "The Tail at Scale" (2013).
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::{HedgeConfig, Pipeline};
//!
//! // Start a second attempt if the first has not responded after 50 ms.
//! let hedge = HedgeConfig::delay(Duration::from_millis(50));
//! let search = Pipeline::builder("search").hedge(hedge).idempotent().build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/retry.md#hedged-requests` in the repository.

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
