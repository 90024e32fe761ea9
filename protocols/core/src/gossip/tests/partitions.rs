//! How quickly partitions are noticed and healed, and that neither costs a connected member.

use greenroom_sim::Fault;
use greenroom_support::effort;

use super::*;

/// The time that the guide states for every node to lose the other side of a partition.
const fn stated_time(member_count: usize) -> Duration {
    secs(if member_count <= 10 { 15 } else { 25 })
}

/// Cuts the first `minority` of `count` nodes off, heals the partition, and checks both.
fn split_and_heal(seed: u64, count: usize, minority: usize) {
    let mut cluster = Cluster::converged(seed, count, 0.0, GossipConfig::default());
    cluster.run(Duration::from_millis(seed * 1_300 % 10_000));
    let before = cluster.view(count - 1);

    let cut = Fault::Partition(cluster.nodes[..minority].iter().copied().collect());
    cluster.world.inject(cut.clone());
    let mut lost = vec![BTreeSet::new(); count];
    for (_, observer, event) in cluster.run(stated_time(count)) {
        if let MembershipEvent::Down(members) = event {
            lost[observer].extend(members.iter().map(|member| member.address.index()));
        }
    }

    for (observer, lost) in lost.iter().enumerate() {
        let is_across = |node: &usize| (*node < minority) != (observer < minority);
        let other_side = (0..count).filter(is_across).collect();
        assert_eq!(*lost, other_side, "node {observer} of {minority}/{count}");
    }

    cluster.world.clear(&cut);
    let is_down = |event: &MembershipEvent<_>| matches!(event, MembershipEvent::Down(_));
    let mut events = cluster.run(secs(20));
    events.retain(|(.., event)| is_down(event));
    assert_eq!(events, [], "{minority}/{count}");
    assert!(cluster.has_converged(0..count), "{minority}/{count}");

    let after = cluster.view(0);
    let rejoined: BTreeSet<_> = after.difference(&before).map(|(name, _)| name).collect();
    let expected: BTreeSet<_> = (0..minority).map(name).collect();
    assert_eq!(rejoined, expected.iter().collect());
}

#[test]
fn every_node_loses_just_the_other_side_in_the_stated_time_and_nobody_in_healing() {
    for_seeds(effort::seeds(0..20), |seed| {
        for (count, minority) in [(3, 1), (5, 2), (10, 1), (10, 2), (10, 4), (30, 2), (30, 12)] {
            split_and_heal(seed, count, minority);
        }
    });

    if effort::IS_FULL {
        for minority in [1, 2, 3, 10, 40] {
            split_and_heal(minority as u64, 100, minority);
        }
    }
}

#[test]
fn partition_heals_within_three_seconds() {
    for_seeds(effort::seeds(0..10), |seed| {
        let mut cluster = Cluster::converged(seed, 10, 0.0, GossipConfig::default());
        cluster.partition_for(&[0, 1, 2, 3], secs(20 + seed));
        cluster.run_until_converged(&Vec::from_iter(0..10), secs(3));
    });
}

#[test]
fn single_crash_starts_no_sweep() {
    let mut cluster = Cluster::converged(1, 30, 0.0, GossipConfig::default());
    cluster.crash(7);
    for _ in 0..100 {
        cluster.run(Duration::from_millis(200));
        let mut survivors = (0..30).filter(|node| *node != 7);
        assert!(survivors.all(|node| cluster.gossip(node).sweep.is_none()));
    }
}
