//! How everything above reaches the [engine](crate::engine) of a type.
//!
//! [`SharedEngine`] owns the only lock, and performs the effects. [`OwnedShard`] is the view of one
//! shard, through which entities, sagas and workers read, commit and check their lease.

mod direct_reads;
mod invariant_checks;
mod leases;
mod node;
mod owned_shard;
mod probes;
mod shared_engine;
mod writer_queue;

pub(crate) use direct_reads::MAX_SCANS;
pub(crate) use invariant_checks::InvariantChecks;
pub(crate) use node::NodeContext;
pub(crate) use owned_shard::OwnedShard;
pub(crate) use shared_engine::SharedEngine;
pub(crate) use writer_queue::WriterQueue;
