//! Everything that can go wrong, and what is to come of it all the same.

use greenroom_sim::{Counts, Fault, Link, Mix, NodeId, Schedule, for_schedules, for_seeds};

use super::cluster::Cluster;
use super::*;

/// Nodes that go through these faults, and all want something else again and again.
fn trouble(seed: u64, faults: &Schedule, nodes: u32) -> Counts {
    let link = Link::datagram(ms(1)..ms(20)).loss(0.1).duplicates(0.1);
    let mut cluster = Cluster::new(seed, nodes, link);
    cluster.world.follow(faults);
    for round in 0..20 {
        cluster.propose(NodeId((seed + round * round) as u32 % nodes));
        cluster.run(ms(20));
    }
    cluster.world.heal();
    cluster.revive();
    (0..nodes).for_each(|node| cluster.propose(NodeId(node)));
    // Where just enough are left, each message that is lost costs up to three seconds.
    cluster.expect_agreement(ms(30_000));
    cluster.world.counts()
}

#[test]
fn one_value_is_chosen_whatever_goes_wrong() {
    for (nodes, seeds) in [(3, 2_000), (5, 1_000), (4, 300)] {
        // Crashes above all: who has forgotten what is chosen wants something else.
        let mix = Mix::everything(nodes, ms(400))
            .with(6, |draw| Fault::Crash(draw.node()))
            .with(6, |draw| Fault::TornWrite(draw.node()))
            .with(3, |draw| Fault::Partition(draw.side()));
        let counts = for_schedules(0..seeds, &mix, |seed, faults| trouble(seed, faults, nodes));
        // `GREENROOM_SEEDS` overrides `seeds`.
        let runs = counts["run"];
        counts.require([("crash", 4 * runs), ("partition", runs / 2)]);
    }
}

#[test]
fn those_who_hinder_each_other_come_to_an_end() {
    for_seeds(0..200, |seed| {
        // So far apart that each has time to go past the one before.
        let mut cluster = Cluster::new(seed, 5, Link::datagram(ms(100)..ms(110)));
        for node in 0..5 {
            cluster.propose(NodeId(node));
            cluster.run(ms(100));
        }
        cluster.expect_agreement(ms(5_000));
    });
}
