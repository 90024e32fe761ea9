//! Tests of the calls that the rate thresholds apply to, and of their exactness.

use super::*;
use crate::breaker::{BreakerState, Window};

impl Harness {
    /// Records up to 100 calls while the breaker permits them. The last `count` fail or are slow.
    fn record_hundred(&mut self, count: u32, is_slow: bool) {
        for remaining in (0..100).rev() {
            let Ok(permit) = self.acquire() else { return };

            let result = CallResult {
                classification: match remaining < count && !is_slow {
                    true => Classification::Unknown,
                    false => Classification::Success,
                },
                elapsed: ms(2 * u64::from(remaining < count && is_slow)),
                retry_after: None,
            };
            self.core.record(permit, result, self.now, &mut self.rng);
        }
    }
}

#[test]
fn breaker_opens_exactly_at_each_percentage() {
    for percent in 1..=100 {
        let rate = f64::from(percent) / 100.0;
        let config = CircuitBreakerConfig::failure_rate(rate).slow_calls(ms(1), rate);
        let config = config.min_calls(100).half_open(HalfOpen::Calls(100));
        for (is_slow, is_trial) in [(false, false), (false, true), (true, false), (true, true)] {
            let state_after = |count| {
                let mut harness = Harness::new(config.clone());
                if is_trial {
                    harness.fail(100);
                    harness.now = ms(5_000);
                }

                harness.record_hundred(count, is_slow);
                harness.core.state()
            };
            assert_eq!(
                [percent - 1, percent].map(state_after),
                [BreakerState::Closed, BreakerState::Open],
                "{percent}%, slow: {is_slow}, half-open: {is_trial}"
            );
        }
    }
}

#[test]
fn only_default_window_falls_back_on_the_last_calls() {
    let default = CircuitBreakerConfig::failure_rate(0.5);
    let explicit = default.clone().window(Window::time(ms(10_000)));
    for (config, expected) in [
        (default, BreakerState::Open),
        (explicit, BreakerState::Closed),
    ] {
        let mut harness = Harness::new(config.clone());
        harness.fail(9);

        // These successes replace the failures among the last 20 calls.
        harness.core.add_successes(1_000);
        for _ in 0..10 {
            assert_eq!(harness.core.state(), BreakerState::Closed);
            harness.now += ms(60_000);
            harness.core.reconfigure(config.clone(), harness.now);
            harness.fail(1);
        }

        assert_eq!(harness.core.state(), expected);
    }
}

#[test]
fn old_failures_open_the_breaker_neither_on_a_success_nor_after_it_has_closed() {
    let mut harness = Harness::new(CircuitBreakerConfig::failure_rate(0.5));
    harness.succeed(100);
    harness.fail(20);
    harness.now += ms(60_000);
    harness.succeed(1);
    assert_eq!(harness.core.state(), BreakerState::Closed);

    harness.fail(1);
    assert_eq!(harness.core.state(), BreakerState::Open);

    harness.now += ms(60_000);
    harness.succeed(10);
    harness.fail(1);
    assert_eq!(harness.core.state(), BreakerState::Closed);
}
