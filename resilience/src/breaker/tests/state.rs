//! Unit tests of the circuit breaker state machine.

use super::*;
use crate::backoff::{Backoff, Jitter};
use crate::breaker::{BreakerState, Counts, ManualControl, OnCancel, StateTransition, Window};

#[test]
fn count_window_trips_after_long_success_history() {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::calls(100))
        .min_calls(100);
    let mut harness = Harness::new(config);
    harness.succeed(1_000_000);
    harness.fail(49);
    assert_eq!(harness.core.state(), BreakerState::Closed);

    harness.fail(1);
    assert_eq!(harness.core.state(), BreakerState::Open);
}

#[test]
fn trips_at_min_calls_before_window_is_full() {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::calls(100))
        .min_calls(5);
    let mut harness = Harness::new(config);
    harness.fail(4);
    assert_eq!(harness.core.state(), BreakerState::Closed);

    harness.fail(1);
    assert_eq!(harness.core.state(), BreakerState::Open);
}

#[test]
fn call_admitted_while_closed_does_not_affect_half_open() {
    for classification in [Classification::Success, Classification::Unknown] {
        let mut harness = Harness::new(two_failure_config());
        let slow = [harness.acquire(), harness.acquire()];
        harness.fail(2);
        harness.now += ms(1_000);

        let trial = harness.acquire().expect("the breaker is half-open");
        for permit in slow {
            harness.record(permit.expect("the breaker was closed"), classification);
        }

        assert_eq!(harness.core.state(), BreakerState::HalfOpen);
        harness.record(trial, Classification::Success);
        harness.succeed(1);
        assert_eq!(harness.core.state(), BreakerState::Closed);
    }
}

#[test]
fn half_open_admits_at_most_configured_calls() {
    let mut harness = Harness::new(two_failure_config());
    harness.fail(2);
    harness.now += ms(1_000);

    let admitted: Vec<_> = (0..100_000)
        .filter_map(|_| harness.acquire().ok())
        .collect();
    assert_eq!(admitted.len(), 2);
}

#[test]
fn half_open_timeout_reopens_breaker() {
    let mut harness = Harness::new(two_failure_config().half_open_timeout(ms(300)));
    harness.fail(2);
    harness.now += ms(1_000);

    let hanging = [harness.acquire(), harness.acquire()];
    assert!(hanging.iter().all(Result::is_ok));

    harness.now += ms(299);
    assert_eq!(
        harness.acquire().map_err(|r| r.state),
        Err(BreakerState::HalfOpen)
    );

    harness.now += ms(1);
    let rejection = harness.acquire().expect_err("the breaker has reopened");
    assert_eq!(rejection.state, BreakerState::Open);
    assert_eq!(rejection.retry_after, Some(ms(1_000)));
}

