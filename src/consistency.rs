//! Reads of replicated logs at four consistency levels, with session tokens.
//!
//! A [`ConsistentLog`] is a replicated log whose reads each choose a [`Consistency`]. The weaker
//! levels can be served by the local replica. A client sends its [`SessionToken`] with each
//! request, so that it reads its own writes on any node. The session guarantees are those of Terry
//! et al. (PDIS 1994). `Cluster::consistent_log` starts such a log.
//!
//! # Examples
//!
//! ```
//! use greenroom::consistency::{Consistency, ConsistencyError, ConsistentLog, SessionToken};
//! use greenroom::replicated_log::KeyValue;
//!
//! /// Sees every write that the session has made or seen.
//! async fn has_name(
//!     profiles: &ConsistentLog<KeyValue>,
//!     token: &mut SessionToken,
//! ) -> Result<bool, ConsistencyError> {
//!     let query = |profiles: &KeyValue| profiles.get("name").is_some();
//!     profiles.read(Consistency::Causal, token, query).await
//! }
//! ```
//!
//! The guide is `docs/cluster/logs.md#consistency-levels` in the repository.

#[doc(inline)]
pub use greenroom_protocols::consistency::{
    Consistency, ConsistencyError, ConsistentLog, LogSet, SessionToken, Tracked, TrackedCommand,
    TrackedResponse,
};
