//! The crates whose types appear in this API, in the versions that it uses.

pub use ::anyhow;
#[cfg(feature = "axum")]
pub use ::axum;
pub use ::futures;
#[cfg(any(feature = "axum", feature = "remote"))]
pub use ::serde;
pub use ::tokio;
#[cfg(feature = "tonic")]
pub use ::tonic;
#[cfg(feature = "tower")]
pub use ::tower_service;
pub use ::tracing;
