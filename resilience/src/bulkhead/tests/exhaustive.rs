//! Explores every interleaving for a small bulkhead: two permits, two queue slots, four callers.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::BulkheadConfig;
use super::model::{ModelHarness, Step};

const CALLERS: usize = 4;

/// Returns a configuration with a `max_wait` of two ticks, so that waiters can have different
/// remaining times.
fn small_config() -> BulkheadConfig {
    BulkheadConfig::max_concurrent_calls(2)
        .max_queued(2)
        .max_wait(Duration::from_millis(2))
}

/// Visits every state reachable through `steps` once, checks that it drains cleanly, and returns
/// the number of states.
fn explore(config: &BulkheadConfig, steps: &[Step]) -> usize {
    let start = ModelHarness::new(config, CALLERS);
    let mut seen = BTreeSet::from([start.state_key()]);
    let mut frontier = vec![start];
    while let Some(harness) = frontier.pop() {
        harness.clone().drain();
        for &step in steps {
            let mut next = harness.clone();
            if next.step(step) && seen.insert(next.state_key()) {
                frontier.push(next);
            }
        }
    }

    seen.len()
}

/// Returns all possible steps for callers with `priorities`, plus a resize to each of `limits`.
fn steps(priorities: [u8; CALLERS], limits: &[usize]) -> Vec<Step> {
    let mut steps = vec![Step::Tick(1)];
    for (caller, priority) in priorities.into_iter().enumerate() {
        steps.extend([
            Step::Acquire(caller, priority),
            Step::Release(caller),
            Step::Poll(caller),
            Step::Cancel(caller),
        ]);
    }

    steps.extend(limits.iter().map(|&limit| Step::Resize(limit)));
    steps
}

#[test]
fn all_interleavings_with_equal_priority_match_model() {
    let steps = steps([0; CALLERS], &[]);
    assert!(explore(&small_config(), &steps) > 1_000);
    assert!(explore(&small_config().lifo(), &steps) > 1_000);
}

#[test]
fn all_interleavings_with_mixed_priorities_match_model() {
    let steps = steps([0, 0, 1, 3], &[]);
    assert!(explore(&small_config(), &steps) > 1_000);
    assert!(explore(&small_config().lifo(), &steps) > 1_000);
}

#[test]
#[ignore = "slow"]
fn all_interleavings_with_resizing_match_model_slow() {
    let steps = steps([0, 0, 2, 2], &[1, 2]);
    let single_permit = BulkheadConfig::max_concurrent_calls(1)
        .max_queued(2)
        .max_wait(Duration::from_millis(1));
    assert!(explore(&single_permit, &steps) > 1_000);
    assert!(explore(&single_permit.lifo(), &steps) > 1_000);
}
