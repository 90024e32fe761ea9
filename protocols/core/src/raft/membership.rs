//! [`Configuration`]: who keeps the log, and when enough of them agree.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::id::ReplicaId;

/// What a replica is there for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberKind {
    /// It keeps the log, applies it, votes, and can lead.
    Voter,
    /// It keeps the log and votes, and applies nothing: a third place for two sites. Should it
    /// alone have what was committed last, it leads for as long as it takes to hand that over. It
    /// is one from the beginning, and stays one.
    Witness,
    /// It keeps the log and applies it, and nobody counts on it: for reading. One that was a voter
    /// until the last change leads for a moment if nobody else does, to see that change through.
    Learner,
    /// As a learner, until it has caught up: then the leader makes it a voter (thesis, 4.2.1).
    Staging,
}

impl MemberKind {
    /// Whether its voice counts.
    #[must_use]
    pub const fn is_voting(self) -> bool {
        matches!(self, Self::Voter | Self::Witness)
    }
}

/// Who keeps a log.
///
/// While it changes it is *joint* (thesis, 4.3): a majority of those before and one of those after
/// have to agree, so that there is no moment at which two groups could decide without each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    members: BTreeMap<ReplicaId, MemberKind>,
    /// Those before; empty unless it is joint.
    outgoing: BTreeMap<ReplicaId, MemberKind>,
}

/// Members that can't keep a log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum ConfigurationError {
    /// Nobody could lead.
    #[error("there is no voter that can lead")]
    NoVoter,
    /// One node has two places. It would be heard twice, and be lost twice.
    #[error("{0} and {1} are the same node")]
    DuplicateNode(ReplicaId, ReplicaId),
}

impl Configuration {
    /// That of a replica which has yet to hear of a leader.
    pub(super) const fn empty() -> Self {
        Self {
            members: BTreeMap::new(),
            outgoing: BTreeMap::new(),
        }
    }

    /// These members.
    ///
    /// ```
    /// use greenroom_protocols_core::raft::{Configuration, MemberKind, ReplicaId};
    ///
    /// let replica = |node: &str, journal| ReplicaId { node: node.parse().unwrap(), journal_id: journal };
    /// let (a, b) = (replica("a", 7), replica("b", 8));
    /// assert!(Configuration::new([(a.clone(), MemberKind::Voter), (b.clone(), MemberKind::Voter)]).is_ok());
    ///
    /// // The disk of a was lost, and it is not taken out before it is there again.
    /// let again = [(a, MemberKind::Voter), (b, MemberKind::Voter), (replica("a", 9), MemberKind::Learner)];
    /// assert!(Configuration::new(again).is_err());
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConfigurationError`], if there is nobody to lead or a node is there twice.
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

    /// The members, those of before a change last. Who is in both is there twice.
    pub fn members(&self) -> impl Iterator<Item = (&ReplicaId, MemberKind)> {
        let members = self.members.iter().chain(&self.outgoing);
        members.map(|(replica, kind)| (replica, *kind))
    }

    /// Whether a change is under way.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// What a replica is there for; `None` for a stranger. During a change, what it will be there
    /// for, or was if it goes.
    #[must_use]
    pub fn kind_of(&self, replica: &ReplicaId) -> Option<MemberKind> {
        let kind = self.members.get(replica);
        kind.or_else(|| self.outgoing.get(replica)).copied()
    }

    /// Whether its voice counts, now or before the change.
    pub(super) fn is_voting(&self, replica: &ReplicaId) -> bool {
        let halves = [&self.members, &self.outgoing];
        let mut kinds = halves.iter().filter_map(|half| half.get(replica));
        kinds.any(|kind| kind.is_voting())
    }

    /// Whether it can lead, now or before the change.
    pub(super) fn can_lead(&self, replica: &ReplicaId) -> bool {
        let mut members = self.members();
        members.any(|(member, kind)| member == replica && kind == MemberKind::Voter)
    }

    /// The joint one, on the way to these members.
    pub(super) fn enter_joint(&self, next: Self) -> Self {
        Self {
            members: next.members,
            outgoing: self.members.clone(),
        }
    }

    /// The same, with this newcomer as a voter.
    pub(super) fn with_promoted(&self, replica: ReplicaId) -> Self {
        let mut next = self.leave_joint();
        next.members.insert(replica, MemberKind::Voter);
        next
    }

    /// The one after the change.
    pub(super) fn leave_joint(&self) -> Self {
        Self {
            members: self.members.clone(),
            outgoing: BTreeMap::new(),
        }
    }

    /// The highest value that a majority has reached; of a joint one, that both have. Everything
    /// that needs a quorum asks here: votes, what is committed, who still hears the leader.
    pub(super) fn quorum_value<V: Ord + Copy + Default>(
        &self,
        value: impl Fn(&ReplicaId) -> V,
    ) -> V {
        let members = majority_value(&self.members, &value);
        match self.is_joint() {
            true => members.min(majority_value(&self.outgoing, &value)),
            false => members,
        }
    }
}

/// The highest value that more than half of the voters have reached; the least, if there are none.
fn majority_value<V: Ord + Copy + Default>(
    members: &BTreeMap<ReplicaId, MemberKind>,
    value: impl Fn(&ReplicaId) -> V,
) -> V {
    let voters = members.iter().filter(|(_, kind)| kind.is_voting());
    let mut values: Vec<V> = voters.map(|(replica, _)| value(replica)).collect();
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
            node: format!("n{number}").parse().expect("a name"),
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
        let kind = [
            MemberKind::Voter,
            MemberKind::Witness,
            MemberKind::Learner,
            MemberKind::Staging,
        ];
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
                let number: usize = replica.node.as_str()[1..].parse().expect("a number");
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
