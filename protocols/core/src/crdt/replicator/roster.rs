//! [`Roster`]: the nodes that hold replicas, whether or not they are reachable.

use std::collections::BTreeMap;

use greenroom_machine::NodeName;
use serde::{Deserialize, Serialize};

/// The latest generation of each node. It is replicated like a value. Quorums and pruning cannot
/// use the membership instead, because each side of a partition drops the other side from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster(pub(super) BTreeMap<NodeName, Generation>);

/// A generation of a node, with times in milliseconds since the Unix epoch. The greater generation
/// wins a merge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Generation {
    /// The start of the generation, or 0 if the node is known only from the configuration.
    pub(super) started: u64,
    pub(super) removed_at: Option<u64>,
}

impl Generation {
    pub(super) fn is_removed_before(self, cutoff: u64) -> bool {
        self.removed_at.is_some_and(|at| at < cutoff)
    }
}

impl Roster {
    /// Returns the nodes that were not removed.
    pub(super) fn active(&self) -> impl Iterator<Item = &NodeName> {
        self.0
            .iter()
            .filter(|(_, generation)| generation.removed_at.is_none())
            .map(|(node, _)| node)
    }

    /// Merges `other` and returns whether this roster changed. Nodes that were removed before
    /// `cutoff` are not added again.
    pub(super) fn merge(&mut self, other: &Self, cutoff: u64) -> bool {
        let mut is_changed = false;
        for (node, generation) in &other.0 {
            let is_news = match self.0.get(node) {
                Some(known) => generation > known,
                None => !generation.is_removed_before(cutoff),
            };
            if is_news {
                self.0.insert(node.clone(), *generation);
                is_changed = true;
            }
        }

        is_changed
    }
}
