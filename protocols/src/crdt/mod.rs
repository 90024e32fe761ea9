//! Conflict-free replicated data types (CRDTs), which every node can update without coordination.

mod any_replicator;
mod any_value;
mod error;
mod handle;
mod host;
mod voter_source;

#[cfg(test)]
mod golden_tests;

pub use error::StartError;
#[doc(inline)]
pub use greenroom_protocols_core::crdt::replicator::{
    CrdtConsistency, ReplicatorConfig, ReplicatorError,
};
#[doc(inline)]
pub use greenroom_protocols_core::crdt::{
    Causal, CounterOverflow, Crdt, CrdtReplicaId, Data, DotStore, GCounter, GSet, LwwRegister,
    MapOp, MapStore, MapValue, MvRegister, OrMap, OrSet, PnCounter, Pruned, RegisterStore, SetOp,
    SetStore, Writer,
};
pub use handle::{CrdtSubscription, Replicator, ReplicatorExt};
pub use voter_source::VoterSource;

/// The guide to this module.
///
#[doc = include_str!("../../../docs/protocols/crdt.md")]
pub mod guide {}
