//! Shard handoff under node failures and leader changes.

use greenroom_machine::SeededRng;
use greenroom_sim::{Coverage, Fault, FaultMix, NodeId, Schedule, for_schedules, for_seeds};
use greenroom_support::effort;

use super::cluster::{Cluster, SHARDS};
use super::peer::PeerInput;
use super::*;

/// Returns the length of each leader's term for `seed`.
fn term_length(seed: u64) -> Duration {
    ms([4_000, 8_000, 10_000][seed as usize % 3])
}

fn run_with_faults(seed: u64, faults: &Schedule) -> Coverage {
    let mut cluster = Cluster::new(seed, 5, 0.05);
    cluster.world.apply_schedule(faults);

    for round in 0..40 {
        if round % 8 == 3 {
            let node = NodeId((seed + round) as u32 % 5);
            let weight = (round / 8 % 3) as u32;
            cluster.world.input(node, PeerInput::SetWeight(weight));
        }

        if round % 4 == 1 {
            let healths = [Health::Impaired, Health::Suspect, Health::Healthy];
            let health = healths[(seed / 5 + round) as usize % 3];
            let node = NodeId((seed + round / 4) as u32 % 5);
            cluster.world.input(node, PeerInput::SetHealth(health));
        }

        cluster.run(ms(500), term_length(seed));
    }

    cluster.heal();
    cluster.run(ms(25_000), ms(60_000));
    cluster.expect_balanced();

    let mut coverage = cluster.world.coverage();
    coverage.add("assigned", cluster.assignment_count);
    coverage
}

/// Like [`run_with_faults`], but nodes keep restarting with a short or a long lease.
fn run_with_mixed_leases(seed: u64, faults: &Schedule) -> Coverage {
    let durations = [ms(1_000), ms(9_000)];
    let mut cluster = Cluster::new(seed, 5, 0.05);
    let mut rng = SeededRng::new(seed);
    let mut coverage = Coverage::default();
    cluster.world.apply_schedule(faults);

    for _ in 0..20 {
        let recorded = cluster.shard_map.longest_lease();
        cluster.run(ms(2_000), term_length(seed));
        let now_recorded = cluster.shard_map.longest_lease();
        coverage.add("lowered", u64::from(now_recorded < recorded));
        coverage.add("raised", u64::from(now_recorded > recorded));

        let node = NodeId(rng.random_below(5) as u32);
        cluster.restart_with_lease(node, durations[rng.random_below(2) as usize]);
    }

    cluster.heal();

    // Nodes with different durations serve together.
    cluster.run(ms(45_000), ms(60_000));
    cluster.expect_balanced();
    let duration = durations[seed as usize % 2];
    (0..5).for_each(|node| cluster.restart_with_lease(NodeId(node), duration));
    cluster.run(ms(45_000), ms(60_000));
    assert_eq!(cluster.shard_map.longest_lease(), duration);

    cluster.expect_balanced();
    coverage
}

fn fault_mix() -> FaultMix {
    FaultMix::new(5, ms(20_000))
        .with(5, |sampler| Fault::Crash(sampler.node()))
        .with(5, |sampler| Fault::Pause(sampler.node()))
        .with(3, |sampler| Fault::Partition(sampler.partition_side()))
        .with(3, |sampler| Fault::OneWay(sampler.partition_side()))
        .with(3, |sampler| {
            Fault::ClockDrift(sampler.node(), sampler.integer(-500..500))
        })
}

#[test]
fn no_shard_has_two_owners_under_random_faults() {
    let coverage = for_schedules(effort::seeds(0..60), &fault_mix(), run_with_faults);

    if effort::IS_FULL {
        coverage.require([("assigned", 240), ("crash", 60), ("pause", 60)]);
    }
}

#[test]
fn mixed_lease_durations_are_safe_under_random_faults() {
    let coverage = for_schedules(effort::seeds(0..30), &fault_mix(), run_with_mixed_leases);

    if effort::IS_FULL {
        coverage.require([("lowered", 3), ("raised", 30)]);
    }
}

