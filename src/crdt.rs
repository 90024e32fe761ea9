//! Conflict-free replicated data types (CRDTs), which every node can update without coordination.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::crdt::{
    Causal, CounterOverflow, Crdt, CrdtConsistency, CrdtReplicaId, CrdtSubscription, Data,
    DotStore, GCounter, GSet, LwwRegister, MapOp, MapStore, MapValue, MvRegister, OrMap, OrSet,
    PnCounter, Pruned, RegisterStore, Replicator, ReplicatorConfig, ReplicatorError, SetOp,
    SetStore, Writer, guide,
};
