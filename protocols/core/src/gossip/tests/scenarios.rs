//! Regression scenarios from bugs reported in other gossip implementations.

use greenroom_sim::Fault;
use greenroom_support::effort;

use super::cluster::link;
use super::*;

fn node_indexes(count: usize) -> Vec<usize> {
    (0..count).collect()
}

/// A partition that outlasts every suspicion timeout.
const LONG_PARTITION: Duration = secs(100);

/// caio/foca#15: a node that was partitioned for a long time declared all others down and never
/// contacted them again.
#[test]
fn fully_isolated_nodes_reconnect_after_healing() {
    for_seeds(0..5, |seed| {
        let mut cluster = Cluster::converged(seed, 10, 0.05, GossipConfig::default());
        // Isolate every node. None has a seed.
        for node in cluster.nodes.clone() {
            cluster.world.inject(Fault::Partition([node].into()));
        }

        cluster.run(LONG_PARTITION);
        assert!((0..10).all(|node| cluster.names(node).len() == 1));

        cluster.world.heal();
        cluster.run_until_converged(&node_indexes(10), secs(120));
    });
}

/// caio/foca#25: nodes that had declared each other down notified each other in an endless loop.
#[test]
fn mutually_down_partitions_do_not_flood_the_network() {
    for_seeds(effort::seeds(0..2), |seed| {
        let mut cluster = Cluster::converged(seed, 30, 0.0, GossipConfig::default());
        let half = node_indexes(15);
        cluster.partition_for(&half, LONG_PARTITION);

        for second in 0..90 {
            let before = cluster.messages_sent();
            cluster.run(secs(1));
            let sent = cluster.messages_sent() - before;
            assert!(sent < 30 * 30, "{sent} messages in second {second}");
        }

        assert!(cluster.has_converged(node_indexes(30)));
    });
}

/// caio/foca#31: every restart left a stale member behind, so the member list grew without bound.
#[test]
fn restarts_leave_no_stale_members() {
    for_seeds(0..3, |seed| {
        let mut cluster = Cluster::converged(seed, 12, 0.02, GossipConfig::default());
        for node in (0..12).chain(0..12) {
            cluster.crash(node);
            cluster.run(secs(2));
            cluster.restart(node, &[(node + 1) % 12]);
            cluster.run(secs(4));
        }

        cluster.run_until_converged(&node_indexes(12), secs(10));
        assert!((0..12).all(|node| cluster.gossip(node).table.known_count() == 12));
    });
}

/// quickwit-oss/chitchat#155 and #161: nodes removed a dead member at different times and kept
/// relearning it from each other.
#[test]
fn expired_tombstones_do_not_resurrect_members() {
    for_seeds(0..5, |seed| {
        let config = GossipConfig {
            tombstone_timeout: secs(130),
            ..GossipConfig::default()
        };
        let mut cluster = Cluster::converged(seed, 12, 0.05, config);
        cluster.crash(3);
        cluster.run(secs(20));
        cluster.crash(4);
        cluster.run(secs(115));

        // A new node joins while the tombstones are expiring.
        cluster.add_node();
        let seeds = vec![cluster.nodes[0]];
        cluster.input(12, Input::Join(seeds));

        for (_, _, event) in cluster.run(secs(200)) {
            if let MembershipEvent::Joined(member) = event {
                assert!(![3, 4].contains(&member.address.index()));
            }
        }

        for node in (0..13).filter(|node| ![3, 4].contains(node)) {
            assert_eq!(cluster.gossip(node).table.known_count(), 11);
        }
    });
}

/// hashicorp/consul#5567: a few degraded nodes declared hundreds of healthy ones down, which then
/// flapped for minutes.
#[test]
fn degraded_nodes_do_not_bring_healthy_ones_down() {
    for_seeds(effort::seeds(0..2), |seed| {
        let mut cluster = Cluster::converged(seed, 30, 0.0, GossipConfig::default());
        for (degraded, other) in
            (0..3).flat_map(|degraded| (3..30).map(move |other| (degraded, other)))
        {
            let degraded = cluster.nodes[degraded];
            let other = cluster.nodes[other];
            cluster.world.set_link(degraded, other, link(0.5));
            cluster.world.set_link(other, degraded, link(0.8));
        }

        let events = cluster.run(secs(200));
        let sent = cluster.messages_sent();
        assert!(sent < 200 * 30 * 20, "{sent} messages");

        let count = |predicate: fn(usize, &MembershipEvent<NodeId>) -> bool| {
            let events = events
                .iter()
                .filter(|(_, observer, event)| predicate(*observer, event));
            events.count()
        };

        let down_events =
            count(|observer, event| observer < 3 && matches!(event, MembershipEvent::Down(_)));
        assert!(
            down_events > 3,
            "expected degraded nodes to mark peers down"
        );

        // A healthy node rejoins if two degraded nodes both declare it down.
        let rejoins = count(|observer, event| {
            observer >= 3 && matches!(event, MembershipEvent::Rejoining(_))
        });
        assert!(rejoins <= 2, "{rejoins}");
    });
}

/// grafana/dskit#1034: all routes to a node behind a proxy broke at once, so indirect probes failed
/// too.
#[test]
fn briefly_isolated_node_is_not_marked_down() {
    for_seeds(effort::seeds(0..5), |seed| {
        let mut cluster = Cluster::converged(seed, 20, 0.0, GossipConfig::default());
        for node in 0..5 {
            cluster.partition_for(&[node], secs(3));
            for (_, observer, event) in cluster.run(secs(40)) {
                assert!(
                    !matches!(event, MembershipEvent::Down(_)),
                    "{event:?} to {observer}"
                );
            }
        }
    });
}

/// A rack is partitioned just long enough for some, but not all, nodes to declare the other side
/// down.
#[test]
fn rack_partition_rarely_makes_majority_nodes_rejoin() {
    for_seeds(effort::seeds(0..6), |seed| {
        let mut cluster = Cluster::converged(seed, 30, 0.0, GossipConfig::default());
        let rack = node_indexes(8);
        cluster.partition_for(&rack, secs(6 + seed % 6));

        let events = cluster.run(secs(90));
        assert!(cluster.has_converged(node_indexes(30)));

        let others = events.iter().filter(|(_, observer, _)| *observer >= 8);
        let rejoins = others.filter(|(_, _, event)| matches!(event, MembershipEvent::Rejoining(_)));
        assert!(rejoins.count() <= 2);
    });
}

/// Most nodes report a rack failure as one event, not one per failed node.
#[test]
fn rack_failure_is_reported_in_batched_down_events() {
    for_seeds(0..4, |seed| {
        let mut cluster = Cluster::converged(seed, 40, 0.0, GossipConfig::default());
        (0..8).for_each(|node| cluster.crash(node));
        let events = cluster.run(secs(40));
        let mut batch_sizes = events.iter().filter_map(|(_, _, event)| match event {
            MembershipEvent::Down(members) => Some(members.len()),
            _ => None,
        });
        let batches = batch_sizes.clone().count();
        let down_members = batch_sizes.by_ref().sum::<usize>();
        assert_eq!(down_members, 32 * 8);
        assert!(batches < 32 * 3, "too many `Down` events: {batches}");
    });
}
