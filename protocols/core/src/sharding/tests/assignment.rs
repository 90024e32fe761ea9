//! Properties of shard assignment under membership and weight changes.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::sharding::rebalance::rebalance_partitions;

fn members(weights: &BTreeMap<u8, u32>) -> Vec<WeightedNode<u8>> {
    let members = weights.iter();
    members
        .map(|(node, weight)| WeightedNode {
            node: *node,
            weight: *weight,
        })
        .collect()
}

fn shard_counts(assignment: &[u8]) -> BTreeMap<u8, u32> {
    assignment.iter().fold(BTreeMap::new(), |mut counts, node| {
        *counts.entry(*node).or_default() += 1;
        counts
    })
}

fn any_hashing() -> impl Strategy<Value = Hashing> {
    prop_oneof![Just(Hashing::Rendezvous), Just(Hashing::Ring(20))]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn rebalance_is_proportional_to_weight_and_moves_few_shards(
        hashing in any_hashing(),
        weights in proptest::collection::vec(1..4_u32, 1..9),
        changes in proptest::collection::vec((0..9_u8, 0..4_u32), 1..8),
    ) {
        const SHARDS: u32 = 256;
        let mut weights: BTreeMap<u8, u32> = (0..).zip(weights).collect();
        let mut old = rebalance(&members(&weights), SHARDS, &[], hashing);
        for (node, weight) in changes {
            let before = weights.clone();
            match weight {
                0 => drop(weights.remove(&node)),
                weight => drop(weights.insert(node, weight)),
            }
            let new = rebalance(&members(&weights), SHARDS, &old, hashing);
            if weights.is_empty() {
                prop_assert!(new.is_empty());
                old = new;
                continue;
            }
            prop_assert_eq!(new.len(), SHARDS as usize);
            let (total_weight, counts): (u32, _) = (weights.values().sum(), shard_counts(&new));
            for (node, weight) in &weights {
                let fair_share = f64::from(SHARDS) * f64::from(*weight) / f64::from(total_weight);
                let owned = f64::from(counts.get(node).copied().unwrap_or_default());
                prop_assert!(
                    (owned - fair_share).abs() <= fair_share * 0.1 + 1.0,
                    "expected about {1} shards, got {0}", owned, fair_share
                );
            }
            // The number of moved shards is bounded by the change in the node's fair share.
            let is_change = !old.is_empty() && before != weights;
            let weight_fraction = |weights: &BTreeMap<u8, u32>| {
                let total_weight: u32 = weights.values().sum();
                f64::from(weights.get(&node).copied().unwrap_or_default())
                    / f64::from(total_weight.max(1))
            };
            let max_moved_fraction =
                (weight_fraction(&weights) - weight_fraction(&before)).abs() * 1.1 + 0.1 + 0.04;
            let moved = old.iter().zip(&new).filter(|(old, new)| old != new).count();
            let moved_fraction = moved as f64 / f64::from(SHARDS);
            prop_assert!(
                !is_change || moved_fraction <= max_moved_fraction,
                "moved fraction {} exceeds the limit {}", moved_fraction, max_moved_fraction
            );
            prop_assert_eq!(rebalance(&members(&weights), SHARDS, &new, hashing), new.clone());
            old = new;
        }
    }
}

#[test]
fn only_shards_of_the_leaving_node_move() {
    let five: BTreeMap<u8, u32> = (0..5).map(|node| (node, 1)).collect();
    let old = rebalance(&members(&five), 1_000, &[], Hashing::default());
    let mut leaving = members(&five);
    leaving[2].weight = 0;

    let new = rebalance(&leaving, 1_000, &old, Hashing::default());
    for (old, new) in old.iter().zip(&new) {
        assert!(old == new || *old == 2, "needless move from {old} to {new}");
        assert_ne!(*new, 2);
    }
}

#[test]
fn keys_are_spread_evenly() {
    let mut counts = [0_u32; 10];
    for key in 0..10_000 {
        counts[shard_of(&format!("account-{key}"), 10) as usize] += 1;
    }

    assert!(
        counts.iter().all(|count| (900..1_100).contains(count)),
        "{counts:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn nodes_get_balanced_shares_of_few_partitions(
        weights in proptest::collection::vec(1..4_u32, 2..24),
        starts in proptest::collection::btree_set(1..256_u32, 1..6),
    ) {
        let config = ShardingConfig {
            partition_starts: starts.iter().copied().collect(),
            ..ShardingConfig::default()
        };
        let all = members(&(0..).zip(weights).collect());
        let mut old = Vec::new();
        // The nodes join one by one, and then the first one leaves.
        let joins = (1..=all.len()).map(|count| &all[..count]);
        for members in joins.chain([&all[1..]]) {
            let new = rebalance_partitions(members, &config, |shard| old.get(shard));
            prop_assert_eq!(new.len(), 256);
            prop_assert_eq!(&rebalance_partitions(members, &config, |shard| new.get(shard)), &new);
            let partitions = (0..).map(|shard| starts.range(..=shard).count());
            let pairs: BTreeSet<_> = new.iter().zip(partitions).collect();
            prop_assert!(pairs.len() <= members.len() + starts.len(), "{:?}", pairs);
            let total_weight: u32 = members.iter().map(|member| member.weight).sum();
            for member in members {
                let fair_share = 256.0 * f64::from(member.weight) / f64::from(total_weight);
                let owned = new.iter().filter(|owner| **owner == member.node).count() as f64;
                // The interval is rounded, and so is the share of each partition at its ends.
                prop_assert!((owned - fair_share).abs() <= fair_share * 0.1 + 3.0);
            }
            // Besides the node's own share, at most that much crosses each boundary.
            let moved = old.iter().zip(&new).filter(|(old, new)| old != new).count() as f64;
            let share = 256.0 * 3.0 / f64::from(total_weight) + 4.0;
            prop_assert!(moved <= share * (starts.len() + 1) as f64, "{} moved", moved);
            old = new;
        }
    }
}
