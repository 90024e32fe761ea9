//! [`Value`]: what a replicator needs of a CRDT.

use crate::crdt::{CounterOverflow, Crdt, CrdtReplicaId, Pruned, Writer};

/// A [`Crdt`] without its encoding. A host implements it for a boxed CRDT, so that the replicator
/// is not compiled again for each type.
pub trait Value: Clone + Default {
    /// See [`Crdt::Op`].
    type Op;

    /// See [`Crdt::delta`].
    ///
    /// # Errors
    ///
    /// Returns [`CounterOverflow`] if `op` would overflow a counter.
    fn delta(&self, op: Self::Op, writer: &Writer) -> Result<Self, CounterOverflow>;

    /// See [`Crdt::merge`].
    fn merge(&mut self, other: &Self) -> bool;

    /// See [`Crdt::replicas`].
    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)>;

    /// See [`Crdt::prune`].
    fn prune(&mut self, pruned: &Pruned);
}

impl<T: Crdt> Value for T {
    type Op = <T as Crdt>::Op;

    fn delta(&self, op: Self::Op, writer: &Writer) -> Result<Self, CounterOverflow> {
        Crdt::delta(self, op, writer)
    }

    fn merge(&mut self, other: &Self) -> bool {
        Crdt::merge(self, other)
    }

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        Crdt::replicas(self)
    }

    fn prune(&mut self, pruned: &Pruned) {
        Crdt::prune(self, pruned);
    }
}
