//! Conflict-free replicated data types (CRDTs), which every node can update without coordination.
//!
//! `greenroom::crdt` re-exports the stable items, and has an overview and an example. The guide is
//! `docs/cluster/crdt.md` in the repository.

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
    CrdtConsistency, ReplicatorConfig, ReplicatorError, ValueStorage,
};
#[doc(inline)]
pub use greenroom_protocols_core::crdt::{
    Causal, CounterOverflow, Crdt, CrdtReplicaId, Data, DotStore, GCounter, GSet, LwwRegister,
    MapOp, MapStore, MapValue, MvRegister, OrMap, OrSet, PnCounter, Pruned, RegisterStore, SetOp,
    SetStore, Writer,
};
pub use handle::{CrdtSubscription, Replicator, ReplicatorExt};
pub use voter_source::VoterSource;
