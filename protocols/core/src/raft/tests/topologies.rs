//! Network partition tests: nothing commits without a majority, and the group recovers afterwards.

use std::collections::BTreeSet;

use greenroom_sim::check::RegisterOp;
use greenroom_support::effort;

use super::*;

/// Creates a cluster of `voters` voters and elects a leader. Returns the nodes, leader first.
fn cluster_with_leader(seed: u64, voters: u32) -> (Cluster, Vec<NodeId>) {
    let mut cluster = Cluster::new(seed, voters, &RaftConfig::default());
    cluster.expect_progress();
    let leader = cluster.leader().expect("a leader is elected");
    let nodes = (0..voters).map(|offset| NodeId((leader.0 + offset) % voters));
    (cluster, nodes.collect())
}

/// Submits writes to `nodes` for five seconds and returns the number that completed.
fn count_completed_writes(cluster: &mut Cluster, nodes: &[NodeId]) -> u64 {
    let before = cluster.completed;
    for number in 0..50 {
        for node in nodes {
            cluster.invoke(*node, &RegisterOp::Write(number));
        }
        cluster.run(ms(100));
    }

    cluster.completed - before
}

/// Injects `fault` and checks that writes succeed on `writers` and fail on `others`. Then clears
/// the fault and checks recovery.
fn check_availability(cluster: &mut Cluster, fault: &Fault, writers: &[NodeId], others: &[NodeId]) {
    cluster.world.inject(fault.clone());

    // Let in-flight requests finish, and let a leader without a quorum step down.
    cluster.run(ms(2_000));
    assert_eq!(
        count_completed_writes(cluster, others),
        0,
        "writes must not complete without a majority"
    );
    assert!(writers.is_empty() || count_completed_writes(cluster, writers) > 30);

    cluster.world.clear(fault);
    cluster.expect_progress();
    cluster.check_linearizable();
}

#[test]
fn only_a_majority_partition_makes_progress() {
    for_seeds(effort::seeds(0..8), |seed| {
        for (voters, split) in [(5, 2), (5, 3), (4, 2), (3, 1)] {
            let (mut cluster, nodes) = cluster_with_leader(seed, voters);
            let (left, right) = nodes.split_at(split);
            let fault = Fault::Partition(left.iter().copied().collect());
            let (smaller, larger) = match left.len() < right.len() {
                true => (left, right),
                false => (right, left),
            };

            if smaller.len() == larger.len() {
                check_availability(&mut cluster, &fault, &[], &nodes);
            } else {
                check_availability(&mut cluster, &fault, larger, smaller);
            }
        }
    });
}

#[test]
fn leader_is_replaced_after_one_way_partition() {
    for_seeds(effort::seeds(0..8), |seed| {
        let (mut cluster, nodes) = cluster_with_leader(seed, 3);
        let outbound_blocked = Fault::OneWay([nodes[0]].into());
        check_availability(&mut cluster, &outbound_blocked, &nodes[1..], &nodes[..1]);

        let (mut cluster, nodes) = cluster_with_leader(seed, 3);
        let inbound_blocked = Fault::OneWay(nodes[1..].iter().copied().collect());
        check_availability(&mut cluster, &inbound_blocked, &nodes[1..], &nodes[..1]);
    });
}

/// databendlabs/openraft#2080: both sides of a partition could reach one bridge node. The old
/// leader had lost its majority, but still kept that node from voting.
#[test]
fn bridge_partition_elects_a_leader() {
    for_seeds(effort::seeds(0..8), |seed| {
        let (mut cluster, nodes) = cluster_with_leader(seed, 5);
        // The leader reaches only the bridge node, which forms a majority with the others.
        let fault = Fault::Bridge(nodes[1], [nodes[0]].into());
        check_availability(&mut cluster, &fault, &nodes[1..], &nodes[..1]);

        let (mut cluster, nodes) = cluster_with_leader(seed, 5);
        let fault = Fault::Bridge(nodes[2], nodes[..2].iter().copied().collect());
        check_availability(&mut cluster, &fault, &nodes, &[]);
    });
}

#[test]
fn chain_topology_keeps_a_stable_leader() {
    for_seeds(effort::seeds(0..8), |seed| {
        let (mut cluster, nodes) = cluster_with_leader(seed, 5);
        let before = cluster.coverage["election"];
        check_availability(&mut cluster, &Fault::Chain, &nodes, &[]);
        let elections = cluster.coverage["election"] - before;
        assert!(elections <= 3, "{elections} elections");
    });
}

/// Failover takes two timeouts only after a split vote, which should be rare.
#[test]
fn failover_completes_within_two_election_timeouts() {
    let mut failover_times = Vec::new();
    for_seeds(effort::seeds(0..300), |seed| {
        let (mut cluster, nodes) = cluster_with_leader(seed, 3);
        let start = cluster.world.now();
        cluster.world.inject(Fault::Crash(nodes[0]));

        while cluster.leader().is_none() {
            cluster.run(ms(5));
        }
        failover_times.push(cluster.world.now() - start);
    });

    if effort::IS_FULL {
        failover_times.sort_unstable();
        let p99 = failover_times[failover_times.len() * 99 / 100];
        assert!(
            p99 < RaftConfig::default().election_timeout_max * 2,
            "{p99:?}"
        );

        // Failover times are sampled at a resolution of 5 ms.
        let distinct: BTreeSet<_> = failover_times.iter().collect();
        assert!(distinct.len() > 30, "election timeouts must be randomized");
    }
}
