//! Circuit breaker: rejects calls to a failing service and periodically tests it for recovery.
//!
#![doc = include_str!("../../../docs/resilience/breaker.md")]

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
