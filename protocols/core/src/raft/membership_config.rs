//! Membership configurations and quorum computation, including joint consensus.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::id::ReplicaId;

/// The kind of a member, which determines whether it votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberKind {
    /// A full member, which stores and applies the log, votes, and can become leader.
    Voter,
    /// A non-voting member that stores and applies the log, for example as a read replica.
    ///
    /// A learner that the latest change demoted from voter may briefly become leader to complete
    /// that change, if no other replica does.
    Learner,
    /// A learner that the leader promotes to voter once it has caught up (thesis, 4.2.1).
    Staging,
}

impl MemberKind {
    /// Returns whether members of this kind count toward a quorum.
    #[must_use]
    pub const fn is_voting(self) -> bool {
        matches!(self, Self::Voter)
    }
}

/// The membership of a Raft group.
///
/// During a membership change the configuration is *joint* (joint consensus; thesis, 4.3).
/// Decisions then require majorities of both the old and the new members, so the two sets can never
/// decide independently.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    members: BTreeMap<ReplicaId, MemberKind>,
    /// The members before the change. Empty unless the configuration is joint.
    outgoing: BTreeMap<ReplicaId, MemberKind>,
}

/// The error returned by [`Configuration::new`] for an invalid set of members.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum ConfigurationError {
    /// No member is a [`MemberKind::Voter`], so the group could not elect a leader.
    #[error("invalid membership: at least one member must be a voter")]
    NoVoter,
    /// Two replicas are on the same node, which would vote twice and lose both in one failure.
    #[error("invalid membership: replicas {0} and {1} are on the same node")]
    DuplicateNode(ReplicaId, ReplicaId),
}

impl Configuration {
    /// Creates the configuration of a joining replica that no leader has contacted yet.
    pub(super) const fn empty() -> Self {
        Self {
            members: BTreeMap::new(),
            outgoing: BTreeMap::new(),
        }
    }

    /// Creates a configuration from `members`.
    ///
    /// ```
    /// use greenroom_protocols_core::raft::{Configuration, MemberKind, ReplicaId};
    ///
    /// let replica = |node: &str, journal_id| ReplicaId {
    ///     node: node.parse().unwrap(),
    ///     journal_id,
    /// };
    /// let a = (replica("a", 7), MemberKind::Voter);
    /// let b = (replica("b", 8), MemberKind::Voter);
    /// assert!(Configuration::new([a.clone(), b.clone()]).is_ok());
    ///
    /// // Node `a` lost its disk. Its new replica cannot be listed alongside the old one.
    /// let replacement = (replica("a", 9), MemberKind::Learner);
    /// assert!(Configuration::new([a, b, replacement]).is_err());
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`ConfigurationError`] if there is no voter or a node appears twice.
    pub fn new(
        members: impl IntoIterator<Item = (ReplicaId, MemberKind)>,
    ) -> Result<Self, ConfigurationError> {
        let mut kinds: BTreeMap<ReplicaId, MemberKind> = BTreeMap::new();
        for (replica, kind) in members {
            if let Some(other) = kinds.keys().find(|other| other.node == replica.node) {
                return Err(ConfigurationError::DuplicateNode(other.clone(), replica));
            }
            kinds.insert(replica, kind);
        }

        if !kinds.values().any(|kind| *kind == MemberKind::Voter) {
            return Err(ConfigurationError::NoVoter);
        }

        Ok(Self {
            members: kinds,
            outgoing: BTreeMap::new(),
        })
    }

    /// Returns the members. A joint configuration yields the new members and then the old ones, so
    /// a replica in both sets appears twice.
    pub fn members(&self) -> impl Iterator<Item = (&ReplicaId, MemberKind)> {
        self.members
            .iter()
            .chain(&self.outgoing)
            .map(|(replica, kind)| (replica, *kind))
    }

    /// Returns whether this is a joint configuration, that is, a membership change is in progress.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns the kind of `replica`, or `None` if it is not a member. In a joint configuration,
    /// returns its new kind, or its old kind if it is being removed.
    #[must_use]
    pub fn kind_of(&self, replica: &ReplicaId) -> Option<MemberKind> {
        self.members
            .get(replica)
            .or_else(|| self.outgoing.get(replica))
            .copied()
    }

    /// Returns whether `replica` votes in either the old or the new member set.
    pub(super) fn is_voting(&self, replica: &ReplicaId) -> bool {
        let halves = [&self.members, &self.outgoing];
        halves
            .iter()
            .filter_map(|half| half.get(replica))
            .any(|kind| kind.is_voting())
    }

    /// Returns the voter, if there is exactly one. A joint configuration counts only its outgoing
    /// voters, which may not have stored it yet.
    pub(super) fn sole_voter(&self) -> Option<&ReplicaId> {
        let members = if self.is_joint() {
            &self.outgoing
        } else {
            &self.members
        };
        let mut voters = members.iter().filter(|(_, kind)| kind.is_voting());
        let (first, _) = voters.next()?;
        voters.next().is_none().then_some(first)
    }

    /// Returns the joint configuration for a change from this configuration to `next`.
    pub(super) fn enter_joint(&self, next: Self) -> Self {
        Self {
            members: next.members,
            outgoing: self.members.clone(),
        }
    }

    /// Returns a non-joint copy of this configuration in which `replica` is a voter.
    pub(super) fn with_promoted(&self, replica: ReplicaId) -> Self {
        let mut next = self.leave_joint();
        next.members.insert(replica, MemberKind::Voter);
        next
    }

    /// Returns the final configuration, which contains only the new members.
    pub(super) fn leave_joint(&self) -> Self {
        Self {
            members: self.members.clone(),
            outgoing: BTreeMap::new(),
        }
    }

    /// Returns the highest `value` that a majority has reached, or that both majorities have
    /// reached in a joint configuration. All quorum decisions use this: elections, the commit index
    /// and heartbeat acknowledgments.
    pub(super) fn quorum_value<V: Ord + Copy + Default>(
        &self,
        value: impl Fn(&ReplicaId) -> V,
    ) -> V {
        let members = majority_value(&self.members, &value);
        if self.is_joint() {
            members.min(majority_value(&self.outgoing, &value))
        } else {
            members
        }
    }
}

