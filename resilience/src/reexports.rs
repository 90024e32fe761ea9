//! The crates whose types appear in this API, in the versions that it uses.
//!
//! # Examples
//!
//! A [`Deadline`](crate::Deadline) takes the `Instant` of tokio:
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::Deadline;
//! use greenroom_resilience::reexports::tokio::time::Instant;
//!
//! let received_at = Instant::now();
//! let deadline = Deadline::at(received_at + Duration::from_secs(2));
//! ```

#[cfg(feature = "tonic")]
pub use ::bytes;
#[cfg(feature = "deadpool-postgres")]
pub use ::deadpool_postgres;
#[cfg(feature = "stream")]
pub use ::futures_core;
#[cfg(feature = "http")]
pub use ::http;
#[cfg(feature = "http")]
pub use ::http_body;
#[cfg(feature = "reqwest")]
pub use ::reqwest;
#[cfg(feature = "reqwest")]
pub use ::reqwest_middleware;
#[cfg(feature = "config")]
pub use ::serde;
#[cfg(feature = "sqlx")]
pub use ::sqlx;
pub use ::tokio;
#[cfg(feature = "tokio-postgres")]
pub use ::tokio_postgres;
#[cfg(feature = "tonic")]
pub use ::tonic;
#[cfg(feature = "tower")]
pub use ::tower_layer;
#[cfg(feature = "tower")]
pub use ::tower_service;
