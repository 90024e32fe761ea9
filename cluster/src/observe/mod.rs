//! What a node reports about itself: its health, its metrics and the dashboard.

#[cfg(feature = "axum")]
mod dashboard;
mod health;
#[cfg(feature = "metrics")]
mod metrics;

pub use health::NotReady;
