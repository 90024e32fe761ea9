//! [`Value`]: what a replicator needs of a CRDT.

use crate::crdt::{Crdt, Overflow, Pruned, ReplicaId, Writer};

/// A [`Crdt`] without its encoding. A host implements it for a boxed CRDT, so that the replicator
/// is not compiled again for each type.
pub trait Value: Clone + Default {
    /// See [`Crdt::Op`].
    type Op;

    /// See [`Crdt::delta`].
    ///
    /// # Errors
    ///
    /// Returns [`Overflow`] if `op` would overflow a counter.
    fn delta(&self, op: Self::Op, writer: &Writer) -> Result<Self, Overflow>;

    /// See [`Crdt::merge`].
    fn merge(&mut self, other: &Self) -> bool;

    /// See [`Crdt::replicas`].
    fn replicas(&self) -> Vec<(ReplicaId, bool)>;

    /// See [`Crdt::prune`].
    fn prune(&mut self, pruned: &Pruned);
}

impl<T: Crdt> Value for T {
    type Op = <T as Crdt>::Op;

    fn delta(&self, op: Self::Op, writer: &Writer) -> Result<Self, Overflow> {
        Crdt::delta(self, op, writer)
    }

    fn merge(&mut self, other: &Self) -> bool {
        Crdt::merge(self, other)
    }

    fn replicas(&self) -> Vec<(ReplicaId, bool)> {
        Crdt::replicas(self)
    }

    fn prune(&mut self, pruned: &Pruned) {
        Crdt::prune(self, pruned);
    }
}
