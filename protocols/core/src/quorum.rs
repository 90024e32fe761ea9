//! [`Quorum`]: when enough have agreed.

use std::collections::BTreeSet;

use thiserror::Error;

/// How many of the members have to agree so that no other group can agree on something else.
///
/// That holds for any two groups that are quorums, since each two have a member in common. It holds
/// only as long as all mean the same members: who lets those change needs a rule of its own for the
/// time in between.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Quorum<N> {
    members: BTreeSet<N>,
    /// Whose voice decides between two halves.
    witness: Option<N>,
    size: usize,
}

/// Members among which there can be no quorum of that kind.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InvalidQuorum {
    /// Nobody can agree.
    #[error("there are no members")]
    Empty,
    /// Two groups could agree on different things.
    #[error("two groups of {size} fit into {members} members: {min_size} have to agree at least")]
    TooSmall {
        /// How many were to agree.
        size: usize,
        /// How many there are.
        members: usize,
        /// How many have to.
        min_size: usize,
    },
    /// More were to agree than there are.
    #[error("{size} are to agree, and there are {members} members")]
    TooLarge {
        /// How many were to agree.
        size: usize,
        /// How many there are.
        members: usize,
    },
    /// The witness is none of the members.
    #[error("the witness is not a member")]
    WitnessNotAMember,
}

impl InvalidQuorum {
    /// Whether each two groups of this size have a member in common.
    pub(crate) const fn validate(size: usize, members: usize) -> Result<(), Self> {
        let min_size = members / 2 + 1;
        if members == 0 {
            return Err(Self::Empty);
        }
        if size < min_size {
            return Err(Self::TooSmall {
                size,
                members,
                min_size,
            });
        }
        if size > members {
            return Err(Self::TooLarge { size, members });
        }
        Ok(())
    }
}

impl<N: Ord> Quorum<N> {
    /// More than half of the members.
    ///
    /// ```
    /// use greenroom_protocols_core::Quorum;
    ///
    /// let quorum = Quorum::majority(["a", "b", "c"])?;
    /// assert!(quorum.is_reached(&["a", "c"]));
    /// assert!(!quorum.is_reached(&["a", "a", "d"])); // One of them, and a stranger.
    /// # Ok::<(), greenroom_protocols_core::InvalidQuorum>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidQuorum::Empty`].
    pub fn majority(members: impl IntoIterator<Item = N>) -> Result<Self, InvalidQuorum> {
        let members: BTreeSet<N> = members.into_iter().collect();
        let size = members.len() / 2 + 1;
        Self::new(members, size)
    }

    /// So many of the members, whoever of them are there now: for a cluster that is to stop rather
    /// than go on with less.
    ///
    /// # Errors
    ///
    /// [`InvalidQuorum`]: it is not more than half of them, or more than all.
    pub fn fixed(members: impl IntoIterator<Item = N>, size: usize) -> Result<Self, InvalidQuorum> {
        Self::new(members.into_iter().collect(), size)
    }

    /// More than half of the members, or half of them with the witness: so that one of two equal
    /// halves goes on, and always the same one.
    ///
    /// ```
    /// use greenroom_protocols_core::Quorum;
    ///
    /// let quorum = Quorum::with_witness(["a", "b", "c", "d"], "a")?;
    /// assert!(quorum.is_reached(&["a", "b"]));
    /// assert!(!quorum.is_reached(&["c", "d"]));
    /// # Ok::<(), greenroom_protocols_core::InvalidQuorum>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidQuorum`]: there are no members, or the witness is none of them.
    pub fn with_witness(
        members: impl IntoIterator<Item = N>,
        witness: N,
    ) -> Result<Self, InvalidQuorum> {
        let mut quorum = Self::majority(members)?;
        if !quorum.members.contains(&witness) {
            return Err(InvalidQuorum::WitnessNotAMember);
        }
        quorum.witness = Some(witness);
        Ok(quorum)
    }

    fn new(members: BTreeSet<N>, size: usize) -> Result<Self, InvalidQuorum> {
        InvalidQuorum::validate(size, members.len())?;
        Ok(Self {
            members,
            witness: None,
            size,
        })
    }

    /// Whether these are enough. Strangers and who is there twice do not count.
    #[must_use]
    pub fn is_reached<'a>(&self, votes: impl IntoIterator<Item = &'a N>) -> bool
    where
        N: 'a,
    {
        let votes = votes.into_iter();
        let votes: BTreeSet<&N> = votes
            .filter(|member| self.members.contains(member))
            .collect();
        let is_half = votes.len() * 2 == self.members.len();
        let has_witness = self
            .witness
            .as_ref()
            .is_some_and(|witness| votes.contains(witness));
        votes.len() >= self.size || (is_half && has_witness)
    }

    /// The members.
    pub fn members(&self) -> impl Iterator<Item = &N> {
        self.members.iter()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn quorums(count: u8) -> Vec<Quorum<u8>> {
        let fixed = (0..=count + 1).filter_map(|size| Quorum::fixed(0..count, size.into()).ok());
        let witness = (0..count).filter_map(|node| Quorum::with_witness(0..count, node).ok());
        fixed
            .chain(witness)
            .chain(Quorum::majority(0..count))
            .collect()
    }

    proptest! {
        #[test]
        fn any_two_quorums_intersect(
            count in 1..8_u8, first in any::<u8>(), second in any::<u8>()
        ) {
            let group = |bits: u8| (0..8).filter(move |bit| bits >> bit & 1 == 1).collect();
            let (first, second): (Vec<u8>, Vec<u8>) = (group(first), group(second));
            for quorum in quorums(count) {
                if quorum.is_reached(&first) && quorum.is_reached(&second) {
                    let mut common = first.iter().filter(|member| second.contains(member));
                    prop_assert!(common.any(|member| *member < count), "{:?}", quorum);
                }
                prop_assert!(quorum.is_reached(quorum.members()), "all are enough");
            }
        }
    }

    #[test]
    fn invalid_quorum_errors_report_the_sizes() {
        let error_message =
            |quorum: Result<Quorum<u8>, InvalidQuorum>| quorum.unwrap_err().to_string();
        assert_eq!(error_message(Quorum::majority([])), "there are no members");
        assert_eq!(
            error_message(Quorum::fixed(0..4, 2)),
            "two groups of 2 fit into 4 members: 3 have to agree at least"
        );
        assert_eq!(
            error_message(Quorum::fixed(0..4, 5)),
            "5 are to agree, and there are 4 members"
        );
        assert_eq!(
            error_message(Quorum::with_witness(0..4, 7)),
            "the witness is not a member"
        );
    }
}
