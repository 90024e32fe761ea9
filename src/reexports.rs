//! The crates whose types appear in this API, in the versions that it uses.
//!
//! Those of the policies and their integrations are in
//! [`resilience::reexports`](crate::resilience::reexports).

#[cfg(feature = "axum")]
#[doc(no_inline)]
pub use greenroom_actor::reexports::axum;
#[cfg(feature = "remote")]
#[doc(no_inline)]
pub use greenroom_actor::reexports::serde;
#[cfg(feature = "tonic")]
#[doc(no_inline)]
pub use greenroom_actor::reexports::tonic;
#[cfg(feature = "tower")]
#[doc(no_inline)]
pub use greenroom_actor::reexports::tower_service;
#[doc(no_inline)]
pub use greenroom_actor::reexports::{anyhow, futures, tokio, tracing};
#[cfg(feature = "postgres")]
#[doc(no_inline)]
pub use greenroom_protocols::reexports::tokio_postgres;
