//! System-level tests: inspection, metrics, tracing, HTTP and tower integration, and shutdown.

mod inspect;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "axum")]
mod routes;
#[cfg(feature = "tower")]
mod service;
mod shutdown_hooks;
mod spans;
