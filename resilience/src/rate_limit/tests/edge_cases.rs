//! Tests with stalled, backward and jumping clocks, and with extreme costs.

use std::time::Duration;

use super::{THIRTY_YEARS, limiter, ms};
use crate::rate_limit::{RateLimited, RateLimiterConfig};

/// Returns a token bucket and a sliding window configuration, each with 10 permits per second.
fn both_algorithms() -> [RateLimiterConfig; 2] {
    let config = RateLimiterConfig::per_second(10);
    [config.clone(), config.sliding_window()]
}

/// Attempts 100 calls of cost 1 at `now` and returns how many are admitted.
fn count_admitted(
    limiter: &mut crate::rate_limit::state_machine::RateLimiterCore,
    now: Duration,
) -> usize {
    (0..100)
        .filter(|_| limiter.try_acquire(1, now).is_ok())
        .count()
}

#[test]
fn stalled_clock_admits_only_burst() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config);
        assert_eq!(count_admitted(&mut limiter, ms(0)), 10, "{config:?}");
        assert_eq!(count_admitted(&mut limiter, ms(0)), 0, "{config:?}");
    }
}

#[test]
fn backward_clock_does_not_refill() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config);
        assert_eq!(count_admitted(&mut limiter, ms(5_000)), 10, "{config:?}");
        assert_eq!(count_admitted(&mut limiter, ms(0)), 0, "{config:?}");
        assert_eq!(count_admitted(&mut limiter, ms(4_999)), 0, "{config:?}");
        assert_eq!(count_admitted(&mut limiter, ms(6_000)), 10, "{config:?}");
    }
}

#[test]
fn stale_timestamp_is_clamped_to_latest() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config);
        assert!(limiter.try_acquire(1, ms(5_000)).is_ok());
        assert_eq!(count_admitted(&mut limiter, ms(1_000)), 9, "{config:?}");
    }
}

#[test]
fn large_clock_jump_refills_only_to_capacity() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config);
        assert_eq!(count_admitted(&mut limiter, ms(0)), 10, "{config:?}");
        assert_eq!(count_admitted(&mut limiter, THIRTY_YEARS), 10, "{config:?}");
        assert_eq!(count_admitted(&mut limiter, THIRTY_YEARS), 0, "{config:?}");

        // After the clock jumps back, nothing is replenished until it passes its previous maximum.
        assert_eq!(count_admitted(&mut limiter, ms(10_000)), 0, "{config:?}");
        assert_eq!(
            count_admitted(&mut limiter, THIRTY_YEARS + ms(1_000)),
            10,
            "{config:?}"
        );
    }
}

#[test]
fn max_duration_timestamp_does_not_overflow() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config.clone().max_wait(Duration::from_secs(3)));
        for _ in 0..10 {
            assert!(
                limiter
                    .try_acquire(1, Duration::MAX)
                    .unwrap()
                    .delay()
                    .is_zero()
            );
        }

        assert!(
            !limiter
                .try_acquire(1, Duration::MAX)
                .unwrap()
                .delay()
                .is_zero()
        );
    }
}

#[test]
fn zero_cost_is_always_admitted() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config.clone().max_wait(ms(1_000)));
        for _ in 0..1_000 {
            let reservation = limiter.try_acquire(0, ms(0)).unwrap();
            assert_eq!((reservation.cost(), reservation.delay()), (0, ms(0)));
            limiter.refund(reservation, ms(0));
        }

        assert_eq!(limiter.available(ms(0)), 10, "{config:?}");
        while limiter.try_acquire(1, ms(0)).is_ok() {}
        assert_eq!(limiter.try_acquire(0, ms(0)).unwrap().delay(), ms(0));
    }
}

#[test]
fn cost_above_capacity_is_rejected_without_retry_after() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config.clone().max_wait(ms(900_000)));
        for cost in [11, u32::MAX] {
            let error = limiter.try_acquire(cost, ms(0)).unwrap_err();
            assert_eq!(error, RateLimited::InsufficientCapacity { cost, limit: 10 });
            assert_eq!(error.retry_after(), None);
        }
        assert_eq!(limiter.try_acquire(10, ms(0)).unwrap().delay(), ms(0));
    }
}

#[test]
fn rejection_includes_retry_after() {
    let mut bucket = limiter(&RateLimiterConfig::per_second(10));
    assert!(bucket.try_acquire(10, ms(0)).is_ok());

    let error = bucket.try_acquire(3, ms(50)).unwrap_err();
    assert_eq!(error.retry_after(), Some(ms(250)));
    assert_eq!(error.to_string(), "rate limit exceeded: retry after 250ms");

    let mut window = limiter(&RateLimiterConfig::per_second(10).sliding_window());
    assert!(window.try_acquire(10, ms(0)).is_ok());

    let error = window.try_acquire(3, ms(50)).unwrap_err();
    assert_eq!(error.retry_after(), Some(ms(950)));
}

#[test]
fn sliding_window_is_stricter_than_bucket_within_period() {
    let run = |config: &RateLimiterConfig| {
        let mut limiter = limiter(config);
        (0..1_000)
            .filter(|at| limiter.try_acquire(1, ms(*at)).is_ok())
            .count()
    };

    let [bucket, window] = both_algorithms();
    assert_eq!(run(&window), 10);
    assert_eq!(run(&bucket), 19);
}

#[test]
fn reservations_are_fifo_regardless_of_cost() {
    for config in both_algorithms() {
        let mut limiter = limiter(&config.clone().max_wait(ms(9_000)));
        let costs = [7, 9, 1, 1, 10, 1];
        let mut delays = Vec::new();
        for cost in costs {
            delays.push(limiter.try_acquire(cost, ms(0)).unwrap().delay());
        }
        assert!(delays.is_sorted(), "{delays:?} of {config:?}");
    }
}

#[test]
fn rates_above_one_per_nanosecond_are_exact() {
    let mut limiter = limiter(&RateLimiterConfig::per_second(u32::MAX).burst(1));
    let admitted = |limiter: &mut crate::rate_limit::state_machine::RateLimiterCore, nanos: u64| {
        (0..nanos)
            .filter(|at| limiter.try_acquire(1, Duration::from_nanos(*at)).is_ok())
            .count()
    };
    assert_eq!(admitted(&mut limiter, 1_000), 1_000);
}
