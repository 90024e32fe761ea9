//! What a node reports about itself: its health and its metrics.

mod health;
mod links;
#[cfg(feature = "metrics")]
mod metrics;
mod probation;
mod readiness;
#[cfg(feature = "axum")]
mod routes;

pub(crate) use health::start_health_checks;
pub use readiness::NotReady;
