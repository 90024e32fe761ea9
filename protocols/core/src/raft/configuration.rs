//! [`Configuration`]: who keeps the log, and when enough of them agree.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::replica::ReplicaId;

/// What a replica is there for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Duty {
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
    Newcomer,
}

impl Duty {
    /// Whether its voice counts.
    #[must_use]
    pub const fn votes(self) -> bool {
        matches!(self, Self::Voter | Self::Witness)
    }
}

/// Who keeps a log.
///
/// While it changes it is *joint* (thesis, 4.3): a majority of those before and one of those after
/// have to agree, so that there is no moment at which two groups could decide without each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    members: BTreeMap<ReplicaId, Duty>,
    /// Those before; empty unless it is joint.
    former: BTreeMap<ReplicaId, Duty>,
}

/// Members that can't keep a log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum InvalidConfiguration {
    /// Nobody could lead.
    #[error("there is no voter that can lead")]
    NoVoter,
    /// One node has two places. It would be heard twice, and be lost twice.
    #[error("{0} and {1} are the same node")]
    Twice(ReplicaId, ReplicaId),
}

impl Configuration {
    /// That of a replica which has yet to hear of a leader.
    pub(super) const fn unknown() -> Self {
        Self {
            members: BTreeMap::new(),
            former: BTreeMap::new(),
        }
    }

    /// These members.
    ///
    /// ```
    /// use greenroom_protocols_core::raft::{Configuration, Duty, ReplicaId};
    ///
    /// let replica = |node: &str, journal| ReplicaId { node: node.parse().unwrap(), journal };
    /// let (a, b) = (replica("a", 7), replica("b", 8));
    /// assert!(Configuration::new([(a.clone(), Duty::Voter), (b.clone(), Duty::Voter)]).is_ok());
    ///
    /// // The disk of a was lost, and it is not taken out before it is there again.
    /// let again = [(a, Duty::Voter), (b, Duty::Voter), (replica("a", 9), Duty::Learner)];
    /// assert!(Configuration::new(again).is_err());
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidConfiguration`], if there is nobody to lead or a node is there twice.
    pub fn new(
        members: impl IntoIterator<Item = (ReplicaId, Duty)>,
    ) -> Result<Self, InvalidConfiguration> {
        let mut found: BTreeMap<ReplicaId, Duty> = BTreeMap::new();
        for (replica, duty) in members {
            if let Some(other) = found.keys().find(|other| other.node == replica.node) {
                return Err(InvalidConfiguration::Twice(other.clone(), replica));
            }
            found.insert(replica, duty);
        }
        if !found.values().any(|duty| *duty == Duty::Voter) {
            return Err(InvalidConfiguration::NoVoter);
        }
        Ok(Self {
            members: found,
            former: BTreeMap::new(),
        })
    }

    /// The members, those of before a change last. Who is in both is there twice.
    pub fn members(&self) -> impl Iterator<Item = (&ReplicaId, Duty)> {
        let members = self.members.iter().chain(&self.former);
        members.map(|(replica, duty)| (replica, *duty))
    }

    /// Whether a change is under way.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.former.is_empty()
    }

    /// What a replica is there for; `None` for a stranger. During a change, what it will be there
    /// for, or was if it goes.
    #[must_use]
    pub fn duty(&self, replica: &ReplicaId) -> Option<Duty> {
        let duty = self.members.get(replica);
        duty.or_else(|| self.former.get(replica)).copied()
    }

    /// Whether its voice counts, now or before the change.
    pub(super) fn votes(&self, replica: &ReplicaId) -> bool {
        let parts = [&self.members, &self.former];
        let mut duties = parts.iter().filter_map(|part| part.get(replica));
        duties.any(|duty| duty.votes())
    }

    /// Whether it can lead, now or before the change.
    pub(super) fn can_lead(&self, replica: &ReplicaId) -> bool {
        let mut members = self.members();
        members.any(|(it, duty)| it == replica && duty == Duty::Voter)
    }

    /// The joint one, on the way to these members.
    pub(super) fn toward(&self, next: Self) -> Self {
        Self {
            members: next.members,
            former: self.members.clone(),
        }
    }

    /// The same, with this newcomer as a voter.
    pub(super) fn promoted(&self, newcomer: ReplicaId) -> Self {
        let mut next = self.settled();
        next.members.insert(newcomer, Duty::Voter);
        next
    }

    /// The one after the change.
    pub(super) fn settled(&self) -> Self {
        Self {
            members: self.members.clone(),
            former: BTreeMap::new(),
        }
    }

    /// The highest value that a majority has reached; of a joint one, that both have. Everything
    /// that needs a quorum asks here: votes, what is committed, who still hears the leader.
    pub(super) fn reached<V: Ord + Copy + Default>(&self, value: impl Fn(&ReplicaId) -> V) -> V {
        let members = majority(&self.members, &value);
        match self.is_joint() {
            true => members.min(majority(&self.former, &value)),
            false => members,
        }
    }
}

/// The highest value that more than half of the voters have reached; the least, if there are none.
fn majority<V: Ord + Copy + Default>(
    members: &BTreeMap<ReplicaId, Duty>,
    value: impl Fn(&ReplicaId) -> V,
) -> V {
    let voters = members.iter().filter(|(_, duty)| duty.votes());
    let mut values: Vec<V> = voters.map(|(replica, _)| value(replica)).collect();
    values.sort_unstable();
    let place = values.len().saturating_sub(1) / 2;
    values.get(place).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Quorum;

    fn members(duties: &[Duty]) -> Configuration {
        let replica = |number| ReplicaId {
            node: format!("n{number}").parse().expect("a name"),
            journal: 0,
        };
        let members = duties.iter().enumerate();
        let members = members.map(|(number, duty)| (replica(number), *duty));
        Configuration {
            members: members.collect(),
            former: BTreeMap::new(),
        }
    }

    fn any_duties() -> impl Strategy<Value = Vec<Duty>> {
        let duty = [Duty::Voter, Duty::Witness, Duty::Learner, Duty::Newcomer];
        let duty = proptest::sample::select(duty.to_vec());
        proptest::collection::vec(duty, 1..8)
    }

    proptest! {
        #[test]
        fn what_is_reached_was_reached_by_a_quorum_of_each_part_and_nothing_higher_was(
            before in any_duties(),
            after in any_duties(),
            values in proptest::collection::vec(0_u8..6, 8),
        ) {
            let joint = Configuration {
                members: members(&after).members,
                former: members(&before).members,
            };
            let value = |replica: &ReplicaId| {
                let number: usize = replica.node.as_str()[1..].parse().expect("a number");
                values[number]
            };
            let reached = joint.reached(value);
            let agree = |least: u8| {
                [&joint.members, &joint.former].iter().all(|part| {
                    let voters = part.iter().filter(|(_, duty)| duty.votes());
                    let voters: Vec<_> = voters.map(|(replica, _)| replica.clone()).collect();
                    let have = part.keys().filter(|replica| value(replica) >= least);
                    Quorum::majority(voters).is_ok_and(|quorum| quorum.is_reached(have))
                })
            };
            prop_assert!(reached == 0 || agree(reached));
            prop_assert!(!agree(reached + 1));
        }
    }
}
