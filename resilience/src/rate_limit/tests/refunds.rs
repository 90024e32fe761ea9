//! Tests of refunds for canceled calls.

use std::time::Duration;

use proptest::prelude::*;

use super::model::Model;
use super::{limiter, ms};
use crate::rate_limit::state_machine::RateLimiterCore;
use crate::rate_limit::{RateLimiterConfig, Reservation};

/// Returns a configuration with one permit every 100 ms and a maximum wait of one minute.
fn evenly_spaced() -> RateLimiterConfig {
    RateLimiterConfig::per_second(10)
        .burst(1)
        .max_wait(ms(60_000))
}

fn reserve_many(limiter: &mut RateLimiterCore, calls: usize) -> Vec<Reservation> {
    (0..calls)
        .map(|_| {
            limiter
                .try_acquire(1, ms(0))
                .expect("the delay is within `max_wait`")
        })
        .collect()
}

#[test]
fn immediate_refund_restores_all_permits() {
    for config in [
        RateLimiterConfig::per_second(5),
        RateLimiterConfig::per_second(5).sliding_window(),
    ] {
        let mut limiter = limiter(&config);
        for _ in 0..100 {
            let reservation = limiter.try_acquire(3, ms(7)).unwrap();
            limiter.refund(reservation, ms(7));
        }
        assert_eq!(limiter.available(ms(7)), 5);
    }
}

#[test]
fn refunds_in_fifo_or_lifo_order_restore_all_permits() {
    for config in [
        evenly_spaced(),
        RateLimiterConfig::per_second(1)
            .sliding_window()
            .max_wait(ms(60_000)),
    ] {
        for reversed in [false, true] {
            let mut limiter = limiter(&config);
            let mut reservations = reserve_many(&mut limiter, 50);
            if reversed {
                reservations.reverse();
            }

            for reservation in reservations {
                limiter.refund(reservation, ms(0));
            }

            assert_eq!(
                limiter.available(ms(0)),
                1,
                "{config:?}, reversed {reversed}"
            );
        }
    }
}

#[test]
fn middle_refund_applies_after_later_refunds() {
    let mut limiter = limiter(&evenly_spaced());
    let mut reservations = reserve_many(&mut limiter, 6);
    limiter.refund(reservations.remove(2), ms(0));
    limiter.refund(reservations.pop().unwrap(), ms(0));

    // Reservations 0, 1, 3 and 4 are still outstanding.
    let next = limiter.try_acquire(1, ms(0)).unwrap();
    assert_eq!(next.delay(), ms(500));

    for reservation in [
        next,
        reservations.pop().unwrap(),
        reservations.pop().unwrap(),
    ] {
        limiter.refund(reservation, ms(0));
    }

    assert_eq!(limiter.try_acquire(1, ms(0)).unwrap().delay(), ms(200));
}

#[test]
fn adjacent_middle_refunds_merge_in_any_order() {
    for order in [[2, 3], [3, 2]] {
        let mut limiter = limiter(&evenly_spaced());
        let mut reservations: Vec<_> = reserve_many(&mut limiter, 6)
            .into_iter()
            .map(Some)
            .collect();

        for index in order.into_iter().chain([4, 5]) {
            limiter.refund(reservations[index].take().unwrap(), ms(0));
        }

        let next = limiter.try_acquire(1, ms(0)).unwrap();
        assert_eq!(next.delay(), ms(200), "{order:?}");
    }
}

#[test]
fn refund_after_refill_does_not_double_count() {
    for config in [
        RateLimiterConfig::per_second(5),
        RateLimiterConfig::per_second(5).sliding_window(),
    ] {
        let mut limiter = limiter(&config);
        let old = limiter.try_acquire(4, ms(0)).unwrap();
        let used = limiter.try_acquire(5, ms(2_000)).unwrap();
        limiter.refund(old, ms(2_000));
        assert_eq!(limiter.available(ms(2_000)), 0, "{config:?}");

        drop(used);
        assert_eq!(limiter.available(ms(9_000)), 5, "{config:?}");
    }
}

/// One step of a test run.
#[derive(Debug, Clone, Copy)]
enum Step {
    Call(u32),
    /// Cancels the outstanding reservation at this index, modulo their number.
    Cancel(usize),
    Advance(u64),
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (1_u32..5).prop_map(Step::Call),
        2 => (0_usize..8).prop_map(Step::Cancel),
        2 => (0_u64..12).prop_map(Step::Advance),
    ]
}

