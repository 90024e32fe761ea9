//! Circuit breaker: rejects calls to a failing service and periodically tests it for recovery.
//!
//! A breaker starts *closed*, and records the result of each call. When too many calls fail, it
//! *opens* and rejects all calls. Later it becomes *half-open*, and a few trial calls decide
//! whether it closes. [`CircuitBreakerConfig`] sets the thresholds, and [`CircuitBreaker`] applies
//! them, in a pipeline or on its own. The pattern comes from Nygard, *Release It!* (2007).
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
//!
//! // Open for 5 s when half of the recent calls have failed.
//! let breaker = CircuitBreakerConfig::failure_rate(0.5).open_duration(Duration::from_secs(5));
//! let payments = Pipeline::builder("payments").circuit_breaker(breaker).build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/breaker.md` in the repository.

mod circuit_breaker;
mod config;
mod fast_path;
mod half_open;
mod observable_state;
mod permit;
mod state_machine;
mod window;

pub use circuit_breaker::{CallPermit, CircuitBreaker};
pub use config::{CircuitBreakerConfig, HalfOpen, OnCancel};
pub use observable_state::{BreakerState, BreakerStatus, ManualControl, StateTransition};
pub use permit::CallNotPermitted;
pub use window::{Counts, Window};

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
