//! The admitted rate under skewed load, failover and partitions. `--nocapture` prints the figures.

use std::time::Duration;

use greenroom_sim::{Fault, NodeId};

use super::cluster::{Cluster, NODES, excess_bound, skewed};
use crate::rate_limit::{GlobalRateLimitConfig as Config, Input};
use crate::test_support::ms;

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

#[track_caller]
fn assert_within_5_percent(case: &str, admitted: f64, expected: f64) {
    eprintln!("{case}: admitted {admitted:.3} of the limit, expected {expected:.3}");
    let error = (admitted - expected).abs();
    assert!(
        error <= 0.05 * expected,
        "{case}: {admitted} instead of {expected}"
    );
}

#[test]
fn admitted_rate_is_within_5_percent_under_fixed_and_shifting_skew() {
    let configs = [
        (Config::per_second(10), 60),
        (Config::per_second(10).burst(5), 60),
        (Config::per_second(1).burst(5), 300),
        (Config::per_second(1_000), 30),
        (Config::per_second(1_000).burst(500), 30),
        (Config::per_second(100).max_cost(10), 60),
    ];

    for (seed, (config, seconds)) in (0..).zip(configs) {
        for load in [1.5, 10.0] {
            for shift_every in [seconds, 3, 1] {
                let mut cluster = Cluster::new(seed, &config);
                cluster.run(skewed(load, 4), secs(seconds / 6));
                let phases = seconds / shift_every;
                let admitted = (0..phases as usize)
                    .map(|phase| cluster.total(skewed(load, 4 + phase), secs(shift_every)));
                let admitted = admitted.sum::<f64>() / phases as f64;
                let rate = config.permits;
                let burst = config.burst;
                let case = format!("{rate}/s, burst {burst}, load {load}, shift {shift_every} s");
                assert_within_5_percent(&case, admitted, 1.0);
                assert!(cluster.max_excess <= excess_bound(&config), "{case}");
            }
        }
    }
}

#[test]
fn skewed_load_below_the_limit_is_admitted() {
    for (rate, seconds) in [(1_000, 30), (10, 1_000)] {
        let mut cluster = Cluster::new(1, &Config::per_second(rate));
        let admitted = cluster.total(skewed(0.5, 3), secs(seconds));
        assert_within_5_percent(&format!("{rate}/s, load 0.5"), admitted, 0.5);
    }
}

#[test]
fn fractions_of_a_permit_are_pooled() {
    let mut cluster = Cluster::new(1, &Config::per(1, secs(20)));
    let load = [0.0, 0.0, 100.0, 0.0, 0.0];
    cluster.run(load, secs(30));
    assert_within_5_percent("1 per 20 s", cluster.total(load, secs(800)), 1.0);
}

#[test]
fn busy_nodes_share_the_surplus_and_do_not_starve_a_quiet_one() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(seed, &Config::per_second(1_000));
        let admitted = cluster.run([5.0, 0.0, 0.1, 5.0, 0.0], secs(30));
        assert_within_5_percent("quiet node", admitted[2], 0.1);
        assert!(admitted[0].min(admitted[3]) > 0.33, "{admitted:?}");
    }
}

#[test]
fn share_of_a_crashed_coordinator_is_reserved_and_then_reclaimed() {
    let mut cluster = Cluster::new(1, &Config::per_second(1_000));
    let load = [0.0, 0.0, 0.0, 2.0, 0.0];
    cluster.run(load, secs(5));
    cluster.world.inject(Fault::Crash(NodeId(0)));
    cluster.run(load, ms(100));

    let own_share = cluster.total(load, ms(700));
    assert!((0.17..0.23).contains(&own_share), "{own_share}");

    cluster.run(load, ms(400));
    assert_within_5_percent("after failover", cluster.total(load, secs(58)), 0.8);

    cluster.run(load, secs(1));
    assert_within_5_percent("after reclaiming", cluster.total(load, secs(10)), 1.0);
}

#[test]
fn share_of_a_node_that_left_is_reclaimed_after_a_second() {
    let mut cluster = Cluster::new(1, &Config::per_second(1_000));
    cluster.run(skewed(2.0, 1), secs(5));
    cluster.world.input(NodeId(0), Input::Leave);
    cluster.world.inject(Fault::Crash(NodeId(0)));
    cluster.run(skewed(2.0, 1), ms(1_200));
    assert_within_5_percent("left", cluster.total(skewed(2.0, 1), secs(10)), 1.0);
}

#[test]
fn sides_of_a_partition_admit_the_limit_together() {
    let config = Config::per_second(1_000);
    for (config, minority, majority) in [
        (config.clone(), 0.4, 0.6),
        (config.clone().reclaim_after(secs(2)), 0.0, 1.0),
        (config.clone().reclaim_after(secs(2)).min_nodes(3), 0.0, 1.0),
        (config.reclaim_after(secs(2)).min_nodes(5), 0.4, 0.6),
    ] {
        let mut cluster = Cluster::new(1, &config);
        let load: [f64; NODES] = [0.0, 2.0, 0.0, 0.0, 2.0];
        cluster.run(load, secs(2));
        cluster
            .world
            .inject(Fault::Partition([NodeId(0), NodeId(1)].into()));
        cluster.run(load, secs(4));

        let admitted = cluster.run(load, secs(20));
        assert_within_5_percent("minority", admitted[1], minority);
        assert_within_5_percent("majority", admitted[4], majority);

        cluster.world.heal();
        cluster.run(load, secs(1));
        assert_within_5_percent("healed", cluster.total(load, secs(10)), 1.0);
    }
}
