//! Distributed locks with leases and fencing tokens.
//!
//! [`with_lock`] acquires a lock, runs a closure and releases the lock. The lock table, [`Locks`],
//! is the state of a replicated log. In a cluster, `Cluster::lock` does the same with the cluster's
//! own table.
//!
//! A holder can be paused and lose its lock without noticing. It should therefore attach the
//! fencing token of its [`LockLease`] to each request, so that a [`FenceGuard`](crate::FenceGuard)
//! at the receiver can reject a stale one.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom::lock::{self, LockError, Locks};
//! use greenroom::replicated_log::ReplicatedLog;
//!
//! # async fn store(_: greenroom::Fenced<&str, String>) {}
//! async fn report(locks: &ReplicatedLog<Locks>) -> Result<(), LockError> {
//!     let ttl = Duration::from_secs(10);
//!     lock::with_lock(locks, "report", ttl, async |lease| {
//!         if let Some(report) = lease.fence("the monthly report") {
//!             store(report).await;
//!         }
//!     })
//!     .await
//! }
//! ```
//!
//! The guide is `docs/cluster/election.md#distributed-locks` in the repository.

#[doc(inline)]
pub use greenroom_protocols::lock::{
    Holder, LockCommand, LockError, LockLease, Locks, Waiter, try_with_lock, with_lock,
};
