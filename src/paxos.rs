//! A write-once register: consensus on one value by single-decree Paxos.
//!
//! Any node can propose a value to a [`PaxosRegister`], and all nodes get the same one. There is no
//! leader. Use it for a one-time decision, and a [replicated log](crate::replicated_log) for a
//! value that changes. The protocol follows Lamport's "Paxos Made Simple" (2001).
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom::prelude::*;
//!
//! /// Runs on every voter. All of them return the same number.
//! # #[cfg(feature = "cluster")]
//! async fn agree_on_shard_count(cluster: &Cluster, preferred: u32) -> Result<u32, Failure> {
//!     let shards = cluster.paxos::<u32>("shards").await?;
//!     Ok(shards.propose(&preferred, Duration::from_secs(10)).await?)
//! }
//! ```
//!
//! The guide is `docs/cluster/paxos.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::paxos::{MAX_VALUE_SIZE, PaxosError, PaxosRegister};
