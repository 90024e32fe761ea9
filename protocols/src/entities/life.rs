//! [`Life`]: which node is meant.

use std::fmt;

use greenroom::remote::Node;
use greenroom_protocols_core::gossip;
use serde::{Deserialize, Serialize};

use crate::membership::Member;

/// A node from its start to its end: one that has been started again is another one, and has
/// nothing of what the one before had.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Life {
    name: String,
    number: u64,
    nonce: u64,
}

impl Life {
    pub(super) fn of(node: &Node) -> Self {
        Self {
            name: node.name().to_owned(),
            number: node.epoch().life(),
            nonce: node.epoch().nonce(),
        }
    }

    pub(super) fn of_member(member: &Member) -> Self {
        let gossip::Life { name, epoch } = &member.life;
        Self {
            name: name.as_str().to_owned(),
            number: epoch.life(),
            nonce: epoch.nonce(),
        }
    }

    /// The name of the node.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
