//! [`Life`]: which node is meant.

use std::fmt;

use greenroom::remote::Node;
use greenroom_protocols_core::gossip;
use serde::{Deserialize, Serialize};

use crate::membership::Member;

/// A node from its start to its end: one that has been started again is another one, and has
/// nothing of what the one before had.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    name: String,
    generation: u64,
    nonce: u64,
}

impl MemberId {
    pub(super) fn from_node(node: &Node) -> Self {
        Self {
            name: node.name().to_owned(),
            generation: node.generation().number(),
            nonce: node.generation().nonce(),
        }
    }

    pub(super) fn from_member(member: &Member) -> Self {
        let gossip::MemberId {
            name,
            generation: epoch,
        } = &member.id;
        Self {
            name: name.as_str().to_owned(),
            generation: epoch.number(),
            nonce: epoch.nonce(),
        }
    }

    /// The name of the node.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
