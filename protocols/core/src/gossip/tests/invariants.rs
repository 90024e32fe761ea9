//! Scalability and convergence under faults. Every [`Cluster`] run also checks that no generation
//! returns after it was declared down.

use greenroom_sim::{Coverage, Fault, FaultMix, for_schedules};
use greenroom_support::effort;

use super::*;

const fn max_cluster_size() -> usize {
    effort::cases(1_000) as usize
}

#[test]
fn crash_detection_time_is_logarithmic_in_cluster_size() {
    // The minimum suspicion timeouts are 4, 4, 6.4, 8 and 9.9 s. Each limit adds a few probe
    // intervals for detection.
    for (count, seeds, timeout_secs) in [
        (3, 20, 8),
        (10, 20, 10),
        (40, 4, 13),
        (100, 2, 14),
        (300, 1, 16),
        (1_000, 1, 18),
    ] {
        if count > max_cluster_size() {
            break;
        }

        for_seeds(effort::seeds(0..seeds), |seed| {
            let mut cluster = Cluster::converged(seed, count, 0.05, GossipConfig::default());
            cluster.crash(1);
            let rest: Vec<_> = (0..count).filter(|node| *node != 1).collect();
            let before = cluster.messages_sent();
            let elapsed = cluster.run_until_converged(&rest, secs(timeout_secs));
            let sent =
                (cluster.messages_sent() - before) as f64 / count as f64 / elapsed.as_secs_f64();

            // Gossip rounds send 15 messages per second while updates are queued, and probes send
            // 2.
            assert!(sent < 17.0, "too many messages per node per second: {sent}");
        });
    }
}

#[test]
fn per_node_bandwidth_is_independent_of_cluster_size() {
    for count in [10, 100, 1_000] {
        if count > max_cluster_size() {
            break;
        }

        let mut cluster = Cluster::converged(1, count, 0.0, GossipConfig::default());
        cluster.run(secs(5));
        let before = cluster.mean_bytes_sent();
        cluster.run(secs(10));

        let bytes = (cluster.mean_bytes_sent() - before) / 10.0;
        assert!((50.0..110.0).contains(&bytes), "{bytes} bytes per second");
    }
}

#[test]
fn node_paused_past_suspicion_timeout_rejoins_with_new_generation() {
    for_seeds(0..12, |seed| {
        let mut cluster = Cluster::converged(seed, 10, 0.05, GossipConfig::default());
        let before = cluster.view(0);
        cluster.inject_for(&Fault::Pause(cluster.nodes[1]), secs(60));
        assert_eq!(cluster.names(0).len(), 9);

        let all: Vec<_> = (0..10).collect();
        cluster.run_until_converged(&all, secs(60));
        let after = cluster.view(0);
        let rejoined = after.difference(&before).map(|(name, _)| name.clone());
        assert_eq!(rejoined.collect::<Vec<_>>(), [name(1)]);
    });
}

#[test]
fn cluster_reforms_through_seeds_after_full_restart() {
    for_seeds(0..10, |seed| {
        let mut cluster = Cluster::converged(seed, 10, 0.05, GossipConfig::default());
        // All nodes restart at once, each with one other node as its seed.
        (0..10).for_each(|node| cluster.restart(node, &[(node + 3) % 10]));
        let all: Vec<_> = (0..10).collect();
        cluster.run_until_converged(&all, secs(10));
    });
}

#[test]
fn seed_that_starts_late_is_discovered() {
    let mut cluster = Cluster::converged(1, 2, 0.0, GossipConfig::default());
    (0..2).for_each(|node| cluster.crash(node));
    cluster.run(secs(1));

    // The node's first seed is its own address.
    cluster.restart(1, &[1, 0]);
    cluster.run(secs(100));
    assert_eq!(cluster.names(1).len(), 1);

    cluster.restart(0, &[]);
    cluster.run_until_converged(&[0, 1], secs(5));
}

/// Checks that clusters of `count` nodes converge after random faults.
fn run_with_faults(count: u32, seeds: u64) -> Coverage {
    let mix = FaultMix::all(count, secs(90)).with(2, |sampler| {
        Fault::ClockJump(sampler.node(), sampler.duration(secs(1)..secs(3_600)))
    });
    for_schedules(0..seeds, &mix, |seed, schedule| {
        let count = count as usize;
        let mut cluster = Cluster::converged(seed, count, 0.03, GossipConfig::default());
        cluster.world.apply_schedule(schedule);
        cluster.run(secs(90));

        let up: Vec<_> = cluster
            .world
            .nodes()
            .map(|(node, _)| node.index())
            .collect();
        cluster.run_until_converged(&up, secs(240));

        for node in up {
            let gossip = cluster.gossip(node);
            assert!(gossip.table.known_count() <= count);
            gossip.table.check_invariants();
            gossip.updates.check_invariants();
        }

        cluster.world.coverage()
    })
}

#[test]
fn membership_converges_under_random_faults() {
    let mut coverage = Coverage::default();
    for (count, seeds) in [(3, 40), (7, 20), (20, 4)] {
        coverage += run_with_faults(count, seeds);
    }

    let faults = [
        "crash",
        "removal",
        "pause",
        "clog",
        "partition",
        "one way",
        "clock jump",
    ];

    coverage.require(faults.map(|fault| (fault, 10)));
}

#[test]
fn thousand_node_cluster_converges_after_faults() {
    run_with_faults(100, 1).require([("partition", 1)]);
    if !effort::IS_FULL {
        return;
    }

    let coverage = run_with_faults(1_000, 1);
    coverage.require([("bridge", 1), ("clog", 1), ("crash", 1), ("pause", 1)]);
}
