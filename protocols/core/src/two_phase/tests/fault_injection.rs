//! Atomicity and termination under injected faults.

use greenroom_sim::{Coverage, Fault, FaultMix, Link, NodeId, Schedule, for_schedules, for_seeds};
use greenroom_support::effort;

use super::cluster::Cluster;
use super::*;

fn test_config(seed: u64) -> TwoPhaseConfig {
    TwoPhaseConfig {
        presumption: match seed % 2 {
            0 => Presumption::Abort,
            _ => Presumption::Commit,
        },
        prepare_timeout: ms(1_000),
        ..TwoPhaseConfig::default()
    }
}

/// Runs 100 transactions under `faults`. One vote in eight is no.
fn run_with_faults(seed: u64, faults: &Schedule) -> Coverage {
    let link = Link::datagram(ms(1)..ms(20)).loss(0.05).duplicates(0.05);
    let config = TwoPhaseConfig {
        // Overload the nodes for every third seed.
        max_in_flight: if seed.is_multiple_of(3) { 6 } else { 5_000 },
        ..test_config(seed)
    };
    let mut cluster = Cluster::new(seed, 3, link, &config);
    cluster.world.apply_schedule(faults);

    for round in 0..100 {
        cluster.begin(
            |node| match (seed + round * 7 + u64::from(node.0) * 3) % 8 {
                0 => Vote::No(NoVoteReason::LockConflict),
                _ => Vote::Yes,
            },
        );
        cluster.run(ms(30));
    }

    cluster.world.heal();
    cluster.run(ms(20_000));
    cluster.check_termination(false);

    let mut coverage = cluster.world.coverage();
    coverage.add("committed", cluster.committed);
    coverage.add("aborted", cluster.aborted);
    coverage
}

#[test]
fn commit_is_atomic_under_random_faults() {
    let mix = FaultMix::new(4, ms(3_000))
        .with(8, |sampler| Fault::Crash(sampler.node()))
        .with(3, |sampler| Fault::Pause(sampler.node()))
        .with(3, |sampler| Fault::Partition(sampler.partition_side()))
        .with(2, |sampler| Fault::OneWay(sampler.partition_side()))
        .with(2, |sampler| {
            Fault::SlowDisk(sampler.node(), sampler.duration(ms(0)..ms(200)))
        });

    let coverage = for_schedules(effort::seeds(0..200), &mix, run_with_faults);

    if effort::IS_FULL {
        coverage.require([("committed", 2_000), ("aborted", 2_000), ("crash", 400)]);
    }
}

#[test]
fn unanimous_yes_always_commits_without_faults() {
    for_seeds(0..10, |seed| {
        let link = Link::datagram(ms(1)..ms(20));
        let mut cluster = Cluster::new(seed, 4, link, &test_config(seed));
        (0..50).for_each(|_| cluster.begin(|_| Vote::Yes));
        cluster.run(ms(2_000));
        cluster.check_termination(true);
        assert_eq!(cluster.committed, 50);
    });
}

#[test]
fn participants_abort_without_coordinator_if_one_has_not_voted() {
    for_seeds(0..20, |seed| {
        let link = Link::datagram(ms(1)..ms(5));
        let mut cluster = Cluster::new(seed, 3, link, &test_config(seed));

        // Participant 3 never receives the prepare request, and the coordinator never recovers.
        cluster.world.inject(Fault::Partition([NodeId(3)].into()));
        cluster.begin(|_| Vote::Yes);
        cluster.run(ms(50));
        cluster.world.inject(Fault::Crash(NodeId(0)));
        cluster.world.clear(&Fault::Partition([NodeId(3)].into()));
        cluster.run(ms(5_000));
        cluster.check_termination(false);
    });
}

#[test]
fn crash_after_any_step_preserves_atomicity() {
    for (presumption, refusing) in
        (0..2).flat_map(|variant| [(variant, None), (variant, Some(NodeId(3)))])
    {
        for step in 1.. {
            let link = Link::datagram(ms(1)..ms(5));
            let mut cluster = Cluster::new(step, 3, link, &test_config(presumption));
            cluster.begin(|node| match refusing == Some(node) {
                true => Vote::No(NoVoteReason::LockConflict),
                false => Vote::Yes,
            });

            if !cluster.crash_after(step) {
                assert!(step > 15, "expected more than 15 steps, got {step}");
                break;
            }

            cluster.run(ms(10_000));
            cluster.check_termination(false);
        }
    }
}