#[test]
fn half_open_does_not_time_out_under_low_traffic() {
    let mut harness = Harness::new(two_failure_config());
    harness.fail(2);
    harness.now += ms(1_000);
    harness.succeed(1);
    harness.now += ms(61_000);

    let last = harness.acquire().expect("one trial permit remains");
    harness.now += ms(1);
    let rejection = harness.acquire().expect_err("no trial permit remains");
    assert_eq!(rejection.state, BreakerState::HalfOpen);

    harness.record(last, Classification::Success);
    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn half_open_tolerates_failures_below_threshold() {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .min_calls(1)
        .open_duration(ms(1_000))
        .half_open(HalfOpen::Calls(4));
    let mut harness = Harness::new(config);
    harness.fail(1);
    harness.now += ms(1_000);
    harness.fail(1);
    harness.succeed(3);
    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn slow_successful_calls_trip_breaker() {
    let config = CircuitBreakerConfig::failure_rate(1.0)
        .slow_calls(ms(100), 0.5)
        .min_calls(4);
    let mut harness = Harness::new(config);
    for elapsed in [100, 101, 0, 5_000] {
        assert_eq!(harness.core.state(), BreakerState::Closed);

        let permit = harness.acquire().expect("the breaker is closed");
        let result = CallResult {
            classification: Classification::Success,
            elapsed: ms(elapsed),
            retry_after: None,
        };
        harness
            .core
            .record(permit, result, harness.now, &mut harness.rng);
    }

    assert_eq!(harness.core.state(), BreakerState::Open);
}

#[test]
fn ignored_calls_are_not_counted_and_release_permit() {
    let mut harness = Harness::new(two_failure_config());
    harness.record_calls([
        Classification::Unknown,
        Classification::Ignored,
        Classification::Unknown,
    ]);
    assert_eq!(harness.core.state(), BreakerState::Open);

    harness.now += ms(1_000);
    harness.record_calls([Classification::Ignored; 10]);
    harness.succeed(2);
    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn cancelled_call_counts_according_to_on_cancel() {
    let states = [OnCancel::Ignore, OnCancel::Success, OnCancel::Failure].map(|on_cancel| {
        let mut harness = Harness::new(two_failure_config().on_cancel(on_cancel));
        for _ in 0..2 {
            let permit = harness.acquire().expect("the breaker is closed");
            harness
                .core
                .cancel(permit, ms(0), harness.now, &mut harness.rng);
        }

        harness.fail(usize::from(harness.core.state() == BreakerState::Closed));
        harness.core.state()
    });

    let closed = BreakerState::Closed;
    let open = BreakerState::Open;
    assert_eq!(states, [closed, closed, open]);
}

#[test]
fn cancelled_half_open_call_releases_permit() {
    let mut harness = Harness::new(two_failure_config());
    harness.fail(2);
    harness.now += ms(1_000);

    for _ in 0..10 {
        let permit = harness.acquire().expect("a trial permit is available");
        harness
            .core
            .cancel(permit, ms(0), harness.now, &mut harness.rng);
    }
}

#[test]
fn open_duration_backs_off_and_resets_after_close() {
    let backoff = Backoff::exponential(ms(100)..=ms(400)).jitter(Jitter::None);
    let config = two_failure_config()
        .open_backoff(backoff)
        .half_open(HalfOpen::Calls(1));
    let mut harness = Harness::new(config);
    harness.fail(2);

    let wait_until_half_open = |harness: &mut Harness| {
        let retry_after = harness
            .acquire()
            .expect_err("the breaker is open")
            .retry_after;
        harness.now += retry_after.expect("`retry_after` is set");

        retry_after.expect("`retry_after` is set").as_millis()
    };

    let mut durations = vec![wait_until_half_open(&mut harness)];
    for _ in 0..3 {
        harness.fail(1);
        durations.push(wait_until_half_open(&mut harness));
    }

    harness.succeed(1);
    harness.fail(2);
    durations.push(wait_until_half_open(&mut harness));
    assert_eq!(durations, [100, 200, 400, 400, 100]);
}

#[test]
fn retry_after_extends_open_duration_up_to_max() {
    let open_duration = |requested: Duration| {
        let mut harness = Harness::new(two_failure_config().max_retry_after(ms(5_000)));
        for _ in 0..2 {
            let permit = harness.acquire().expect("the breaker is closed");
            let result = CallResult {
                classification: Classification::Refused,
                elapsed: ms(0),
                retry_after: Some(requested),
            };
            harness
                .core
                .record(permit, result, harness.now, &mut harness.rng);
        }

        harness
            .acquire()
            .expect_err("the breaker is open")
            .retry_after
    };
    assert_eq!(open_duration(ms(10)), Some(ms(1_000)));
    assert_eq!(open_duration(ms(3_000)), Some(ms(3_000)));
    assert_eq!(open_duration(Duration::MAX), Some(ms(5_000)));
}

#[test]
fn manual_control_overrides_call_results() {
    let mut harness = Harness::new(two_failure_config());
    harness.core.set_control(ManualControl::ForceOpen);
    harness.now += ms(1_000_000);

    let rejection = harness.acquire().expect_err("the breaker is forced open");
    assert_eq!(rejection.state, BreakerState::ForcedOpen);
    assert_eq!(rejection.retry_after, None);

    harness.core.set_control(ManualControl::Disable);
    harness.fail(100);
    assert_eq!(harness.core.counts(harness.now), Counts::default());

    harness.core.set_control(ManualControl::MetricsOnly);
    harness.fail(100);

    let calls = 100;
    let failed = 100;
    let slow = 0;
    let expected = Counts {
        calls,
        failed,
        slow,
    };
    assert_eq!(harness.core.counts(harness.now), expected);
    assert_eq!(harness.core.state(), BreakerState::MetricsOnly);

    harness.core.set_control(ManualControl::Automatic);
    assert_eq!(
        harness.core.counts(harness.now),
        Counts::default(),
        "`set_control` must reset the window"
    );
    assert_eq!(harness.core.state(), BreakerState::Closed);
}

#[test]
fn transition_is_reported_once_with_open_duration() {
    let mut harness = Harness::new(two_failure_config());
    harness.fail(2);

    let opened = StateTransition {
        from: BreakerState::Closed,
        to: BreakerState::Open,
        open_duration: Some(ms(1_000)),
    };
    assert_eq!(harness.core.take_transition(), Some(opened));
    assert_eq!(harness.core.take_transition(), None);
}

#[test]
fn saturated_counts_recover_as_buckets_expire() {
    let hour = Duration::from_secs(3_600);
    let mut harness =
        Harness::new(CircuitBreakerConfig::failure_rate(0.5).window(Window::time(hour)));
    for _ in 0..2 {
        harness.succeed(1);
        harness.core.add_successes(u32::MAX - 10);
        harness.now += hour / 5;
    }

    assert_eq!(harness.core.counts(harness.now).calls, u32::MAX);
    harness.now += hour * 7 / 10;
    assert_eq!(harness.core.counts(harness.now).calls, u32::MAX - 9);

    harness.now += hour;
    assert_eq!(harness.core.counts(harness.now).calls, 0);
}

#[test]
fn tolerates_backward_and_jumping_clock() {
    let mut harness = Harness::new(two_failure_config());
    harness.now = ms(10_000);
    harness.fail(2);
    harness.now = ms(0);
    assert_eq!(
        harness
            .acquire()
            .expect_err("the breaker is open")
            .retry_after,
        Some(ms(1_000))
    );

    harness.now = Duration::MAX;
    harness.fail(2);
    assert!(
        harness.acquire().is_ok(),
        "the end of the open state must saturate at `Duration::MAX`"
    );
}

#[test]
fn invalid_config_is_rejected() {
    let error = |config: CircuitBreakerConfig| config.validate().expect_err("config is invalid");
    for rate in [0.0, -0.1, 1.1, f64::INFINITY] {
        assert_eq!(
            error(CircuitBreakerConfig::failure_rate(rate)).key(),
            "circuit_breaker.failure_rate"
        );
    }

    assert!(
        CircuitBreakerConfig::failure_rate(f64::NAN)
            .validate()
            .is_err()
    );

    let base = || CircuitBreakerConfig::failure_rate(0.5);
    assert_eq!(
        error(CircuitBreakerConfig::consecutive_failures(0)).key(),
        "circuit_breaker.consecutive_failures"
    );
    assert_eq!(
        error(base().slow_calls(ms(0), 0.5)).key(),
        "circuit_breaker.slow_calls.duration_threshold"
    );
    assert_eq!(
        error(base().slow_calls(ms(1), 2.0)).key(),
        "circuit_breaker.slow_calls.rate_threshold"
    );
    assert_eq!(
        error(base().min_calls(0)).key(),
        "circuit_breaker.min_calls"
    );
    assert_eq!(
        error(base().open_duration(ms(0))).key(),
        "circuit_breaker.open_duration"
    );

    let inverted = Backoff::exponential(ms(2)..=ms(1));
    assert_eq!(
        error(base().open_backoff(inverted)).key(),
        "circuit_breaker.open_duration.max"
    );
    assert_eq!(
        error(base().half_open(HalfOpen::Calls(0))).key(),
        "circuit_breaker.half_open"
    );
    assert_eq!(
        error(base().half_open(HalfOpen::Ramp(ms(0)))).key(),
        "circuit_breaker.half_open"
    );
    assert_eq!(
        error(base().half_open_timeout(ms(0))).key(),
        "circuit_breaker.half_open_timeout"
    );

    for window in [Window::calls(0), Window::time(ms(0))] {
        assert_eq!(error(base().window(window)).key(), "circuit_breaker.window");
    }

    let calls = u32::MAX;
    assert_eq!(
        error(base().window(Window::calls(calls))).key(),
        "circuit_breaker.window"
    );

    let window = 10;
    assert_eq!(
        error(base().window(Window::calls(window))).key(),
        "circuit_breaker.min_calls"
    );
}