/// Returns the highest `value` that a majority of the voting members has reached, or `V::default()`
/// if there are none.
fn majority_value<V: Ord + Copy + Default>(
    members: &BTreeMap<ReplicaId, MemberKind>,
    value: impl Fn(&ReplicaId) -> V,
) -> V {
    let mut values: Vec<V> = members
        .iter()
        .filter(|(_, kind)| kind.is_voting())
        .map(|(replica, _)| value(replica))
        .collect();

    values.sort_unstable();

    let median = values.len().saturating_sub(1) / 2;
    values.get(median).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Quorum;

    fn configuration_of(kinds: &[MemberKind]) -> Configuration {
        let replica = |number| ReplicaId {
            node: format!("n{number}").parse().expect("valid node name"),
            journal_id: 0,
        };
        let members = kinds.iter().enumerate();
        let members = members.map(|(number, kind)| (replica(number), *kind));
        Configuration {
            members: members.collect(),
            outgoing: BTreeMap::new(),
        }
    }

    fn any_member_kinds() -> impl Strategy<Value = Vec<MemberKind>> {
        let kind = [MemberKind::Voter, MemberKind::Learner, MemberKind::Staging];
        let kind = proptest::sample::select(kind.to_vec());
        proptest::collection::vec(kind, 1..8)
    }

    proptest! {
        #[test]
        fn joint_quorum_value_is_highest_with_both_majorities(
            outgoing in any_member_kinds(),
            incoming in any_member_kinds(),
            values in proptest::collection::vec(0_u8..6, 8),
        ) {
            let joint = Configuration {
                members: configuration_of(&incoming).members,
                outgoing: configuration_of(&outgoing).members,
            };
            let value = |replica: &ReplicaId| {
                let number: usize = replica.node.as_str()[1..].parse().expect("numeric suffix");
                values[number]
            };
            let quorum_value = joint.quorum_value(value);
            let has_quorum = |threshold: u8| {
                [&joint.members, &joint.outgoing].iter().all(|half| {
                    let voters = half.iter().filter(|(_, kind)| kind.is_voting());
                    let voters: Vec<_> = voters.map(|(replica, _)| replica.clone()).collect();
                    let acks = half.keys().filter(|replica| value(replica) >= threshold);
                    Quorum::majority(voters).is_ok_and(|quorum| quorum.is_reached(acks))
                })
            };
            prop_assert!(quorum_value == 0 || has_quorum(quorum_value));
            prop_assert!(!has_quorum(quorum_value + 1));
        }
    }
}
