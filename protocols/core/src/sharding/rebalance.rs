//! Sticky shard assignment, which balances load while moving few shards.

use std::hash::Hash;

use super::config::ShardingConfig;
use super::hashing::{Hashing, hash};

/// A candidate owner of shards.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct WeightedNode<N> {
    /// The node's identifier.
    pub node: N,
    /// The node's capacity relative to other nodes. A node with weight zero, such as one that is
    /// about to leave, gets no shards.
    pub weight: u32,
}

/// The owner of each shard, indexed by shard number.
pub type Assignment<N> = Vec<N>;

/// A node's allowed range of shard counts, and its count so far.
struct Load {
    min: u32,
    max: u32,
    assigned: u32,
}

impl Load {
    /// Creates an empty load that allows `fair_share` plus or minus 10%.
    fn from_fair_share(fair_share: f64) -> Self {
        Self {
            min: (fair_share * 0.9).floor() as u32,
            max: (fair_share * 1.1).ceil() as u32,
            assigned: 0,
        }
    }
}

/// Assigns each of `shard_count` shards to one of `members`, changing `current` as little as
/// possible.
///
/// A shard keeps its owner as long as that node is a member and all nodes are within 10% of their
/// fair share. Otherwise it moves to the node that `hashing` ranks highest among those with spare
/// capacity. The result is empty if no node has a positive weight.
///
/// When a node leaves, only its shards move. When a node joins, only the shards that it receives
/// move.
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
    rebalance_partial(members, shard_count, |shard| current.get(shard), hashing)
}

/// Like [`rebalance_partial`], but gives each node shards from as few
/// [partitions](ShardingConfig::partition_starts) as possible.
///
/// The nodes divide the shard numbers into intervals by weight, and each partition is balanced
/// among the nodes whose intervals overlap it. The order of the nodes ignores the current owners,
/// or a plan could undo the moves of the previous one.
pub(super) fn rebalance_partitions<'a, N: Hash + Eq + Clone + 'a>(
    members: &[WeightedNode<N>],
    config: &ShardingConfig,
    owner_of: impl Fn(usize) -> Option<&'a N>,
) -> Assignment<N> {
    let shard_count = config.shard_count;
    if config.partition_starts.is_empty() {
        return rebalance_partial(members, shard_count, owner_of, config.hashing);
    }

    let mut members = Vec::from_iter(members);
    members.sort_by_cached_key(|member| hash(&member.node));
    let total_weight: u128 = members.iter().map(|member| u128::from(member.weight)).sum();

    let boundary = |weight: u128| (weight * u128::from(shard_count) / total_weight.max(1)) as u32;

    let mut intervals = Vec::with_capacity(members.len());
    let mut weight_so_far = 0;
    for member in &members {
        let start = boundary(weight_so_far);
        weight_so_far += u128::from(member.weight);
        intervals.push(start..boundary(weight_so_far));
    }

    let mut assignment = Vec::new();
    let mut start = 0;
    for &end in config.partition_starts.iter().chain([&shard_count]) {
        let end = end.clamp(start, shard_count);
        let hosts: Vec<_> = members
            .iter()
            .zip(&intervals)
            .map(|(member, interval)| WeightedNode {
                node: member.node.clone(),
                weight: interval
                    .end
                    .min(end)
                    .saturating_sub(interval.start.max(start)),
            })
            .collect();

        let owner_of = |shard| owner_of(start as usize + shard);
        assignment.extend(rebalance_partial(
            &hosts,
            end - start,
            owner_of,
            config.hashing,
        ));

        start = end;
    }

    assignment
}

/// Like [`rebalance`], but any shard may lack a current owner.
fn rebalance_partial<'a, N: Hash + Eq + Clone + 'a>(
    members: &[WeightedNode<N>],
    shard_count: u32,
    owner_of: impl Fn(usize) -> Option<&'a N>,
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

    // Shards stay with their owner up to its capacity. Those that rank it lowest are evicted first.
    let mut assignment: Vec<Option<usize>> = vec![None; shard_count as usize];
    let mut existing: Vec<_> = (0..shard_count as usize)
        .filter_map(|shard| Some((shard, index_of(owner_of(shard)?)?)))
        .collect();
    existing.sort_by_key(|(shard, index)| {
        let rank = preferences[*shard]
            .iter()
            .position(|candidate| candidate == index);
        (rank, *shard)
    });

    for (shard, index) in existing {
        if loads[index].assigned < loads[index].max {
            assignment[shard] = Some(index);
            loads[index].assigned += 1;
        }
    }

    for (shard, preferences) in preferences.iter().enumerate() {
        if assignment[shard].is_none() {
            // Fill underloaded nodes first, or more shards would have to move later.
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

    assignment
        .into_iter()
        .flatten()
        .map(|index| members[index].node.clone())
        .collect()
}

/// Moves shards from nodes above their minimum load to nodes below it.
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
                // Prefer the donor with the largest surplus, then the shard that ranks the
                // recipient highest.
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
