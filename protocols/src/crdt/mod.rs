//! Conflict-free replicated data types (CRDTs), which every node can update without coordination.
//!
#![doc = include_str!("../../docs/crdt.md")]

mod any_replicator;
mod any_value;
mod error;
mod handle;
mod host;
mod voter_source;

pub use error::StartError;
#[doc(inline)]
pub use greenroom_protocols_core::crdt::replicator::{
    Consistency, InvalidConfig, ReplicatorConfig, RequestError,
};
#[doc(inline)]
pub use greenroom_protocols_core::crdt::{
    Causal, Crdt, Data, GCounter, GSet, LwwRegister, MapOp, MapStore, MapValue, MvRegister, OrMap,
    OrSet, Overflow, PnCounter, Pruned, RegisterStore, ReplicaId, SetOp, SetStore, Writer,
};
pub use handle::{Replicator, Subscription};
pub use voter_source::VoterSource;
