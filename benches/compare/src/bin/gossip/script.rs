//! The life of a cluster that each library goes through, and what is measured in it.

use std::collections::BTreeMap;
use std::mem;

use crate::network::{Condition, Counts, Network, are_separated};
use crate::node::{Millis, Node};

/// The mean time over which the nodes start.
const STARTUP: Millis = 10_000;
const IDLE_WINDOW: Millis = 180_000;

/// What has not happened within this time counts as never.
const PATIENCE: Millis = 300_000;

/// The number of joins, changes of metadata, and crashes.
const TRIALS: usize = 3;

/// The samples of each measure. A time that never came is infinite.
#[derive(Default)]
pub struct Measurements(BTreeMap<&'static str, Vec<f64>>);

impl Measurements {
    fn record(&mut self, measure: &'static str, value: f64) {
        self.0.entry(measure).or_default().push(value);
    }

    fn record_time(&mut self, measure: &'static str, time: Option<Millis>) {
        self.record(
            measure,
            time.map_or(f64::INFINITY, |time| time as f64 / 1e3),
        );
    }

    /// Returns the median of each measure. In JSON, an infinite one is `null`.
    pub fn medians(mut self) -> BTreeMap<&'static str, f64> {
        let medians = self.0.iter_mut().map(|(measure, samples)| {
            samples.sort_by(f64::total_cmp);
            (*measure, samples[samples.len() / 2])
        });
        medians.collect()
    }
}

pub fn run<N: Node>(size: usize, condition: Condition, seed: u64, results: &mut Measurements) {
    let mut network = Network::<N>::new(size, TRIALS, seed);
    for node in 0..size {
        network.start(node);
        network.wait_up_to(2 * STARTUP / size as Millis + 1);
    }

    let formed = network.time_until(3 * PATIENCE, |_, _, belief| belief.is_up);
    assert!(formed.is_some(), "the cluster forms on a healthy network");
    network.wait(30_000);
    network.condition = condition;

    idle(&mut network, size, results);
    for trial in 0..TRIALS {
        replace_node(&mut network, size - 1 - trial, size + trial, results);
    }
    split_and_heal(&mut network, results);
}

fn idle<N: Node>(network: &mut Network<N>, size: usize, results: &mut Measurements) {
    network.counts = Counts::default();
    network.wait(IDLE_WINDOW);

    let counts = mem::take(&mut network.counts);
    let node_seconds = (size as Millis * IDLE_WINDOW / 1_000) as f64;
    results.record("packets_per_s", counts.packets as f64 / node_seconds);
    results.record("bytes_per_s", counts.bytes as f64 / node_seconds);
    results.record("false_deaths", counts.false_deaths as f64);
}

/// Starts `newcomer`, then changes the metadata of `veteran`, and then crashes it.
fn replace_node<N: Node>(
    network: &mut Network<N>,
    veteran: usize,
    newcomer: usize,
    results: &mut Measurements,
) {
    // The random part keeps the events from always falling at one point of a library's period.
    let pause = |network: &mut Network<N>| {
        network.wait(5_000);
        network.wait_up_to(1_000);
    };

    pause(network);
    network.start(newcomer);
    let time = network.time_until(PATIENCE, |_, subject, belief| {
        subject != newcomer || belief.is_up
    });
    results.record_time("join_s", time);

    pause(network);
    network.change_metadata(veteran);
    let time = network.time_until(PATIENCE / 10, |_, subject, belief| {
        subject != veteran || belief.has_new_metadata
    });
    results.record_time("metadata_s", time);

    pause(network);
    network.crash(veteran);
    results.record_time("crash_s", network.time_until_dropped(PATIENCE, veteran));
}

fn split_and_heal<N: Node>(network: &mut Network<N>, results: &mut Measurements) {
    network.is_partitioned = true;
    let time = network.time_until(PATIENCE, |observer, subject, belief| {
        !(are_separated(observer, subject) && belief.is_up)
    });
    results.record_time("split_s", time);

    network.wait_up_to(60_000);
    network.is_partitioned = false;
    network.counts = Counts::default();
    results.record_time(
        "heal_s",
        network.time_until(PATIENCE, |_, _, belief| belief.is_up),
    );
    results.record(
        "false_deaths_in_healing",
        network.counts.false_deaths as f64,
    );
}
