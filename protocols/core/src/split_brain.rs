//! Split-brain resolution: strategies that decide which side of a network partition survives.
//!
//! After a partition, each side considers the others dead and would take over their work. If all
//! nodes use the same [`SplitBrainStrategy`], each side decides from its local view whether to keep
//! running, and at most one side does. This is not consensus and can fail; each strategy documents
//! its limitations. State replicated with [Raft](crate::raft) needs no such strategy, because a
//! minority cannot commit entries.
//!
//! ```
//! use greenroom_protocols_core::split_brain::{
//!     SplitBrainDecision, SplitBrainStrategy, SplitBrainStrategyExt,
//! };
//!
//! let members = ["ann", "bea", "cal", "dot", "eve"];
//! let (minority, majority) = members.split_at(2);
//!
//! let strategy = SplitBrainStrategy::keep_majority();
//! assert_eq!(strategy.decide(&members, majority), SplitBrainDecision::Survive);
//! assert_eq!(strategy.decide(&members, minority), SplitBrainDecision::DownSelf);
//!
//! let strategy = SplitBrainStrategy::static_quorum(3, 5)?;
//! assert_eq!(strategy.decide(&members, minority), SplitBrainDecision::DownSelf);
//!
//! let strategy = SplitBrainStrategy::keep_referee("ann");
//! assert_eq!(strategy.decide(&members, minority), SplitBrainDecision::Survive);
//! # Ok::<(), greenroom_protocols_core::ConfigError>(())
//! ```
//!
//! All strategies assume that reachability is transitive: two nodes that reach a third also reach
//! each other. In a partial partition, each node may see a different side. No strategy protects
//! against a paused process, which stops only after it has resumed and checked its view.

use std::collections::BTreeSet;

use crate::config_error::ConfigError;
use crate::quorum::{Quorum, validate_size};

/// A strategy that decides whether one side of a network partition keeps running. All nodes must
/// use the same strategy.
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

/// The action that one side of a network partition takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SplitBrainDecision {
    /// Keep running, and treat the unreachable members as down.
    Survive,
    /// Shut down, because another side may keep running.
    DownSelf,
}

impl<N: Ord + Clone> SplitBrainStrategy<N> {
    /// Creates a strategy that keeps the side with more than half of the members. In an even split,
    /// the side with the first member in sort order survives. Suitable for clusters whose size
    /// changes.
    ///
    /// # Limitations
    ///
    /// - Two sides with different views of the membership may both survive. This can happen if a
    ///   node joined or left just before the partition and not all nodes know it yet. Nodes that
    ///   join afterwards are not counted.
    /// - All nodes stop if more than half of the members crash at once, or if the cluster splits
    ///   three ways and no side is large enough.
    #[must_use]
    pub const fn keep_majority() -> Self {
        Self(StrategyKind::KeepMajority)
    }

    /// Creates a strategy that keeps a side with at least `quorum_size` nodes, in a cluster of at
    /// most `max_members`. Suitable for clusters of fixed size. It is the only strategy that does
    /// not depend on the view of the membership before the partition.
    ///
    /// # Limitations
    ///
    /// - If the cluster ever exceeds `max_members` nodes, two sides may both survive. A side that
    ///   knows of too many nodes stops, but it may not know of them all.
    /// - If fewer than `quorum_size` nodes remain, they stop even if no other side exists.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] if `quorum_size` is not a majority of `max_members` or exceeds it.
    pub fn static_quorum(quorum_size: usize, max_members: usize) -> Result<Self, ConfigError> {
        validate_size(quorum_size, max_members)?;
        Ok(Self(StrategyKind::StaticQuorum {
            quorum_size,
            max_members,
        }))
    }

    /// Creates a strategy that keeps the side that contains `referee`. Suitable for two sites with
    /// a referee in a third location, or for a cluster that is useless without one particular node.
    ///
    /// # Limitations
    ///
    /// - If the referee crashes or is isolated, all other nodes stop.
    /// - If two nodes run under the referee's name, two sides may both survive.
    #[must_use]
    pub const fn keep_referee(referee: N) -> Self {
        Self(StrategyKind::KeepReferee(referee))
    }
}

/// Applies a [`SplitBrainStrategy`] to a partition.
pub trait SplitBrainStrategyExt<N> {
    /// Returns the decision for one side of a partition. `members` is the membership before the
    /// partition, and `reachable` contains the nodes on this side, including the local node.
    #[must_use]
    fn decide<'a>(
        &self,
        members: impl IntoIterator<Item = &'a N>,
        reachable: impl IntoIterator<Item = &'a N>,
    ) -> SplitBrainDecision
    where
        N: 'a;
}

#[doc(hidden)]
impl<N: Ord + Clone> SplitBrainStrategyExt<N> for SplitBrainStrategy<N> {
    fn decide<'a>(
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
                let quorum = Quorum::with_tiebreaker(members.iter().copied(), *first);
                quorum.is_ok_and(|quorum| quorum.is_reached(&reachable))
            }),
            StrategyKind::StaticQuorum {
                quorum_size,
                max_members,
            } => {
                reachable.len() >= *quorum_size && members.union(&reachable).count() <= *max_members
            }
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

    /// Returns the number of `partitions` that survive under `strategy`.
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

    /// Assigns member `i` to partition `sides[i]`. Returns all members and the three partitions.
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
            let count = members.len();
            let quorum_size = usize::from(pick);
            let mut strategies =
                vec![SplitBrainStrategy::keep_majority(), SplitBrainStrategy::keep_referee(pick)];
            strategies.extend(SplitBrainStrategy::static_quorum(quorum_size, count));
            for strategy in strategies {
                prop_assert!(count_survivors(&strategy, &members, &partitions) < 2, "{strategy:?}");
                prop_assert_eq!(strategy.decide(&members, []), SplitBrainDecision::DownSelf);
            }
        }

        #[test]
        fn keep_majority_keeps_exactly_one_of_two_partitions(
            sides in prop::collection::vec(0..2_usize, 1..12)
        ) {
            let (members, partitions) = split_members(&sides);
            prop_assert_eq!(
                count_survivors(&SplitBrainStrategy::keep_majority(), &members, &partitions),
                1
            );
        }

        #[test]
        fn static_quorum_is_safe_with_divergent_membership_views(
            sides in prop::collection::vec(0..3_usize, 1..12), views in any::<[u16; 3]>()
        ) {
            let (members, partitions) = split_members(&sides);
            let strategy = SplitBrainStrategy::static_quorum(members.len() / 2 + 1, members.len())
                .expect("the size is a majority");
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
        let expected = "invalid quorum configuration: `quorum_size`: 3 is not a majority of 6 \
                        members: use at least 4";
        assert_eq!(error, expected);
    }

    #[test]
    fn late_joiners_are_ignored_by_majority_and_overflow_static_quorum() {
        let majority = SplitBrainStrategy::keep_majority();
        assert_eq!(
            majority.decide(&[1, 2, 3], &[3, 4, 5, 6]),
            SplitBrainDecision::DownSelf
        );

        let quorum = SplitBrainStrategy::static_quorum(2, 3).expect("the size is a majority");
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
