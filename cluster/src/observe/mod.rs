//! What a node reports about itself: its health, its metrics and the dashboard.

#[cfg(feature = "axum")]
mod dashboard;
mod health;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(any(feature = "axum", feature = "metrics"))]
mod timer_totals;

pub use health::NotReady;
