//! Introspection of a running system: snapshots of the supervision tree, and metrics.

#[cfg(feature = "axum")]
mod http;
#[cfg(feature = "metrics")]
mod metrics;
mod snapshot;

pub use snapshot::{ActorInfo, Snapshot};
