//! Quorums over a fixed set of members.

use std::collections::BTreeSet;

use crate::config_error::ConfigError;

/// A set of members and the rule for which subsets of them form a quorum.
///
/// Any two quorums have a member in common, so two groups cannot make conflicting decisions. This
/// holds only while all nodes use the same member set. Changing the members requires an additional
/// protocol, such as joint consensus.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Quorum<N> {
    members: BTreeSet<N>,
    /// The member whose half forms a quorum when the members split evenly, if any.
    tiebreaker: Option<N>,
    size: usize,
}

/// Checks that quorums of `size` exist among `members` nodes and that any two intersect.
pub(crate) fn validate_size(size: usize, members: usize) -> Result<(), ConfigError> {
    let min_size = members / 2 + 1;
    let reason = if members == 0 {
        "the member set is empty".to_owned()
    } else if size < min_size {
        format!("{size} is not a majority of {members} members: use at least {min_size}")
    } else if size > members {
        format!("{size} exceeds the member count of {members}")
    } else {
        return Ok(());
    };

    Err(ConfigError::new("quorum", "quorum_size", &reason))
}

impl<N: Ord> Quorum<N> {
    /// Creates a quorum that requires more than half of `members`.
    ///
    /// ```
    /// use greenroom_protocols_core::Quorum;
    ///
    /// let quorum = Quorum::majority(["a", "b", "c"])?;
    /// assert!(quorum.is_reached(&["a", "c"]));
    /// assert!(!quorum.is_reached(&["a", "a", "d"])); // Duplicates and non-members do not count.
    /// # Ok::<(), greenroom_protocols_core::ConfigError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] if `members` is empty.
    pub fn majority(members: impl IntoIterator<Item = N>) -> Result<Self, ConfigError> {
        let members: BTreeSet<N> = members.into_iter().collect();
        let size = members.len() / 2 + 1;
        Self::new(members, size)
    }

    /// Creates a quorum that requires any `size` of `members`. Use it for a cluster that should
    /// stop rather than continue with fewer nodes.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] if `size` is not a majority of `members` or exceeds their number.
    pub fn fixed(members: impl IntoIterator<Item = N>, size: usize) -> Result<Self, ConfigError> {
        Self::new(members.into_iter().collect(), size)
    }

    /// Creates a quorum that requires more than half of `members`, or exactly half including
    /// `tiebreaker`. After an even split, only the half that contains the tiebreaker can proceed.
    ///
    /// ```
    /// use greenroom_protocols_core::Quorum;
    ///
    /// let quorum = Quorum::with_tiebreaker(["a", "b", "c", "d"], "a")?;
    /// assert!(quorum.is_reached(&["a", "b"]));
    /// assert!(!quorum.is_reached(&["c", "d"]));
    /// # Ok::<(), greenroom_protocols_core::ConfigError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] if `members` is empty or does not contain `tiebreaker`.
    pub fn with_tiebreaker(
        members: impl IntoIterator<Item = N>,
        tiebreaker: N,
    ) -> Result<Self, ConfigError> {
        let mut quorum = Self::majority(members)?;
        if !quorum.members.contains(&tiebreaker) {
            return Err(ConfigError::new("quorum", "tiebreaker", "must be a member"));
        }

        quorum.tiebreaker = Some(tiebreaker);
        Ok(quorum)
    }

    fn new(members: BTreeSet<N>, size: usize) -> Result<Self, ConfigError> {
        validate_size(size, members.len())?;
        Ok(Self {
            members,
            tiebreaker: None,
            size,
        })
    }

    /// Returns whether `votes` form a quorum. Duplicates and non-members are ignored.
    #[must_use]
    pub fn is_reached<'a>(&self, votes: impl IntoIterator<Item = &'a N>) -> bool
    where
        N: 'a,
    {
        let votes: BTreeSet<&N> = votes
            .into_iter()
            .filter(|member| self.members.contains(member))
            .collect();
        let is_half = votes.len() * 2 == self.members.len();
        let has_tiebreaker = self
            .tiebreaker
            .as_ref()
            .is_some_and(|tiebreaker| votes.contains(tiebreaker));

        votes.len() >= self.size || (is_half && has_tiebreaker)
    }

    /// Returns the members in ascending order.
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
        let tiebreaker = (0..count).filter_map(|node| Quorum::with_tiebreaker(0..count, node).ok());
        fixed
            .chain(tiebreaker)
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
                prop_assert!(quorum.is_reached(quorum.members()), "all members must form a quorum");
            }
        }
    }

    #[test]
    fn invalid_quorum_errors_report_the_sizes() {
        for (quorum, key, reason) in [
            (Quorum::majority([]), "quorum_size", "member set is empty"),
            (
                Quorum::fixed(0..4, 2),
                "quorum_size",
                "4 members: use at least 3",
            ),
            (
                Quorum::fixed(0..4, 5),
                "quorum_size",
                "5 exceeds the member count of 4",
            ),
            (Quorum::with_tiebreaker(0..4, 7), "tiebreaker", "a member"),
        ] {
            let error = quorum.unwrap_err();
            assert_eq!(error.key(), key);
            assert!(error.reason().contains(reason), "{error}");
        }
    }
}
