//! Safety and liveness of Paxos under random faults.

use greenroom_sim::{Coverage, Fault, FaultMix, Link, NodeId, Schedule, for_schedules, for_seeds};
use greenroom_support::effort;

use super::cluster::Cluster;
use super::*;

/// Runs a cluster through `faults` while its nodes keep proposing distinct values.
fn run_with_faults(seed: u64, faults: &Schedule, nodes: u32) -> Coverage {
    let link = Link::datagram(ms(1)..ms(20)).loss(0.1).duplicates(0.1);
    let mut cluster = Cluster::new(seed, nodes, link);
    cluster.world.apply_schedule(faults);

    for round in 0..20 {
        cluster.propose(NodeId((seed + round * round) as u32 % nodes));
        cluster.run(ms(20));
    }

    cluster.world.heal();
    cluster.restart_failed();
    (0..nodes).for_each(|node| cluster.propose(NodeId(node)));

    // If only a bare majority remains, each lost message costs up to three seconds.
    cluster.expect_agreement(ms(30_000));
    cluster.world.coverage()
}

#[test]
fn one_value_is_chosen_under_random_faults() {
    for (nodes, seeds) in [(3, 2_000), (5, 1_000), (4, 300)] {
        // Favor crashes: a restarted node has forgotten the chosen value and proposes another.
        let mix = FaultMix::all(nodes, ms(400))
            .with(6, |sampler| Fault::Crash(sampler.node()))
            .with(6, |sampler| Fault::TornWrite(sampler.node()))
            .with(3, |sampler| Fault::Partition(sampler.partition_side()));
        let coverage = for_schedules(effort::seeds(0..seeds), &mix, |seed, faults| {
            run_with_faults(seed, faults, nodes)
        });

        if effort::IS_FULL {
            // `GREENROOM_SEEDS` overrides `seeds`.
            let runs = coverage["run"];
            coverage.require([("crash", 4 * runs), ("partition", runs / 2)]);
        }
    }
}

#[test]
fn dueling_proposers_reach_agreement() {
    for_seeds(0..200, |seed| {
        // With this latency and spacing, each proposer can preempt the previous one.
        let mut cluster = Cluster::new(seed, 5, Link::datagram(ms(100)..ms(110)));
        for node in 0..5 {
            cluster.propose(NodeId(node));
            cluster.run(ms(100));
        }
        cluster.expect_agreement(ms(5_000));
    });
}