/// Runs `steps` and returns a model of the calls that were admitted and not canceled.
fn run(config: &RateLimiterConfig, steps: &[Step]) -> Model {
    let mut limiter = limiter(config);
    let mut model = Model::new(config);
    let mut now = Duration::ZERO;
    let mut held = Vec::new();
    for step in steps {
        match *step {
            Step::Advance(nanos) => now += Duration::from_nanos(nanos),
            Step::Call(cost) => {
                let before = limiter.clone();
                if let Ok(reservation) = limiter.try_acquire(cost, now) {
                    let start_at = model.start_of(&reservation, now);
                    model.admit(cost, start_at);
                    held.push((start_at, reservation));
                } else {
                    // A rejection must not consume permits.
                    assert_eq!(limiter.available(now), before.available(now));
                }
            }
            Step::Cancel(_) if held.is_empty() => {}
            Step::Cancel(index) => {
                let (start_at, reservation) = held.remove(index % held.len());
                model.remove(reservation.cost(), start_at);
                limiter.refund(reservation, now);
                let capacity = config.capacity();
                assert!(limiter.available(now) <= capacity);
            }
        }
    }

    model
}

proptest! {
    #[test]
    fn uncancelled_calls_respect_limit(
        (permits, period, burst, max_wait) in (1_u32..5, 1_u64..12, 4_u32..7, 0_u64..40),
        is_spaced in any::<bool>(),
        steps in prop::collection::vec(any_step(), 1..60),
    ) {
        let config = RateLimiterConfig::per(permits, Duration::from_nanos(period))
            .burst(if is_spaced { 1 } else { burst })
            .max_wait(Duration::from_nanos(max_wait));
        let model = run(&config, &steps);
        prop_assert!(model.is_within_limit(), "{:?}", model.admitted);
    }

    #[test]
    fn sliding_window_refund_is_always_complete(
        (permits, period, max_wait) in (1_u32..5, 1_u64..12, 0_u64..40),
        steps in prop::collection::vec(any_step(), 1..60),
    ) {
        let config = RateLimiterConfig::per(permits, Duration::from_nanos(period))
            .max_wait(Duration::from_nanos(max_wait))
            .sliding_window();
        let (mut limiter, mut model) = (limiter(&config), Model::new(&config));
        let (mut now, mut held) = (Duration::ZERO, Vec::new());
        for step in steps {
            match step {
                Step::Advance(nanos) => now += Duration::from_nanos(nanos),
                Step::Call(cost) if cost > permits => {}
                Step::Call(cost) => {
                    let start_at = model
                        .earliest_start(cost, now, 500)
                        .expect("the start time is within the horizon");
                    let result = limiter.try_acquire(cost, now);
                    prop_assert_eq!(
                        result.is_ok(),
                        model.delay_until(start_at, now) <= config.max_wait
                    );
                    if let Ok(reservation) = result {
                        prop_assert_eq!(model.start_of(&reservation, now), start_at);
                        model.admit(cost, start_at);
                        held.push((start_at, reservation));
                    }
                }
                Step::Cancel(_) if held.is_empty() => {}
                Step::Cancel(index) => {
                    let (start_at, reservation) = held.remove(index % held.len());
                    model.remove(reservation.cost(), start_at);
                    limiter.refund(reservation, now);
                }
            }
        }
        prop_assert!(model.is_within_limit());
    }

    #[test]
    fn refunding_last_reservation_fully_undoes_it(
        (permits, period, burst, max_wait) in (1_u32..5, 1_u64..12, 1_u32..7, 0_u64..40),
        before in prop::collection::vec((0_u32..5, 0_u64..9), 0..10),
        (cost, wait) in (0_u32..7, 0_u64..30),
        after in prop::collection::vec((0_u32..5, 0_u64..9), 0..10),
    ) {
        let config = RateLimiterConfig::per(permits, Duration::from_nanos(period))
            .burst(burst)
            .max_wait(Duration::from_nanos(max_wait));
        let mut refunded = limiter(&config);
        let mut now = Duration::ZERO;
        for (cost, step) in before {
            now += Duration::from_nanos(step);
            let _ = refunded.try_acquire(cost, now);
        }
        let mut untouched = refunded.clone();
        if let Ok(reservation) = refunded.try_acquire(cost, now) {
            now += Duration::from_nanos(wait);
            refunded.refund(reservation, now);
        }
        for (cost, step) in after {
            now += Duration::from_nanos(step);
            prop_assert_eq!(refunded.available(now), untouched.available(now));
            let next_delay = |limiter: &mut RateLimiterCore| {
                limiter.try_acquire(cost, now).map(|reservation| reservation.delay())
            };
            prop_assert_eq!(next_delay(&mut refunded), next_delay(&mut untouched));
        }
    }
}
