//! The crates whose types appear in this API, in the versions that it uses.
//!
//! Those of the policies and their integrations are in
//! [`resilience::reexports`](crate::resilience::reexports).
//!
//! # Examples
//!
//! Forward a stream to an actor without adding `futures` to your own dependencies:
//!
//! ```
//! use greenroom::reexports::futures::{StreamExt, stream};
//! use greenroom::{ActorRef, SendError};
//!
//! async fn send_readings(log: ActorRef<u64>) -> Result<(), SendError<u64>> {
//!     stream::iter(0..100_u64).map(Ok).forward(log.sink()).await
//! }
//! ```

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
