//! Tests of the half-open ramp, which admits a growing fraction of calls.

use super::*;
use crate::breaker::BreakerState;

#[test]
fn ramp_admits_increasing_fractions_then_closes() {
    let config = two_failure_config().half_open(HalfOpen::Ramp(ms(100)));
    let mut harness = Harness::new(config);
    harness.fail(2);
    harness.now += ms(1_000);

    let mut admitted_per_step = Vec::new();
    while admitted_per_step.is_empty() || harness.core.state() == BreakerState::HalfOpen {
        let mut permits: Vec<_> = (0..10_000).filter_map(|_| harness.acquire().ok()).collect();
        admitted_per_step.push(permits.len());
        harness.now += ms(100);

        // Only the last call completes after the step duration, which advances the ramp.
        let last = permits.pop().expect("each step admits at least one call");
        harness.now -= ms(1);
        permits
            .into_iter()
            .for_each(|permit| harness.record(permit, Classification::Success));
        harness.now += ms(1);
        harness.record(last, Classification::Success);
    }

    assert_eq!(admitted_per_step.len(), 6);
    for (admitted, expected) in admitted_per_step
        .into_iter()
        .zip([10.0, 100.0, 500.0, 1e3, 2.5e3, 5e3])
    {
        let deviation = (admitted as f64 - expected).abs();
        assert!(
            deviation < 5.0 * f64::sqrt(expected),
            "expected about {expected} admitted calls, got {admitted}"
        );
    }

    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn ramp_advances_under_low_traffic() {
    let mut harness = Harness::new(two_failure_config().half_open(HalfOpen::Ramp(ms(100))));
    harness.fail(2);
    harness.now += ms(1_000);

    let mut steps = 0;
    while steps == 0 || harness.core.state() == BreakerState::HalfOpen {
        if let Ok(permit) = harness.acquire() {
            harness.record(permit, Classification::Success);
        }

        harness.now += ms(100);
        steps += 1;
        assert!(steps < 30, "the ramp must finish with one call per step");
    }

    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn ramp_advances_when_first_call_hangs() {
    let mut harness = Harness::new(two_failure_config().half_open(HalfOpen::Ramp(ms(100))));
    harness.fail(2);
    harness.now += ms(1_000);

    let _stalled = harness.acquire().expect("the first trial call is admitted");
    for _ in 0..60 {
        harness.now += ms(1_000);
        if let Ok(permit) = harness.acquire() {
            harness.record(permit, Classification::Success);
        }
    }

    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn failure_during_ramp_reopens_breaker() {
    let mut harness = Harness::new(two_failure_config().half_open(HalfOpen::Ramp(ms(100))));
    harness.fail(2);
    harness.now += ms(1_000);
    harness.fail(1);
    assert_eq!(harness.core.state(), BreakerState::Open);
}
