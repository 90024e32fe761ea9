//! What a node reports about itself: its health and its metrics.

mod health;
#[cfg(feature = "metrics")]
mod metrics;

pub use health::NotReady;
