//! Distributed protocols that run as actors. Each can be used on its own, and a `Cluster` starts
//! them together from one configuration. Depend on the `greenroom` crate instead of this one: it
//! re-exports these modules at its root.
//!
//! - [`membership`]: node discovery and failure detection by SWIM gossip, with split-brain
//!   resolution.
//! - [`replicated_log`]: linearizable state machine replication and leader election by Raft, with
//!   cluster singletons and a [key-value store](replicated_log::KvActor) for clients on any node.
//! - [`sharding`]: virtual actors that are addressed by key, each active on one node at a time.
//! - [`two_phase`]: atomic transactions across several participants by two-phase commit (2PC).
//! - [`lock`]: distributed locks with leases and fencing tokens.
//! - [`journal`]: durable record storage with group commit and checksums.
//!
//! These modules each need the feature of the same name:
//!
//! - `cache`: a replicated read-through cache with bounded staleness.
//! - `consistency`: sequential, causal and eventual reads of logs, with session tokens.
//! - `crdt`: conflict-free replicated data types, which accept writes during a partition.
//! - `paxos`: consensus on a single value, without a leader.
//! - `pbft`: state machine replication that tolerates Byzantine faults.
//! - `rate_limit` (feature `rate-limit`): one rate limit for all nodes, as a policy of a resilience
//!   pipeline.
//!
//! The algorithms, such as gossip, Raft and two-phase commit, are sans-I/O state machines in
//! `greenroom-protocols-core`, with no access to the clock or the network. A [`Driver`] runs a
//! [`Machine`](greenroom_machine::Machine) as an actor. The code around them, such as lock clients
//! and the bootstrap of a log, is ordinary async code.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

#[cfg(feature = "consensus")]
mod actor_factory;
#[cfg(feature = "cache")]
pub mod cache;
#[cfg(feature = "consensus")]
mod compact_encoding;
#[cfg(feature = "consistency")]
pub mod consistency;
#[cfg(feature = "crdt")]
pub mod crdt;
#[cfg(feature = "consensus")]
mod descriptors;
#[cfg(feature = "consensus")]
mod error_chain;
#[cfg(feature = "consensus")]
mod event_publisher;
#[doc(hidden)]
pub mod host;
#[cfg(feature = "consensus")]
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "consensus")]
pub mod journal;
#[cfg(feature = "consensus")]
pub mod lock;
pub mod membership;
#[cfg(feature = "paxos")]
pub mod paxos;
#[cfg(feature = "pbft")]
pub mod pbft;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "postgres")]
mod postgres_client;
#[cfg(feature = "rate-limit")]
pub mod rate_limit;
#[cfg(feature = "consensus")]
pub mod replicated_log;
#[cfg(feature = "consensus")]
pub mod sharding;
#[cfg(feature = "consensus")]
mod statistics;
#[cfg(feature = "consensus")]
pub mod two_phase;

pub use greenroom_protocols_core::{ConfigError, Epoch, FenceError, FenceGuard, Fenced, Health};
#[doc(inline)]
pub use host::{Driver, DriverMsg, Host, QueryFn};
#[doc(inline)]
pub use membership::Membership;

/// The crates whose types appear in this crate's API.
pub mod reexports {
    #[cfg(feature = "postgres")]
    pub use ::tokio_postgres;
}
