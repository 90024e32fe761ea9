//! The system as a whole: looking at it, and the phases of its shutdown.

mod inspect;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "axum")]
mod routes;
#[cfg(feature = "tower")]
mod service;
mod shutdown_hooks;
mod spans;
