//! Tests of the conditions under which the limit changes.

use std::collections::VecDeque;

use greenroom_support::effort;
use proptest::prelude::*;
use tokio::time::advance;

use super::*;

/// A limiter core with the permits of its calls in flight, oldest first.
struct Harness {
    core: AdaptiveLimiterCore,
    in_flight: VecDeque<AdaptivePermit>,
    now: Duration,
}

impl Harness {
    fn new(config: AdaptiveLimiterConfig) -> Self {
        assert_eq!(config.validate(), Ok(()));
        Self {
            core: AdaptiveLimiterCore::new(config),
            in_flight: VecDeque::new(),
            now: ms(0),
        }
    }

    /// Starts calls until the limit is reached.
    fn saturate(&mut self) {
        while let Ok(permit) = self.core.try_acquire(self.now) {
            self.in_flight.push_back(permit);
        }
        assert_eq!(self.in_flight.len(), self.core.limit());
    }

    fn complete_oldest(&mut self, classification: Classification) {
        let permit = self.in_flight.pop_front().expect("a call is in flight");
        self.core.record(permit, classification, self.now);
    }

    fn complete_all(&mut self, classification: Classification) {
        while !self.in_flight.is_empty() {
            self.complete_oldest(classification);
        }
    }

    /// Runs one saturated window and returns the new limit. Half of the calls complete after
    /// `latency_ms`, and the rest one window later.
    fn run_window(&mut self, latency_ms: u64, classification: Classification) -> usize {
        self.saturate();
        self.now += ms(latency_ms);

        let count = self.in_flight.len();
        for _ in 0..count / 2 {
            self.complete_oldest(classification);
        }

        self.now += ms(100);
        self.complete_all(classification);
        self.core.limit()
    }
}

fn aimd() -> AdaptiveLimiterConfig {
    AdaptiveLimiterConfig::aimd()
}

fn all_algorithms() -> [AdaptiveLimiterConfig; 3] {
    let [vegas, gradient2] = [
        AdaptiveLimiterConfig::vegas(),
        AdaptiveLimiterConfig::gradient2(),
    ];
    [aimd(), vegas, gradient2]
}

#[test]
fn rejects_calls_beyond_limit() {
    let mut harness = Harness::new(aimd().initial_limit(7));
    harness.saturate();
    assert_eq!(harness.core.in_flight(), 7);

    let rejected = harness.core.try_acquire(ms(0));
    assert_eq!(rejected, Err(LimitExceeded { limit: 7 }));

    let permit = harness.in_flight.pop_front().expect("a call is in flight");
    harness.core.cancel(permit);
    assert!(harness.core.try_acquire(ms(0)).is_ok());
}

#[test]
fn successful_window_raises_limit() {
    let mut harness = Harness::new(aimd());
    assert_eq!(
        [0; 3].map(|_| harness.run_window(10, Classification::Success)),
        [21, 22, 23]
    );
}

#[test]
fn slow_window_lowers_aimd_limit() {
    let mut harness = Harness::new(aimd().latency_threshold(ms(100)));
    assert_eq!(harness.run_window(200, Classification::Success), 18);
}

#[test]
fn cancelled_ignored_and_conflicting_calls_do_not_change_limit() {
    for config in all_algorithms() {
        let mut harness = Harness::new(config);
        for _ in 0..100 {
            harness.saturate();
            harness.now += ms(60_000);

            for permit in harness.in_flight.drain(..10) {
                harness.core.cancel(permit);
            }

            harness.complete_all(Classification::Ignored);
            harness.saturate();
            harness.now += ms(60_000);
            harness.complete_all(Classification::Conflict);
        }

        assert_eq!(harness.core.limit(), 20, "{config:?}");
        assert_eq!(harness.core.in_flight(), 0);
    }
}

#[test]
fn concurrent_failures_lower_limit_once() {
    for config in all_algorithms() {
        let mut harness = Harness::new(config.initial_limit(100));
        harness.saturate();

        for _ in 0..10 {
            harness.now += ms(100);
            (0..10).for_each(|_| harness.complete_oldest(Classification::Unknown));
        }

        assert_eq!(harness.core.limit(), 90, "{config:?}");
        assert_eq!(
            harness.run_window(10, Classification::Refused),
            81,
            "failures of newer calls lower the limit again"
        );
    }
}

