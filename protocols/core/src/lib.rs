//! What distributed protocols are made of, and each of them needs.
//!
//! - Logical clocks say what came before what on several nodes: [`LamportClock`] by one number,
//!   [`VectorClock`] exactly, [`HybridClock`] by a number that is also a time of day.
//! - A [`Quorum`] says when enough of the members have agreed that no other group can.
//! - [`gossip`] tells who is there: a protocol as a machine.
//! - [`split_brain`] decides which part of a cluster goes on when it falls apart.
//! - [`paxos`] lets several nodes agree on one value, once.
//! - [`sharding`] gives each part of what is spread over a cluster a node.
//! - [`raft`] keeps a log alike at several nodes, with a leader.
//! - [`saga`] does several steps, or undoes them.
//! - [`two_phase`] has several nodes commit a transaction, or none.
//! - An [`Epoch`] tells one holder of something from the next, within its scope, and a
//!   [`FenceGuard`] lets in nothing of those before.
//!
//! All of it is values: nothing here reads a clock, draws a number or talks to anybody.

#![forbid(unsafe_code)]

mod backoff;
mod clocks;
mod epoch;
mod fence;
pub mod gossip;
pub mod paxos;
mod quorum;
pub mod raft;
pub mod saga;
pub mod sharding;
pub mod split_brain;
pub mod two_phase;

pub use backoff::exponential_backoff;
pub use clocks::{Causality, ClockSkewError, HybridClock, HybridTime, LamportClock, VectorClock};
pub use epoch::Epoch;
pub use fence::{FenceError, FenceGuard, Fenced};
pub use quorum::{InvalidQuorum, Quorum};
