//! Introspection of a running system: snapshots of the supervision tree, and metrics.

#[cfg(feature = "axum")]
mod dashboard;
#[cfg(feature = "axum")]
mod http;
#[cfg(feature = "metrics")]
mod metrics;
mod snapshot;
#[cfg(feature = "axum")]
mod token;

pub use snapshot::{ActorInfo, Snapshot};
#[cfg(feature = "axum")]
pub use token::AdminToken;
