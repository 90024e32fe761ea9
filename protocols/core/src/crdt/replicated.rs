//! [`Crdt`]: the interface of a replicated data type, and the identity of its writers.

use greenroom_machine::{NodeGeneration, NodeName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::pruned::Pruned;

/// A type that can be stored in a CRDT. It is implemented for all types with these bounds.
pub trait Data: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> Data for T {}

/// A delta-state CRDT. The default value is the empty state, and merging it changes nothing.
pub trait Crdt: Data + Default {
    /// The description of an update.
    type Op: Send + 'static;

    /// Returns the name of the data type, without its element types. Nodes compare it before they
    /// exchange values.
    fn kind() -> String;

    /// Returns the delta that applies `op` to this state. Merge it before the same writer computes
    /// another one.
    ///
    /// # Errors
    ///
    /// Returns [`CounterOverflow`] if a counter would exceed `u64::MAX`.
    fn delta(&self, op: Self::Op, writer: &Writer) -> Result<Self, CounterOverflow>;

    /// Merges a state or a delta, and returns whether this state changed. It must be commutative,
    /// associative and idempotent, and should take time proportional to the size of `other`.
    fn merge(&mut self, other: &Self) -> bool;

    /// Returns the replicas that have metadata in this state, each with whether it can be pruned
    /// once it has stopped. Default: none.
    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        Vec::new()
    }

    /// Removes the metadata of the `pruned` replicas. Afterwards, this state may be merged only
    /// with states that were pruned with the same set. Default: does nothing.
    fn prune(&mut self, pruned: &Pruned) {
        let _ = pruned;
    }

    /// Applies `op` to this state, and returns the delta for the other replicas.
    ///
    /// # Errors
    ///
    /// Same as [`delta`](Self::delta). The state is unchanged.
    fn apply(&mut self, op: Self::Op, writer: &Writer) -> Result<Self, CounterOverflow> {
        let delta = self.delta(op, writer)?;
        self.merge(&delta);
        Ok(delta)
    }
}

/// The error returned when an update would take a counter past `u64::MAX`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Error)]
#[error("the update would overflow a 64-bit counter; use another key")]
#[non_exhaustive]
pub struct CounterOverflow;

impl CounterOverflow {
    /// Creates the error, for an implementation of [`Crdt`].
    #[must_use]
    pub const fn new() -> Self {
        Self
    }
}

/// The identity under which one generation of a node writes. Each generation has its own, so a node
/// that has lost its state cannot reuse a dot or a counter slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CrdtReplicaId(NodeName, u64, u64);

impl CrdtReplicaId {
    /// Creates the identity of the given `generation` of `node`.
    #[must_use]
    pub const fn new(node: NodeName, generation: NodeGeneration) -> Self {
        Self(node, generation.number(), generation.nonce())
    }

    /// Returns the name of the node.
    #[must_use]
    pub const fn node(&self) -> &NodeName {
        &self.0
    }

    /// Returns the start of the generation, in milliseconds since the Unix epoch.
    pub(super) const fn started(&self) -> u64 {
        self.1
    }

    pub(super) const fn nonce(&self) -> u64 {
        self.2
    }

    /// Returns a later identity of the same process, which starts at `earliest` or after it.
    pub(super) fn successor(&self, earliest: u64) -> Self {
        let started = earliest.max(self.1.saturating_add(1));
        Self(self.0.clone(), started, self.2)
    }
}

/// The author and the time of an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writer {
    /// The replica that makes the update.
    pub replica: CrdtReplicaId,
    /// Its wall-clock time, in milliseconds since the Unix epoch.
    pub unix_millis: u64,
}
