//! System-level tests: inspection, metrics, tracing, HTTP and tower integration, and shutdown.

mod inspect;
mod metrics;
mod routes;
mod service;
mod shutdown_hooks;
mod spans;
mod watchdog;
