//! System-level tests: inspection, metrics, tracing, HTTP and tower integration, and shutdown.

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

mod inspect;
mod metrics;
mod routes;
mod service;
mod shutdown_hooks;
mod spans;
mod watchdog;
