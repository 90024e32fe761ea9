//! Identifiers of Raft groups and replicas.

use std::fmt;

use greenroom_machine::NodeName;
use serde::{Deserialize, Serialize};

/// The unique ID of a Raft group (one replicated log), chosen at random when it is bootstrapped.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct GroupId(pub u64);

/// The identity of a replica: a node and the journal that holds its copy of the log.
///
/// A node that loses its journal forgets its votes and the entries that it has acknowledged. It
/// therefore rejoins as a new replica, with the same node name and a different `journal_id`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId {
    /// The node that hosts the replica.
    pub node: NodeName,
    /// The ID of the journal, chosen at random when the journal is created.
    pub journal_id: u64,
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {:x}", self.0)
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:x}", self.node, self.journal_id)
    }
}
