//! Member identity and state.

use std::cmp::Ordering;
use std::fmt;

use greenroom_machine::{NodeGeneration, NodeName};
use serde::{Deserialize, Serialize};

use super::metadata::Metadata;

/// One generation of a node, as it is advertised to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member<A = String> {
    /// The node's name and generation.
    pub id: MemberId,
    /// The address at which peers reach the node.
    pub address: A,
    /// The node's tags and key/value pairs.
    pub metadata: Metadata,
}

/// The identity of a member: a node name and a generation.
#[doc(alias = "UniqueAddress", alias = "SiloAddress")]
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The name of the node.
    pub name: NodeName,
    /// Distinguishes runs of the same node: it changes when the node restarts or rejoins.
    pub generation: NodeGeneration,
}

impl MemberId {
    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Returns whether both are generations of one process, which keeps its nonce when it rejoins.
    pub(super) fn is_same_process(&self, other: &Self) -> bool {
        self.name == other.name && self.generation.nonce() == other.generation.nonce()
    }

    /// Orders two generations of the same node. Ties are broken by nonce, so that all nodes agree
    /// on the order.
    pub(super) fn cmp_generation(&self, other: &Self) -> Ordering {
        let key = |id: &Self| (id.generation.number(), id.generation.nonce());
        key(self).cmp(&key(other))
    }
}

/// Orders by name, then by generation number, then by nonce.
impl Ord for MemberId {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_name = self.name.cmp(&other.name);
        by_name.then_with(|| self.cmp_generation(other))
    }
}

impl PartialOrd for MemberId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Displays the node's name.
impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The liveness of a cluster member, as seen by the local node.
#[doc(alias = "MemberStatus", alias = "SiloStatus")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberState {
    /// The member is considered healthy.
    Alive,
    /// The member failed a probe, and can refute the suspicion until it times out.
    Suspect,
    /// The member did not refute a suspicion in time. This is final for its generation.
    Down,
    /// The member left gracefully.
    Left,
}

impl MemberState {
    /// Returns `true` if the member is alive or suspected.
    #[must_use]
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}
