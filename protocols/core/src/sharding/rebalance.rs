//! [`plan`]: gives each shard a node, and moves as few as it can.

use std::hash::Hash;

use super::hashing::Hashing;

/// A node that can have shards.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct WeightedNode<N> {
    /// Which one.
    pub node: N,
    /// How much it bears, beside the others. One with no weight has no shards: it is about to
    /// leave.
    pub weight: u32,
}

/// Which node has each shard, by their numbers.
pub type Assignment<N> = Vec<N>;

/// What a node may have, and has to.
struct Load {
    min: u32,
    max: u32,
    assigned: u32,
}

impl Load {
    /// For its share of all shards, to within a tenth.
    fn from_fair_share(fair_share: f64) -> Self {
        Self {
            min: (fair_share * 0.9).floor() as u32,
            max: (fair_share * 1.1).ceil() as u32,
            assigned: 0,
        }
    }
}

/// Gives each of so many shards a node: the one that it has, as long as that is there and no node
/// has a tenth more or less than its share, and else the one that it likes best among those with
/// room. Nothing, if no node has any weight.
///
/// So when a node goes its shards move and no others, and when one comes, it gets its share, and
/// nothing else moves.
///
/// ```
/// use greenroom_protocols_core::sharding::{Hashing, WeightedNode, rebalance};
///
/// let member = |node| WeightedNode { node, weight: 1 };
/// let two = [member("ann"), member("bea")];
/// let first = rebalance(&two, 100, &[], Hashing::default());
/// let three = [member("ann"), member("bea"), member("cal")];
/// let next = rebalance(&three, 100, &first, Hashing::default());
///
/// let moved: Vec<_> = (0..100).filter(|shard| next[*shard] != first[*shard]).collect();
/// assert!((28..=33).contains(&moved.len()));
/// assert!(moved.iter().all(|shard| next[*shard] == "cal"));
/// ```
#[must_use]
pub fn rebalance<N: Hash + Eq + Clone>(
    members: &[WeightedNode<N>],
    shard_count: u32,
    current: &[N],
    hashing: Hashing,
) -> Assignment<N> {
    let members: Vec<_> = members
        .iter()
        .filter(|member| member.weight > 0)
        .cloned()
        .collect();
    if members.is_empty() {
        return Vec::new();
    }
    let total_weight: f64 = members.iter().map(|member| f64::from(member.weight)).sum();
    let fair_share =
        |member: &WeightedNode<N>| f64::from(shard_count) * f64::from(member.weight) / total_weight;
    let mut loads: Vec<_> = members
        .iter()
        .map(|member| Load::from_fair_share(fair_share(member)))
        .collect();
    let index_of = |node: &N| members.iter().position(|member| member.node == *node);
    let preferences = hashing.preference_lists(shard_count, &members);

    // All stay where they are, if there is room. Those that like another node better go first.
    let mut assignment: Vec<Option<usize>> = vec![None; shard_count as usize];
    let mut existing: Vec<_> = (0..shard_count as usize)
        .filter_map(|shard| Some((shard, index_of(current.get(shard)?)?)))
        .collect();
    existing.sort_by_key(|(shard, index)| {
        (
            preferences[*shard]
                .iter()
                .position(|candidate| candidate == index),
            *shard,
        )
    });
    for (shard, index) in existing {
        if loads[index].assigned < loads[index].max {
            assignment[shard] = Some(index);
            loads[index].assigned += 1;
        }
    }
    for (shard, preferences) in preferences.iter().enumerate() {
        if assignment[shard].is_none() {
            // First to those that have too little, or more would have to move.
            let underloaded = preferences
                .iter()
                .find(|index| loads[**index].assigned < loads[**index].min);
            let with_capacity = || {
                preferences
                    .iter()
                    .find(|index| loads[**index].assigned < loads[**index].max)
            };
            let index = *underloaded
                .or_else(with_capacity)
                .unwrap_or(&preferences[0]);
            assignment[shard] = Some(index);
            loads[index].assigned += 1;
        }
    }
    fill_underloaded(&mut assignment, &preferences, &mut loads);
    let assignment = assignment.into_iter().flatten();
    assignment
        .map(|index| members[index].node.clone())
        .collect()
}

/// Gives those that have too little what others have more of: what likes them best.
fn fill_underloaded(
    assignment: &mut [Option<usize>],
    preferences: &[Vec<usize>],
    loads: &mut [Load],
) {
    for underloaded in 0..loads.len() {
        while loads[underloaded].assigned < loads[underloaded].min {
            let surplus = |index: usize| loads[index].assigned.saturating_sub(loads[index].min);
            let donor_of = |shard: usize| {
                assignment[shard].filter(|index| *index != underloaded && surplus(*index) > 0)
            };
            let rank = |shard: usize| {
                preferences[shard]
                    .iter()
                    .position(|candidate| *candidate == underloaded)
            };
            let best = (0..assignment.len()).filter_map(|shard| {
                let donor = donor_of(shard)?;
                // From who has most, and then what would like to come.
                Some((std::cmp::Reverse(surplus(donor)), rank(shard), shard, donor))
            });
            let Some((_, _, shard, donor)) = best.min() else {
                return;
            };
            assignment[shard] = Some(underloaded);
            loads[donor].assigned -= 1;
            loads[underloaded].assigned += 1;
        }
    }
}