#[test]
fn shards_are_balanced_and_zero_weight_node_is_drained() {
    for_seeds(0..10, |seed| {
        let mut cluster = Cluster::new(seed, 4, 0.0);
        cluster.run(ms(10_000), ms(60_000));
        cluster.expect_balanced();
        cluster.world.input(NodeId(3), PeerInput::SetWeight(0));
        cluster.run(ms(2_000), ms(60_000));
        assert!(cluster.world.node(NodeId(3)).owned_shards().is_empty());
    });
}

#[test]
fn region_with_expired_lease_evicts_before_accepting_a_grant() {
    let mut region = ShardRegion::new(ms(0), 1, 1, cluster::test_config());
    // The lease lasts 90% of 3 s, measured from when the renewal was sent.
    region.handle(ms(200), RegionInput::Granted(1, grant(1)));
    assert_eq!(region.owned_epoch(ms(2_699), CART, 0), Some(1));
    assert_eq!(region.owned_epoch(ms(2_700), CART, 0), None);

    while region.poll_output().is_some() {}

    // The node was paused past its lease while the grant waited to be processed.
    region.handle(ms(5_000), RegionInput::Granted(2, grant(1)));
    assert_eq!(region.owned_epoch(ms(5_000), CART, 0), None);
    assert_eq!(region.poll_output(), Some(RegionOutput::Evict));

    let mut expected = renewal(1);
    expected.actor_types.clear();
    assert_eq!(
        region.poll_output(),
        Some(RegionOutput::RenewLease(3, expected))
    );

    region.handle(ms(5_001), RegionInput::Granted(3, grant(1)));
    assert_eq!(region.owned_epoch(ms(5_001), CART, 0), Some(1));
}

#[test]
fn late_grant_is_accepted_unless_it_may_predate_an_accepted_one() {
    let mut region = ShardRegion::new(ms(0), 1, 1, cluster::test_config());
    // The second renewal is sent before the first is answered, and may reach the coordinator first.
    region.handle_timeout(ms(1_000));
    region.handle(ms(1_100), RegionInput::Granted(1, grant(2)));
    region.handle(ms(1_200), RegionInput::Granted(2, grant(1)));
    assert_eq!(region.owned_epoch(ms(2_699), CART, 0), Some(2));
    assert_eq!(region.owned_epoch(ms(2_700), CART, 0), None);
}

#[test]
fn shards_of_lost_node_are_reassigned_despite_pending_handoff() {
    let shard_map = assigned_map(|shard| shard % 2);
    let mut coordinator = ShardCoordinator::new(ms(0), 1, shard_map, cluster::test_config());

    // Node 2 joins and triggers moves that no node completes. Then node 1 stops renewing.
    for tick in 0..70 {
        let nodes = 0..3;
        for node in nodes.filter(|node| *node != 1 || tick < 35) {
            coordinator.handle(ms(tick * 100), Input::RenewLease(node, renewal(1)));
        }
    }

    let mut outputs = std::iter::from_fn(|| coordinator.poll_output());
    let assigned = outputs.find_map(|output| match output {
        Output::Assign(ShardMapCommand::Assign(_, targets)) => Some(targets),
        _ => None,
    });
    let assigned = assigned.expect("the lost node's shards are reassigned");
    assert_eq!(assigned[CART].len(), SHARDS as usize / 2);
}

#[test]
fn shards_of_crashed_node_move_shortly_after_lease_expiry() {
    for_seeds(0..10, |seed| {
        let mut cluster = Cluster::new(seed, 4, 0.0);
        cluster.run(ms(10_000), ms(60_000));
        cluster.commit_next_assignment_quickly();
        cluster.world.inject(Fault::Crash(NodeId(3)));
        cluster.run(ms(3_500), ms(60_000));
        cluster.expect_balanced();
    });
}
