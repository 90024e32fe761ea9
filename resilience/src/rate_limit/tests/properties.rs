//! Property tests over arbitrary configurations and call sequences.

use std::time::Duration;

use proptest::prelude::*;

use super::limiter;
use super::model::Model;
use crate::rate_limit::{RateLimited, RateLimiterConfig, Reservation};

/// The model's search horizon in nanoseconds. Every admissible call in these tests starts within
/// it.
const HORIZON: u128 = 2_000;

prop_compose! {
    /// Generates configurations with small values, so that calls often coincide in one nanosecond.
    fn small_config()(
        permits in 1_u32..6,
        period in 1_u64..12,
        burst in prop::option::of(1_u32..6),
        max_wait in prop_oneof![Just(0), 0_u64..20],
        is_window in any::<bool>(),
    ) -> RateLimiterConfig {
        let config = RateLimiterConfig::per(permits, Duration::from_nanos(period))
            .max_wait(Duration::from_nanos(max_wait));
        match (is_window, burst) {
            (true, _) => config.sliding_window(),
            (false, Some(burst)) => config.burst(burst),
            (false, None) => config,
        }
    }
}

fn any_duration() -> impl Strategy<Value = Duration> {
    prop_oneof![
        (0_u64..1_000).prop_map(Duration::from_nanos),
        (any::<u64>(), 0_u32..1_000_000_000).prop_map(|(secs, nanos)| Duration::new(secs, nanos)),
        Just(Duration::ZERO),
        Just(Duration::MAX),
    ]
}

fn any_count() -> impl Strategy<Value = u32> {
    prop_oneof![0_u32..4, any::<u32>(), Just(u32::MAX)]
}

prop_compose! {
    /// Generates an arbitrary configuration, or `None` if it is invalid.
    fn any_config()(
        (permits, burst) in (any_count(), prop::option::of(any_count())),
        (period, max_wait) in (any_duration(), any_duration()),
        is_window in any::<bool>(),
    ) -> Option<RateLimiterConfig> {
        let config = RateLimiterConfig::per(permits, period).max_wait(max_wait);
        let config = match (is_window, burst) {
            (true, _) => config.sliding_window(),
            (false, Some(burst)) => config.burst(burst),
            (false, None) => config,
        };
        config.validate().is_ok().then_some(config)
    }
}

/// Returns the start time and delay, or the error, that the model predicts for a call.
fn expected(
    model: &Model,
    config: &RateLimiterConfig,
    cost: u32,
    now: Duration,
) -> Result<(u128, Duration), RateLimited> {
    let capacity = config.capacity();
    if cost > capacity {
        return Err(RateLimited::InsufficientCapacity {
            cost,
            limit: capacity,
        });
    }

    let start_at = model
        .earliest_start(cost, now, HORIZON)
        .expect("the start time is within the horizon");
    let wait = model.delay_until(start_at, now);
    if wait > config.max_wait {
        return Err(RateLimited::Exhausted { retry_after: wait });
    }

    Ok((start_at, wait))
}

