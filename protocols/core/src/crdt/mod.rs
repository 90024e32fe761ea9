//! Conflict-free replicated data types (CRDTs), and the state machine that replicates them.
//!
//! | Type | Operation | Result of concurrent updates |
//! | --- | --- | --- |
//! | [`GCounter`] | `u64` to add | All count. |
//! | [`PnCounter`] | `i64` to add | All count. |
//! | [`GSet`] | The element to add | The union. |
//! | [`OrSet`] | [`SetOp`] | An add wins over a remove. |
//! | [`LwwRegister`] | The new value | The later hybrid timestamp wins. |
//! | [`MvRegister`] | The new value | All values are kept until the next write. |
//! | [`OrMap`] | [`MapOp`] | A remove cancels only the updates that it has observed. |
//!
//! All are delta-state CRDTs: an update yields a small value of the same type, which can be merged
//! in any order and any number of times. See Almeida, Shoker and Baquero, *Delta State Replicated
//! Data Types* (2018).

mod causal;
mod counter;
mod dot_ranges;
mod dot_stores;
mod grow_only_set;
mod lww_register;
mod pruned;
mod replicated;
pub mod replicator;
#[cfg(test)]
mod tests;

pub use causal::{Causal, Dot, DotStore, MapValue};
pub use counter::{GCounter, PnCounter};
pub use dot_stores::{MapOp, MapStore, MvRegister, OrMap, OrSet, RegisterStore, SetOp, SetStore};
pub use grow_only_set::GSet;
pub use lww_register::LwwRegister;
pub use pruned::Pruned;
pub use replicated::{CounterOverflow, Crdt, CrdtReplicaId, Data, Writer};
