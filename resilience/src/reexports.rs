//! The crates whose types appear in this API, in the versions that it uses.

#[cfg(feature = "tonic")]
pub use ::bytes;
#[cfg(feature = "deadpool-postgres")]
pub use ::deadpool_postgres;
#[cfg(feature = "http")]
pub use ::http;
#[cfg(feature = "tonic")]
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
