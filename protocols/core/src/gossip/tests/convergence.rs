//! Convergence and failure detection in simulated clusters.

use greenroom_support::effort;

use super::*;

#[test]
fn cluster_converges_and_detects_an_unreachable_node() {
    for_seeds(0..6, |seed| {
        let mut cluster = Cluster::new(seed, 20, 0.05);
        let all: BTreeSet<_> = (0..20).map(name).collect();
        for node in 0..20 {
            assert_eq!(cluster.names(node), all, "node {node}");
        }

        cluster.partition_for(&[7], secs(60));
        let rest: BTreeSet<_> = (0..20).filter(|node| *node != 7).map(name).collect();
        for node in (0..20).filter(|node| *node != 7) {
            assert_eq!(cluster.names(node), rest, "node {node}");
        }
    });
}

#[test]
fn healed_partition_merges_and_only_the_minority_rejoins() {
    for_seeds(effort::seeds(0..6), |seed| {
        let mut cluster = Cluster::new(seed, 12, 0.0);
        let before = cluster.view(0);
        cluster.partition_for(&[0, 1, 2, 3], secs(120));
        assert_eq!(cluster.names(0).len(), 4);
        assert_eq!(cluster.names(11).len(), 8);

        cluster.run(secs(400));
        let after = cluster.view(0);
        assert_eq!(after.len(), 12);

        for node in 1..12 {
            assert_eq!(cluster.view(node), after, "node {node}");
        }

        // Only the minority side has new generations.
        let unchanged: BTreeSet<_> = before.intersection(&after).map(|(name, _)| name).collect();
        assert_eq!(
            unchanged,
            (4..12).map(name).collect::<Vec<_>>().iter().collect()
        );
    });
}

#[test]
fn packet_loss_alone_marks_no_member_down() {
    let mut suspected = 0;
    for_seeds(effort::seeds(0..4), |seed| {
        let mut cluster = Cluster::new(seed, 12, 0.1);
        for (_, _, event) in cluster.run(secs(400)) {
            match event {
                MembershipEvent::Suspect(_) => suspected += 1,
                MembershipEvent::Refuted(_) => {}
                other => panic!("{other:?}"),
            }
        }
    });

    if effort::IS_FULL {
        assert!(suspected > 0, "expected packet loss to cause suspicions");
    }
}

#[test]
fn graceful_leave_is_seen_by_all_members() {
    let mut cluster = Cluster::new(3, 10, 0.05);
    cluster.input(4, Input::Leave);
    cluster.run(secs(60));

    for node in (0..10).filter(|node| *node != 4) {
        let state = cluster.gossip(node).state(&name(4));
        assert_eq!(state, Some(MemberState::Left), "node {node}");
    }
}

#[test]
fn simulation_is_deterministic_for_a_seed() {
    let trace_hash = |seed| Cluster::new(seed, 8, 0.1).world.trace_hash();
    assert_eq!(trace_hash(5), trace_hash(5));
    assert_ne!(trace_hash(5), trace_hash(6));
}
