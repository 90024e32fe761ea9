//! Distributed protocols as sans-I/O state machines, and their building blocks.
//!
//! Protocols:
//!
//! - [`raft`]: leader election and log replication.
//! - [`paxos`]: consensus on a single value.
//! - [`pbft`]: state machine replication that tolerates Byzantine faults.
//! - [`gossip`]: cluster membership and failure detection.
//! - [`split_brain`]: strategies that decide which side of a network partition survives.
//! - [`sharding`]: assignment of shards to nodes.
//! - [`crdt`]: conflict-free replicated data types, and their replication.
//! - [`rate_limit`]: a rate limit that all nodes share.
//! - [`cache`]: a distributed cache with leases and invalidation.
//! - [`saga`]: multi-step transactions with compensation.
//! - [`two_phase`]: atomic commit of a transaction across nodes (two-phase commit).
//!
//! Building blocks:
//!
//! - Logical clocks order events across nodes. [`LamportClock`] uses a single counter,
//!   [`VectorClock`] captures causality exactly, and [`HybridClock`] stays close to wall-clock
//!   time.
//! - A [`Quorum`] determines whether enough members have agreed to rule out a conflicting decision.
//! - An [`Epoch`] is a fencing token, and a [`FenceGuard`] rejects requests with a stale one.
//! - A node's [`Health`] decides whether it leads and owns shards.
//!
//! Everything in this crate is deterministic. It performs no I/O, and the caller supplies the time
//! and the random number generator.

#![forbid(unsafe_code)]

#[cfg(feature = "consensus")]
mod backoff;
#[cfg(feature = "consensus")]
pub mod cache;
mod clocks;
mod config_error;
mod config_values;
#[cfg(feature = "consensus")]
pub mod crdt;
mod epoch;
mod fence;
pub mod gossip;
mod health;
#[cfg(feature = "consensus")]
pub mod paxos;
#[cfg(feature = "consensus")]
pub mod pbft;
mod quorum;
#[cfg(feature = "consensus")]
pub mod raft;
#[cfg(feature = "consensus")]
pub mod rate_limit;
#[cfg(feature = "consensus")]
pub mod saga;
#[cfg(feature = "consensus")]
pub mod sharding;
pub mod split_brain;
#[cfg(test)]
mod test_support;
#[cfg(feature = "consensus")]
pub mod two_phase;

pub use clocks::{Causality, ClockSkewError, HybridClock, HybridTime, LamportClock, VectorClock};
pub use config_error::ConfigError;
pub use epoch::Epoch;
pub use fence::{FenceError, FenceGuard, Fenced};
pub use health::{Health, HealthTracker};
pub use quorum::Quorum;
