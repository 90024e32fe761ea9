//! Conflict-free replicated data types (CRDTs), which every node can update without coordination.
//!
//! A [`Replicator`] keeps a map from keys to CRDTs on every node, and accepts updates during a
//! network partition. Each request chooses a [`CrdtConsistency`]. The data types are [`GCounter`],
//! [`PnCounter`], [`GSet`], [`OrSet`], [`LwwRegister`], [`MvRegister`] and [`OrMap`], and you can
//! implement [`Crdt`] for your own. The algorithms are from
//! [*Delta State Replicated Data Types*](https://arxiv.org/abs/1603.01529).
//!
//! # Examples
//!
//! ```
//! use greenroom::crdt::{CrdtConsistency, MapOp, MvRegister, OrMap, ReplicatorConfig};
//! use greenroom::prelude::*;
//!
//! /// The quantity of each product.
//! type Cart = OrMap<String, MvRegister<u32>>;
//!
//! # #[cfg(feature = "cluster")]
//! async fn add_milk(cluster: &Cluster, customer: u64) -> ActorResult {
//!     let carts = cluster.replicator::<u64, Cart>("carts", ReplicatorConfig::default()).await?;
//!
//!     let two_bottles = MapOp::Update("milk".into(), 2);
//!     carts.update(customer, two_bottles, CrdtConsistency::Local).await?;
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/cluster/crdt.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::crdt::{
    Causal, CounterOverflow, Crdt, CrdtConsistency, CrdtReplicaId, CrdtSubscription, Data,
    DotStore, GCounter, GSet, LwwRegister, MapOp, MapStore, MapValue, MvRegister, OrMap, OrSet,
    PnCounter, Pruned, RegisterStore, Replicator, ReplicatorConfig, ReplicatorError, SetOp,
    SetStore, Writer,
};