proptest! {
    #[test]
    fn decisions_match_model(
        config in small_config(),
        calls in prop::collection::vec((1_u32..7, 0_u64..15), 1..40),
    ) {
        let (mut limiter, mut model) = (limiter(&config), Model::new(&config));
        let mut now = Duration::ZERO;
        for (cost, step) in calls {
            now += Duration::from_nanos(step);
            let expected = expected(&model, &config, cost, now);
            let result = limiter.try_acquire(cost, now);
            let result = result
                .map(|reservation| (model.start_of(&reservation, now), reservation.delay()));
            prop_assert_eq!(result, expected);
            if let Ok((start_at, _)) = expected {
                model.admit(cost, start_at);
            }
        }
        prop_assert!(model.is_within_limit());
    }

    #[test]
    fn available_equals_largest_immediate_cost(
        config in small_config(),
        calls in prop::collection::vec((0_u32..7, 0_u64..15), 0..20),
    ) {
        let mut limiter = limiter(&config);
        let mut now = Duration::ZERO;
        for (cost, step) in calls {
            now += Duration::from_nanos(step);
            let _ = limiter.try_acquire(cost, now);
            let available = limiter.available(now);
            let admits_immediately = |cost| {
                let result = limiter.clone().try_acquire(cost, now);
                result.is_ok_and(|reservation| reservation.delay().is_zero())
            };
            prop_assert!(admits_immediately(available));
            prop_assert!(!admits_immediately(available + 1));
        }
    }

    #[test]
    fn retry_after_is_exact(
        config in small_config(),
        calls in prop::collection::vec((1_u32..7, 0_u64..15), 1..40),
    ) {
        let mut limiter = limiter(&config);
        let mut now = Duration::ZERO;
        for (cost, step) in calls {
            now += Duration::from_nanos(step);
            if let Err(RateLimited::Exhausted { retry_after }) = limiter.try_acquire(cost, now) {
                let early = now + retry_after - Duration::from_nanos(1);
                let result = limiter.clone().try_acquire(cost, early);
                prop_assert!(result.is_err() || !result.unwrap().delay().is_zero());
                now += retry_after;
                prop_assert_eq!(limiter.try_acquire(cost, now).unwrap().delay(), Duration::ZERO);
            }
        }
    }

    #[test]
    fn earlier_timestamp_is_clamped_to_latest(
        config in small_config(),
        calls in prop::collection::vec((0_u32..7, 0_u64..100), 1..40),
    ) {
        let (mut unordered, mut monotonic) = (limiter(&config), limiter(&config));
        let mut latest = Duration::ZERO;
        for (cost, now) in calls {
            let now = Duration::from_nanos(now);
            latest = latest.max(now);
            prop_assert_eq!(unordered.try_acquire(cost, now), monotonic.try_acquire(cost, latest));
            prop_assert_eq!(unordered.available(now), monotonic.available(latest));
        }
    }

    #[test]
    fn arbitrary_inputs_never_panic_or_exceed_capacity(
        config in any_config().prop_filter_map("config must be valid", |config| config),
        steps in prop::collection::vec((any_count(), any_duration(), any::<bool>()), 1..30),
    ) {
        let mut limiter = limiter(&config);
        let (mut held, mut latest): (Vec<Reservation>, _) = (Vec::new(), Duration::ZERO);
        let mut admitted_immediately = 0;
        for (cost, now, is_refund) in steps {
            if now > latest {
                (latest, admitted_immediately) = (now, 0);
            }
            match limiter.try_acquire(cost, now) {
                Ok(reservation) => {
                    prop_assert!(reservation.delay() <= config.max_wait);
                    prop_assert!(reservation.cost() == cost && cost <= config.capacity());
                    if reservation.delay().is_zero() {
                        admitted_immediately += u64::from(cost);
                    }
                    held.push(reservation);
                }
                Err(RateLimited::InsufficientCapacity { .. }) => {
                    prop_assert!(cost > config.capacity());
                }
                Err(RateLimited::Exhausted { retry_after }) => {
                    prop_assert!(retry_after > config.max_wait || retry_after == Duration::MAX);
                }
                Err(RateLimited::TooManyKeys { .. }) => prop_assert!(false, "there are no keys"),
            }
            prop_assert!(admitted_immediately <= u64::from(config.capacity()));
            prop_assert!(limiter.available(now) <= config.capacity());
            if is_refund && let Some(reservation) = held.pop() {
                if reservation.delay().is_zero() {
                    admitted_immediately =
                        admitted_immediately.saturating_sub(u64::from(reservation.cost()));
                }
                limiter.refund(reservation, now);
            }
        }
    }

    #[test]
    fn rate_does_not_drift(
        permits in 1_u32..2_000_000_000,
        period in 1_u64..1 << 50,
        calls in 1_u32..500,
    ) {
        let config = RateLimiterConfig::per(permits, Duration::from_nanos(period))
            .burst(1)
            .max_wait(Duration::MAX);
        let mut limiter = limiter(&config);
        let mut last = Duration::ZERO;
        for _ in 0..=calls {
            last = limiter.try_acquire(1, Duration::ZERO).unwrap().delay();
        }
        let exact = u128::from(calls) * u128::from(period);
        prop_assert_eq!(last.as_nanos(), exact.div_ceil(u128::from(permits)));
    }
}
