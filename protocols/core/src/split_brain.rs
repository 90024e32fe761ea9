//! Which part of a cluster goes on when it falls apart, by what each part sees.
//!
//! Each part takes the others for dead, and would do their work too. With the same [`SplitBrainStrategy`] at
//! all nodes, each part finds out by itself whether it is to stay, and at most one does. That is no
//! agreement, and there are times at which it goes wrong; each choice says which. Who has a
//! [log](crate::raft) needs none of them, since a part without a majority gets nothing into it.
//!
//! ```
//! use greenroom_protocols_core::split_brain::{SplitBrainStrategy, SplitBrainDecision};
//!
//! let members = ["ann", "bea", "cal", "dot", "eve"];
//! let (few, many) = members.split_at(2);
//! assert_eq!(SplitBrainStrategy::keep_majority().decide(&members, many), SplitBrainDecision::Survive);
//! assert_eq!(SplitBrainStrategy::keep_majority().decide(&members, few), SplitBrainDecision::DownSelf);
//! assert_eq!(SplitBrainStrategy::static_quorum(3, 5)?.decide(&members, few), SplitBrainDecision::DownSelf);
//! assert_eq!(SplitBrainStrategy::keep_referee("ann").decide(&members, few), SplitBrainDecision::Survive);
//! # Ok::<(), greenroom_protocols_core::InvalidQuorum>(())
//! ```
//!
//! All of them take it that there are parts: that two nodes which reach a third one reach each
//! other, too. Where they don't, each may see a part of its own. And none of them knows a node that
//! stands still: it stops only after it has woken up and looked around.

use std::collections::BTreeSet;

use crate::quorum::{InvalidQuorum, Quorum};

/// How a part of a cluster finds out whether it goes on. All nodes have to have the same.
#[doc(alias = "SplitBrainResolver", alias = "DowningProvider", alias = "SBR")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SplitBrainStrategy<N>(StrategyKind<N>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum StrategyKind<N> {
    KeepMajority,
    StaticQuorum {
        quorum_size: usize,
        max_members: usize,
    },
    KeepReferee(N),
}

/// What a part of a cluster does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SplitBrainDecision {
    /// It goes on, and takes those whom it does not reach for gone.
    Survive,
    /// It stops, since another part may go on.
    DownSelf,
}

impl<N: Ord + Clone> SplitBrainStrategy<N> {
    /// The part stays that has more than half of the members, or half of them with the first by
    /// name. For clusters whose size changes.
    ///
    /// # What it can't promise
    ///
    /// - Parts that don't have the same members in mind may both stay. So it is when some came or
    ///   went right before, and not everybody has heard of it. Who comes later has no voice.
    /// - If more than half of the members crash at once, or there are three parts and none is large
    ///   enough, all stop.
    #[must_use]
    pub const fn keep_majority() -> Self {
        Self(StrategyKind::KeepMajority)
    }

    /// The part stays that has so many nodes at least, whoever they are. For clusters whose size is
    /// given: it is the only choice that does not depend on what was known before.
    ///
    /// # What it can't promise
    ///
    /// - If there are ever more than `most` nodes, two parts may both stay. A part that sees that
    ///   many stops; but it may not see them all.
    /// - If fewer than `least` are left, they stop, though nobody else is there.
    ///
    /// # Errors
    ///
    /// [`InvalidQuorum`], which names both: two parts of `least` nodes fit into `most`, or `least`
    /// are more than there can be.
    pub fn static_quorum(quorum_size: usize, max_members: usize) -> Result<Self, InvalidQuorum> {
        InvalidQuorum::validate(quorum_size, max_members)?;
        Ok(Self(StrategyKind::StaticQuorum {
            quorum_size,
            max_members,
        }))
    }

    /// The part stays that has this node. For two sites and a node in a third place, or where only
    /// one node can do what all the others are there for.
    ///
    /// # What it can't promise
    ///
    /// - If that node crashes, or is alone in its part, everybody else stops.
    /// - If two run under its name, two parts may both stay.
    #[must_use]
    pub const fn keep_referee(referee: N) -> Self {
        Self(StrategyKind::KeepReferee(referee))
    }

