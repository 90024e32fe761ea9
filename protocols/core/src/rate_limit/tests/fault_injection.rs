//! The bound on overshoot under random faults, and the recovery from them.

use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_sim::{Coverage, Fault, FaultMix, NodeId, Schedule, for_schedules};
use greenroom_support::effort;

use super::cluster::{Cluster, NODES, excess_bound, name, skewed};
use crate::rate_limit::GlobalRateLimitConfig;
use crate::test_support::ms;

const FAULT_SECONDS: u64 = 9;

fn scenario(seed: u64, schedule: &Schedule) -> Coverage {
    let mut rng = SeededRng::new(seed);
    let rate = [10, 50, 300][rng.random_below(3) as usize];
    let mut config = GlobalRateLimitConfig::per_second(rate).burst(rate >> rng.random_below(2));

    // Either setting keeps a partition within the limit, but only `min_nodes` survives a restart.
    let is_crash = |fault: &Fault| matches!(fault, Fault::Crash(_));
    if schedule.into_iter().any(|next| is_crash(&next.fault)) {
        config = config.min_nodes(NODES as u32).reclaim_after(Duration::ZERO);
    }

    let mut cluster = Cluster::new(seed, &config);
    let mut coverage = Coverage::default();
    cluster.run([0.0; NODES], ms(500));
    cluster.world.apply_schedule(schedule);

    let mut load = [0.0; NODES];
    for _ in 0..FAULT_SECONDS * 2 {
        match rng.random_below(8) {
            0 => load = [0.0; NODES],
            1 => load = [2.0; NODES],
            2 => load = skewed(3.0, rng.random_below(NODES as u64) as usize),
            _ => {}
        }

        cluster.run(load, ms(500));
        let nodes = cluster.world.nodes();
        let coordinators =
            nodes.filter(|(id, node)| *node.machine.coordinator() == name(id.index()));
        coverage.add("several coordinators", (coordinators.count() > 1).into());
    }

    cluster.world.heal();
    let mut expected = 1.0;
    if rng.random_bool(0.5) {
        cluster.world.inject(Fault::Removal(NodeId(0)));
        expected = 0.8;
    }

    let load = skewed(3.0, 1 + rng.random_below(4) as usize);
    cluster.run(load, ms(1_500));
    let admitted = cluster.total(load, ms(4_000));

    // The interval can end with permits that the nodes have not used yet.
    let unused = 2.0 * NODES as f64 / (4.0 * f64::from(rate));
    assert!(
        admitted >= 0.95 * expected - unused,
        "admitted {admitted} of the limit after the faults, instead of {expected}"
    );

    coverage += cluster.world.coverage();
    let initial_batch = config.burst / 2 / NODES as u32 + config.max_cost;
    let bound = excess_bound(&config) + coverage["restart"] as f64 * f64::from(initial_batch);
    let excess = cluster.max_excess;
    assert!(
        excess <= bound,
        "exceeded the rate by {excess} permits, more than {bound}"
    );

    coverage.add(
        "burst used",
        (excess >= 0.8 * f64::from(config.burst)).into(),
    );

    coverage
}

#[test]
fn overshoot_is_bounded_under_random_faults() {
    let mix = FaultMix::new(NODES as u32, Duration::from_secs(FAULT_SECONDS))
        .with(2, |sampler| Fault::Crash(sampler.node()))
        .with(3, |sampler| Fault::Pause(sampler.node()))
        .with(4, |sampler| Fault::Clog(sampler.node(), sampler.node()))
        .with(6, |sampler| Fault::Partition(sampler.partition_side()))
        .with(2, |sampler| Fault::OneWay(sampler.partition_side()))
        .with(1, |sampler| {
            Fault::Bridge(sampler.node(), sampler.partition_side())
        })
        .with(1, |sampler| {
            Fault::ClockDrift(sampler.node(), sampler.integer(-500..500))
        });

    let coverage = for_schedules(effort::seeds(0..100), &mix, scenario);

    if effort::IS_FULL {
        let runs = coverage["run"];
        coverage.require([
            ("restart", runs / 2),
            ("pause", runs / 2),
            ("partition", runs),
            ("lost", runs),
            ("several coordinators", runs / 4),
            ("burst used", runs / 4),
        ]);
    }
}
