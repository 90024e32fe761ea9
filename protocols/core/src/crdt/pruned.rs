//! [`Pruned`]: the replicas whose metadata was removed from a value.

use std::collections::{BTreeMap, BTreeSet};

use greenroom_machine::NodeName;
use serde::{Deserialize, Serialize};

use super::replicated::CrdtReplicaId;

/// A grow-only set of replicas whose metadata was removed from a value.
///
/// It is kept forever, so that stale state can be merged after any delay. It is stored as bounds on
/// the start times of the replicas, so its size does not depend on how many it contains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pruned {
    /// The replicas of a node that started before its floor are pruned.
    floors: BTreeMap<NodeName, u64>,
    /// The floor of all other nodes.
    default_floor: u64,
    /// The replicas below their floor that are not pruned.
    except: BTreeSet<CrdtReplicaId>,
}

impl Pruned {
    /// Returns whether `replica` was pruned.
    #[must_use]
    pub fn contains(&self, replica: &CrdtReplicaId) -> bool {
        replica.started() < self.floor(replica.node()) && !self.except.contains(replica)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.default_floor == 0 && self.floors.is_empty()
    }

    pub(super) fn floor(&self, node: &NodeName) -> u64 {
        self.floors.get(node).copied().unwrap_or(self.default_floor)
    }

    pub(super) fn union(&self, other: &Self) -> Self {
        let default_floor = self.default_floor.max(other.default_floor);
        let nodes = self.floors.keys().chain(other.floors.keys());
        let floors = nodes.map(|node| (node.clone(), self.floor(node).max(other.floor(node))));
        let except = self
            .except
            .union(&other.except)
            .filter(|replica| !self.contains(replica) && !other.contains(replica));

        Self {
            floors: floors
                .filter(|(_, floor)| *floor != default_floor)
                .collect(),
            default_floor,
            except: except.cloned().collect(),
        }
    }

    /// Returns a superset that contains `prune`, but neither `keep` nor any later replica of the
    /// `known` nodes.
    pub(super) fn with<'a>(
        &self,
        prune: &[CrdtReplicaId],
        keep: &[CrdtReplicaId],
        known: impl Iterator<Item = &'a NodeName>,
    ) -> Self {
        let mut added = Self {
            floors: known.map(|node| (node.clone(), self.floor(node))).collect(),
            default_floor: self.default_floor,
            except: BTreeSet::new(),
        };

        for replica in prune {
            let floor = added
                .floors
                .get_mut(replica.node())
                .unwrap_or(&mut added.default_floor);
            *floor = replica.started().saturating_add(1).max(*floor);
        }

        let covered = keep.iter().filter(|replica| added.contains(replica));
        added.except = covered.cloned().collect();
        self.union(&added)
    }
}
