//! [`Member`]: a node, as the others know it.

use std::cmp::Ordering;
use std::fmt;

use greenroom_machine::{NodeGeneration, NodeName};
use serde::{Deserialize, Serialize};

use super::metadata::Metadata;

/// A node in one of its lives, as it describes itself.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member<A> {
    /// Which node it is.
    pub id: MemberId,
    /// Where it can be reached.
    pub address: A,
    /// What it tells of itself.
    pub metadata: Metadata,
}

/// One life of a node.
#[doc(alias = "UniqueAddress", alias = "SiloAddress")]
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The name of the node.
    pub name: NodeName,
    /// Which of its lives.
    pub generation: NodeGeneration,
}

impl MemberId {
    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Which of two lives of one node is the later one. Two that claim the same beginning are put
    /// in some order, which is the same for everybody.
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

/// What is thought of a member.
#[doc(alias = "MemberStatus", alias = "SiloStatus")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberState {
    /// It is there.
    Alive,
    /// It did not answer, and has some time to say that it is there.
    Suspect,
    /// It did not say so. That is final for this life.
    Down,
    /// It has taken its leave.
    Left,
}

impl MemberState {
    /// Whether it may still answer.
    #[must_use]
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}