#[test]
fn failures_below_threshold_do_not_lower_limit() {
    let mut harness = Harness::new(aimd().initial_limit(40));
    for _ in 0..20 {
        harness.saturate();
        harness.complete_oldest(Classification::Unknown);
        harness.now += ms(100);
        harness.complete_all(Classification::Success);
    }

    assert_eq!(harness.core.limit(), 60);
}

#[test]
fn limit_does_not_grow_when_underutilized() {
    let mut harness = Harness::new(aimd().initial_limit(40));
    for calls in [19, 20] {
        for _ in 0..calls {
            harness
                .in_flight
                .push_back(harness.core.try_acquire(harness.now).expect("below limit"));
        }

        harness.complete_oldest(Classification::Success);
        harness.now += ms(100);
        harness.complete_all(Classification::Success);

        let expected = if calls < 20 { 40 } else { 41 };
        assert_eq!(harness.core.limit(), expected, "{calls} calls in flight");
    }
}

#[test]
fn vegas_and_gradient2_periodically_probe_base_latency() {
    for config in [
        AdaptiveLimiterConfig::vegas(),
        AdaptiveLimiterConfig::gradient2(),
    ] {
        let mut harness = Harness::new(config);
        // Run calls with a constant latency of 10 ms for between 50 and 100 windows.
        let limits = (0..800).map(|_| {
            harness.saturate();
            harness.now += ms(10);
            harness.complete_all(Classification::Success);
            harness.core.limit()
        });

        let limits: Vec<_> = limits.collect();
        let halved = |pair: &[usize]| pair[1] * 2 <= pair[0] + 1;
        let probes = limits.windows(2).filter(|pair| halved(pair)).count();
        assert_eq!(probes, 1, "{config:?}: {limits:?}");
        assert!(
            limits.last() >= limits[..500].iter().max(),
            "the limit recovers after the probe: {limits:?}"
        );
    }
}

#[test]
fn full_downstream_queue_lowers_limit_once_per_window() {
    let mut harness = Harness::new(aimd().initial_limit(100));
    let mut observe = |utilization, at| {
        harness.core.observe_queue_utilization(utilization, ms(at));
        harness.core.limit()
    };

    for (utilization, at, expected) in [
        (0.79, 0, 100),
        (f64::NAN, 0, 100),
        (0.8, 0, 90),
        (1.0, 99, 90),
        (1.0, 100, 81),
    ] {
        assert_eq!(observe(utilization, at), expected, "{utilization} at {at}");
    }

    for window in 2..100 {
        observe(f64::INFINITY, window * 100);
    }

    assert_eq!(observe(0.0, 10_000), 4, "the limit stops at the minimum");
}

#[test]
fn stalled_or_backward_clock_does_not_change_limit() {
    for config in all_algorithms() {
        let mut harness = Harness::new(config);
        harness.now = ms(1_000);
        harness.saturate();
        harness.now = ms(0);

        for _ in 0..100 {
            harness.complete_all(Classification::Unknown);
            harness.saturate();
        }

        assert_eq!(harness.core.limit(), 20, "no window has elapsed");
        harness.now = Duration::MAX;
        harness.complete_all(Classification::Success);
    }
}

#[test]
fn zero_latency_calls_grow_limit_by_bounded_steps() {
    for config in all_algorithms() {
        let mut harness = Harness::new(config.limit_range(1..=usize::MAX));
        for _ in 0..20 {
            let before = harness.core.limit();
            for _ in 0..2 {
                harness.saturate();
                harness.complete_all(Classification::Success);
                harness.now += ms(100);
            }

            let after = harness.core.limit();
            assert!(
                after >= before && after < 2 * before + 20,
                "{config:?}: {before} {after}"
            );
        }
    }
}

#[test]
fn invalid_config_is_rejected() {
    let error = |config: AdaptiveLimiterConfig| config.validate().expect_err("config is invalid");
    assert_eq!(
        error(aimd().limit_range(0..=9)).key(),
        "adaptive_concurrency.min_limit"
    );

    let empty = std::ops::RangeInclusive::new(9, 8);
    assert_eq!(
        error(aimd().limit_range(empty)).key(),
        "adaptive_concurrency.max_limit"
    );
    assert_eq!(
        error(aimd().limit_range(30..=40)).key(),
        "adaptive_concurrency.initial_limit"
    );
    assert_eq!(
        error(aimd().window(ms(0))).key(),
        "adaptive_concurrency.window"
    );

    for rate in [0.0, -1.0, 1.1] {
        assert_eq!(
            error(aimd().failure_rate(rate)).key(),
            "adaptive_concurrency.failure_rate"
        );
    }

    assert!(aimd().failure_rate(f64::NAN).validate().is_err());
    assert_eq!(
        error(aimd().latency_threshold(ms(0))).key(),
        "adaptive_concurrency.latency_threshold"
    );
    assert_eq!(
        error(AdaptiveLimiterConfig::vegas().latency_threshold(ms(9))).key(),
        "adaptive_concurrency.latency_threshold"
    );
    assert!(AdaptiveLimiter::new(aimd().limit_range(0..=9)).is_err());
}

