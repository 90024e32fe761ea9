//! [`Replicator`]: replicates a map from keys to CRDTs to all nodes.
//!
//! # Design
//!
//! This is the anti-entropy algorithm of Almeida, Shoker and Baquero. Each node appends every delta
//! that changed its state to a bounded log, and sends each peer the part of the log that the peer
//! has not acknowledged. A peer that has restarted, or that is behind the start of the log,
//! receives whole values instead. There are no digests, because computing one reads a whole value,
//! and because digests differ whenever a delta is in flight.
//!
//! Quorums use the same streams. A write waits for acknowledgments up to its log position. A read
//! asks the peers to mark the current end of their streams, and waits for the marks. Pruning starts
//! with such a read from all nodes.

mod config;
mod delta_log;
mod machine;
mod message;
mod persistence;
mod pruning;
mod requests;
mod roster;
mod streams;
mod value;

#[cfg(test)]
mod golden_tests;

pub use config::{ReplicatorConfig, ValueStorage};
pub use machine::{Input, Output, Replicator, Stats};
pub use message::{Codec, Message, Record};
pub use requests::{CrdtConsistency, ReplicatorError};
pub use value::Value;
