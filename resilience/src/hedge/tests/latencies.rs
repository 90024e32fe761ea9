//! Tests of `LatencyWindow`, including a comparison with a sorted list.

use proptest::prelude::*;

use super::*;
use crate::hedge::latency_window::{LatencyWindow, WINDOW_SIZE};

fn window_of(millis: impl IntoIterator<Item = u64>) -> LatencyWindow {
    let mut latencies = LatencyWindow::new();
    millis
        .into_iter()
        .for_each(|latency| latencies.record(ms(latency)));
    latencies
}

/// Returns the number that a user writes for a percentile. `1.0 - 0.99` is greater than `0.01`.
fn percentile(percent: usize) -> f64 {
    percent as f64 / 100.0
}

/// Rounding matters only if a quantile falls exactly on a sample, which random inputs rarely hit.
#[test]
fn every_percentile_is_exact_for_every_number_of_samples() {
    let mut latencies = window_of(1..20);
    for samples in 20..=WINDOW_SIZE {
        latencies.record(ms(samples as u64));
        for percent in 1..100 {
            let rank = (samples * percent).div_ceil(100);
            let expected = (rank < samples).then(|| ms(rank as u64));
            let found = latencies.quantile(percentile(percent));
            assert_eq!(found, expected, "percentile {percent} of {samples} samples");
        }
    }
}

#[test]
fn quantile_needs_minimum_samples() {
    assert_eq!(window_of(0..19).quantile(0.5), None);
    assert_eq!(window_of(0..20).quantile(0.5), Some(ms(9)));
    assert_eq!(window_of(0..20).quantile(0.95), Some(ms(18)));
    assert_eq!(window_of(0..99).quantile(0.99), None);
    assert_eq!(window_of(0..100).quantile(0.99), Some(ms(98)));
    assert_eq!(window_of(0..20).quantile(0.001), Some(ms(0)));
}

#[test]
fn old_samples_are_evicted() {
    let window = WINDOW_SIZE as u64;
    let changed = (0..window).map(|_| 5).chain((0..window).map(|_| 100));
    assert_eq!(window_of(changed.clone()).quantile(0.01), Some(ms(100)));
    let last_of_old = changed.take(2 * WINDOW_SIZE - 1);
    assert_eq!(window_of(last_of_old).quantile(0.001), Some(ms(5)));
}

#[test]
fn huge_latency_saturates() {
    let mut latencies = window_of(0..19);
    latencies.record(Duration::MAX);
    let longest = Duration::from_nanos(u64::MAX);
    assert_eq!(latencies.quantile(0.95), Some(ms(18)));

    (0..19).for_each(|_| latencies.record(Duration::MAX));
    assert_eq!(latencies.quantile(0.95), Some(longest));
}

proptest! {
    #[test]
    fn quantiles_match_sorted_recent_samples(
        calls in prop::collection::vec(0_u64..200, 0..3 * WINDOW_SIZE),
        slower in 1_usize..100,
    ) {
        let quantile = percentile(100 - slower);
        let mut last: Vec<u64> = calls.iter().rev().take(WINDOW_SIZE).copied().collect();
        last.sort_unstable();
        let slower_count = last.len() * slower / 100;
        let has_enough_samples = last.len() >= 20 && slower_count >= 1;
        let expected =
            has_enough_samples.then(|| ms(last[last.len().saturating_sub(slower_count + 1)]));
        prop_assert_eq!(window_of(calls).quantile(quantile), expected);
    }
}