    /// What those do who reach each other. `members` are all who were there before, `reached` those
    /// who are now, whoever asks among them.
    #[must_use]
    pub fn decide<'a>(
        &self,
        members: impl IntoIterator<Item = &'a N>,
        reachable: impl IntoIterator<Item = &'a N>,
    ) -> SplitBrainDecision
    where
        N: 'a,
    {
        let members: BTreeSet<&N> = members.into_iter().collect();
        let reachable: BTreeSet<&N> = reachable.into_iter().collect();
        let survives = match &self.0 {
            StrategyKind::KeepMajority => members.first().is_some_and(|first| {
                let quorum = Quorum::with_witness(members.iter().copied(), *first);
                quorum.is_ok_and(|quorum| quorum.is_reached(&reachable))
            }),
            StrategyKind::StaticQuorum {
                quorum_size: least,
                max_members: most,
            } => reachable.len() >= *least && members.union(&reachable).count() <= *most,
            StrategyKind::KeepReferee(referee) => reachable.contains(referee),
        };
        if survives {
            SplitBrainDecision::Survive
        } else {
            SplitBrainDecision::DownSelf
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// How many of these parts stay.
    fn count_survivors(
        strategy: &SplitBrainStrategy<u8>,
        members: &[u8],
        partitions: &[Vec<u8>],
    ) -> usize {
        let decisions = partitions
            .iter()
            .map(|partition| strategy.decide(members, partition));
        decisions
            .filter(|decision| *decision == SplitBrainDecision::Survive)
            .count()
    }

    /// Members 0, 1, 2 .., each in one of three parts.
    fn split_members(sides: &[usize]) -> (Vec<u8>, [Vec<u8>; 3]) {
        let members: Vec<u8> = (0..sides.len() as u8).collect();
        let partition = |partition| {
            let in_partition = members
                .iter()
                .filter(|member| sides[usize::from(**member)] == partition);
            in_partition.copied().collect()
        };
        let partitions = [0, 1, 2].map(partition);
        (members, partitions)
    }

    proptest! {
        #[test]
        fn at_most_one_partition_survives(
            sides in prop::collection::vec(0..3_usize, 1..12), pick in 0..12_u8
        ) {
            let (members, partitions) = split_members(&sides);
            let (count, quorum_size) = (members.len(), usize::from(pick));
            let mut strategies = vec![SplitBrainStrategy::keep_majority(), SplitBrainStrategy::keep_referee(pick)];
            strategies.extend(SplitBrainStrategy::static_quorum(quorum_size, count));
            for strategy in strategies {
                prop_assert!(count_survivors(&strategy, &members, &partitions) < 2, "{strategy:?}");
                prop_assert_eq!(strategy.decide(&members, []), SplitBrainDecision::DownSelf);
            }
        }

        #[test]
        fn keep_majority_keeps_exactly_one_of_two_partitions(sides in prop::collection::vec(0..2_usize, 1..12)) {
            let (members, partitions) = split_members(&sides);
            prop_assert_eq!(count_survivors(&SplitBrainStrategy::keep_majority(), &members, &partitions), 1);
        }

        #[test]
        fn static_quorum_is_safe_with_divergent_membership_views(
            sides in prop::collection::vec(0..3_usize, 1..12), views in any::<[u16; 3]>()
        ) {
            let (members, partitions) = split_members(&sides);
            let strategy = SplitBrainStrategy::static_quorum(members.len() / 2 + 1, members.len()).expect("it is one");
            let survives = |(partition, view): (&Vec<u8>, u16)| {
                let known = members.iter().filter(|member| view >> **member & 1 == 1);
                strategy.decide(known, partition) == SplitBrainDecision::Survive
            };
            prop_assert!(partitions.iter().zip(views).filter(|side| survives(*side)).count() < 2);
        }
    }

    #[test]
    fn static_quorum_rejects_size_that_is_not_a_majority() {
        let error = SplitBrainStrategy::<u8>::static_quorum(3, 6)
            .unwrap_err()
            .to_string();
        let expected = "two groups of 3 fit into 6 members: 4 have to agree at least";
        assert_eq!(error, expected);
    }

    #[test]
    fn late_joiners_are_ignored_by_majority_and_overflow_static_quorum() {
        let majority = SplitBrainStrategy::keep_majority();
        assert_eq!(
            majority.decide(&[1, 2, 3], &[3, 4, 5, 6]),
            SplitBrainDecision::DownSelf
        );
        let quorum = SplitBrainStrategy::static_quorum(2, 3).expect("it is one");
        assert_eq!(
            quorum.decide(&[1, 2, 3], &[1, 2]),
            SplitBrainDecision::Survive
        );
        assert_eq!(
            quorum.decide(&[1, 2, 3], &[1, 4]),
            SplitBrainDecision::DownSelf
        );
    }
}