#[tokio::test(start_paused = true)]
async fn latency_is_measured_from_acquire_to_record() {
    let limiter = AdaptiveLimiter::new(aimd().latency_threshold(ms(150))).expect("valid config");
    let permits: Vec<_> = (0..20).map_while(|_| limiter.try_acquire().ok()).collect();
    assert_eq!(limiter.in_flight(), 20);

    for (call, permit) in permits.into_iter().enumerate() {
        if call == 0 || call == 1 {
            advance(ms(100)).await;
        }
        limiter.record(permit, Classification::Success);
    }

    assert_eq!((limiter.limit(), limiter.in_flight()), (18, 0));
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Acquire,
    Record(usize, Classification),
    Cancel(usize),
    Observe(f64),
    Wait(u64),
}

fn any_step() -> impl Strategy<Value = Step> {
    let classification = prop_oneof![
        3 => Just(Classification::Success),
        1 => Just(Classification::Unknown),
        1 => Just(Classification::Ignored),
    ];

    let record = (0..50_usize, classification);
    prop_oneof![
        8 => Just(Step::Acquire),
        8 => record.prop_map(|(index, classification)| Step::Record(index, classification)),
        1 => (0..50_usize).prop_map(Step::Cancel),
        1 => (0.0..1.0).prop_map(Step::Observe),
        4 => (0..9_u64).prop_map(Step::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

    #[test]
    fn random_operations_preserve_invariants(
        index in 0..3_usize,
        initial in 4..40_usize,
        steps in prop::collection::vec(any_step(), 0..400),
    ) {
        let config =
            all_algorithms()[index].limit_range(4..=40).initial_limit(initial).window(ms(5));
        let mut core = AdaptiveLimiterCore::new(config);
        // Each permit is stored with the number of decreases observed before its call started.
        let (mut calls, mut decreases) = (Vec::new(), 0);
        let mut now = ms(0);
        for step in steps {
            let before = core.limit();
            let mut may_change = true;
            match step {
                Step::Acquire => {
                    let permit = core.try_acquire(now);
                    prop_assert_eq!(permit.is_ok(), calls.len() < before);
                    calls.extend(permit.map(|permit| (permit, decreases)));
                    may_change = false;
                }
                Step::Record(index, classification) if !calls.is_empty() => {
                    let (permit, decreases_at_start) = calls.swap_remove(index % calls.len());
                    core.record(permit, classification, now);
                    may_change = decreases_at_start == decreases
                        && classification != Classification::Ignored;
                }
                Step::Cancel(index) if !calls.is_empty() => {
                    core.cancel(calls.swap_remove(index % calls.len()).0);
                    may_change = false;
                }
                Step::Observe(utilization) => core.observe_queue_utilization(utilization, now),
                Step::Wait(millis) => now += ms(millis),
                Step::Record(..) | Step::Cancel(_) => {}
            }
            let after = core.limit();
            prop_assert!(may_change || after == before, "{:?}: {} {}", step, before, after);
            decreases += u32::from(after < before);
            prop_assert!((4..=40).contains(&after));
            prop_assert_eq!(core.in_flight(), calls.len());
        }
    }
}

#[test]
fn limit_decreases_only_above_the_exact_failure_rate() {
    for percent in 1..99_u32 {
        for failed in [percent, percent + 1] {
            let config = AdaptiveLimiterConfig::aimd().limit_range(1..=100);
            let config = config.initial_limit(100).window(ms(100));
            let mut harness = Harness::new(config.failure_rate(f64::from(percent) / 100.0));
            harness.saturate();
            (0..failed).for_each(|_| harness.complete_oldest(Classification::Unknown));
            (failed..99).for_each(|_| harness.complete_oldest(Classification::Success));
            harness.now = ms(100);
            harness.complete_oldest(Classification::Success);
            assert_eq!(harness.core.limit() < 100, failed > percent, "{percent}%");
        }
    }
}
