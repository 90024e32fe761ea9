//! Tests of `KeyedRateLimiter`, including eviction at capacity.

use std::collections::HashMap;

use proptest::prelude::*;

use super::{THIRTY_YEARS, ms};
use crate::rate_limit::state_machine::RateLimiterCore;
use crate::rate_limit::{KeyedRateLimiter, RateLimited, RateLimiterConfig};

fn keyed(config: &RateLimiterConfig, capacity: usize) -> KeyedRateLimiter<u32> {
    KeyedRateLimiter::with_capacity(config, capacity).expect("the config is valid")
}

#[test]
fn each_key_has_independent_limit() {
    let mut keyed = keyed(&RateLimiterConfig::per_second(2), 10);
    for key in 0..5 {
        assert!(keyed.try_acquire(&key, 2, ms(0)).is_ok());
        assert!(keyed.try_acquire(&key, 1, ms(0)).is_err());
    }
    assert_eq!((keyed.len(), keyed.evicted()), (5, 0));
}

#[test]
fn key_count_is_bounded_by_capacity() {
    for config in [
        RateLimiterConfig::per_second(5),
        RateLimiterConfig::per_second(5).sliding_window(),
    ] {
        let mut keyed = keyed(&config, 1_000);
        for key in 0..100_000 {
            assert!(keyed.try_acquire(&key, 5, ms(0)).is_ok());
            assert!(keyed.len() <= 1_000);
        }

        assert_eq!((keyed.len(), keyed.evicted()), (1_000, 99_000));

        // The most recently used keys are still tracked.
        assert!(keyed.try_acquire(&99_999, 1, ms(0)).is_err());
        assert!(keyed.try_acquire(&99_000, 1, ms(0)).is_err());
    }
}

#[test]
fn removing_idle_key_is_not_counted_as_eviction() {
    let mut keyed = keyed(&RateLimiterConfig::per_second(10), 3);
    for key in 0..3 {
        assert!(keyed.try_acquire(&key, 1, ms(0)).is_ok());
    }

    for key in 3..1_000 {
        assert!(keyed.try_acquire(&key, 1, ms(100 * u64::from(key))).is_ok());
    }

    assert_eq!((keyed.len(), keyed.evicted()), (3, 0));
}

#[test]
fn idle_key_is_removed_before_older_active_key() {
    let mut keyed = keyed(&RateLimiterConfig::per_second(10), 2);
    assert!(keyed.try_acquire(&1, 10, ms(0)).is_ok());
    assert!(keyed.try_acquire(&2, 1, ms(0)).is_ok());
    assert!(keyed.try_acquire(&3, 1, ms(100)).is_ok());
    assert_eq!(keyed.evicted(), 0);
    assert_eq!(keyed.available(&1, ms(100)), 1);
}

#[test]
fn least_recently_used_key_is_evicted_and_counted() {
    let mut keyed = keyed(&RateLimiterConfig::per_second(10), 3);
    for key in [1, 2, 3] {
        assert!(keyed.try_acquire(&key, 10, ms(0)).is_ok());
    }

    assert!(keyed.try_acquire(&1, 1, ms(0)).is_err()); // A rejection also updates the LRU order.
    assert!(keyed.try_acquire(&4, 10, ms(0)).is_ok());
    assert_eq!(keyed.evicted(), 1);

    let available = [1, 2, 3, 4].map(|key| keyed.available(&key, ms(0)));
    assert_eq!(available, [0, 10, 0, 0]);
}

#[test]
fn zero_cost_or_rejected_call_does_not_insert_key() {
    let mut keyed = keyed(&RateLimiterConfig::per_second(10), 3);
    assert!(keyed.try_acquire(&1, 0, ms(0)).is_ok());
    assert!(keyed.try_acquire(&2, 11, ms(0)).is_err());
    assert!(keyed.is_empty());
}

#[test]
fn evict_idle_removes_only_idle_keys() {
    for config in [
        RateLimiterConfig::per_second(10),
        RateLimiterConfig::per_second(10).sliding_window(),
    ] {
        let mut keyed = keyed(&config, 100);
        for key in 0..100 {
            let now = ms(u64::from(key % 2) * 5_000);
            assert!(keyed.try_acquire(&key, 10, now).is_ok());
        }

        // Only key 0 was recorded at 0 ms. All later timestamps were clamped to 5,000 ms.
        assert_eq!(keyed.evict_idle(ms(1_000)), 1);
        assert_eq!(keyed.evict_idle(ms(5_999)), 0);
        assert_eq!(keyed.evict_idle(ms(6_000)), 99);
        assert!(keyed.is_empty());
        assert!(keyed.try_acquire(&7, 10, THIRTY_YEARS).is_ok());
        assert_eq!(keyed.evicted(), 0);
    }
}

#[test]
fn refund_affects_only_its_key() {
    let mut keyed = keyed(&RateLimiterConfig::per_second(2), 10);
    let reservation = keyed.try_acquire(&1, 2, ms(0)).unwrap();
    assert!(keyed.try_acquire(&2, 2, ms(0)).is_ok());

    keyed.refund(&1, reservation, ms(0));
    assert_eq!(keyed.available(&1, ms(0)), 2);
    assert_eq!(keyed.available(&2, ms(0)), 0);
}

#[test]
fn refund_is_lost_if_later_reservation_exists() {
    let mut keyed = keyed(
        &RateLimiterConfig::per_second(10).burst(1).max_wait(ms(500)),
        10,
    );
    let mut reservations: Vec<_> = (0..4)
        .map(|_| keyed.try_acquire(&1, 1, ms(0)).unwrap())
        .collect();
    keyed.refund(&1, reservations.remove(1), ms(0));

    let next = keyed.try_acquire(&1, 1, ms(0)).unwrap();
    assert_eq!(next.delay(), ms(400));

    // Refunding the latest reservations in reverse order succeeds.
    keyed.refund(&1, next, ms(0));
    keyed.refund(&1, reservations.remove(2), ms(0));
    assert_eq!(keyed.try_acquire(&1, 1, ms(0)).unwrap().delay(), ms(300));
}

#[test]
fn refund_for_evicted_key_is_ignored() {
    let mut keyed = keyed(&RateLimiterConfig::per_second(2), 1);
    let evicted = keyed.try_acquire(&1, 2, ms(0)).unwrap();
    assert!(keyed.try_acquire(&2, 2, ms(0)).is_ok());
    keyed.refund(&1, evicted, ms(0));
    assert_eq!((keyed.len(), keyed.evicted()), (1, 1));
}

#[test]
fn refund_from_before_eviction_is_ignored_after_key_returns() {
    let bucket = RateLimiterConfig::per_second(1);
    for config in [bucket.clone(), bucket.sliding_window()] {
        let mut keyed = keyed(&config, 1);
        let old = keyed.try_acquire(&1, 1, ms(0)).unwrap();
        assert!(keyed.try_acquire(&2, 1, ms(0)).is_ok());

        let new = keyed.try_acquire(&1, 1, ms(0)).unwrap();
        keyed.refund(&1, old, ms(0));
        assert_eq!(keyed.available(&1, ms(0)), 0, "{config:?}");

        keyed.refund(&1, new, ms(0));
        assert_eq!(keyed.available(&1, ms(0)), 1, "{config:?}");
    }
}

#[test]
fn full_limiter_rejects_new_keys_until_one_is_idle() {
    let bucket = RateLimiterConfig::per_second(1);
    for config in [bucket.clone(), bucket.sliding_window()] {
        let mut keyed = KeyedRateLimiter::<u32>::with_max_keys(&config, 100).unwrap();
        for key in 0..1_000 {
            let expected = (key >= 100).then_some(RateLimited::TooManyKeys { capacity: 100 });
            assert_eq!(keyed.try_acquire(&key, 1, ms(0)).err(), expected);
        }

        assert!((0..100).all(|key| keyed.available(&key, ms(0)) == 0));
        assert!((100..200).all(|key| keyed.try_acquire(&key, 1, ms(1_000)).is_ok()));
        assert_eq!(
            (keyed.len(), keyed.evicted(), keyed.rejected()),
            (100, 0, 900)
        );
    }
}

#[test]
fn per_key_bucket_is_size_of_duration() {
    let size = size_of::<crate::rate_limit::token_bucket::TokenBucket>();
    assert_eq!(size, size_of::<std::time::Duration>());
}

#[test]
fn invalid_config_or_capacity_is_rejected() {
    let error = KeyedRateLimiter::<u32>::new(&RateLimiterConfig::per_second(0)).unwrap_err();
    assert_eq!(error.key(), "rate_limit.permits");
    let error =
        KeyedRateLimiter::<u32>::with_capacity(&RateLimiterConfig::per_second(1), 0).unwrap_err();
    assert_eq!(error.key(), "rate_limit.capacity");
}

proptest! {
    #[test]
    fn key_matches_standalone_limiter_below_capacity(
        is_window in any::<bool>(),
        calls in prop::collection::vec((0_u32..6, 0_u32..6, 0_u64..400, any::<bool>()), 1..100),
    ) {
        let config = RateLimiterConfig::per_second(5).max_wait(ms(200));
        let config = if is_window { config.sliding_window() } else { config };
        let mut keyed = keyed(&config, 6);
        let mut standalone = HashMap::new();
        let mut now = ms(0);
        for (key, cost, step, evict_idle) in calls {
            now += ms(step);
            if evict_idle {
                keyed.evict_idle(now);
            }
            let standalone =
                standalone.entry(key).or_insert_with(|| RateLimiterCore::new(&config).unwrap());
            prop_assert_eq!(keyed.available(&key, now), standalone.available(now));
            prop_assert_eq!(keyed.try_acquire(&key, cost, now), standalone.try_acquire(cost, now));
        }
        prop_assert_eq!(keyed.evicted(), 0);
    }

    #[test]
    fn eviction_at_capacity_follows_lru_order(
        keys in prop::collection::vec(0_u32..12, 1..200),
    ) {
        // The clock does not advance, so no key becomes idle and every removal is an eviction.
        let mut keyed = keyed(&RateLimiterConfig::per_second(1), 4);
        let (mut recent, mut evicted) = (Vec::new(), 0);
        for key in keys {
            let was_tracked = recent.contains(&key);
            prop_assert_eq!(keyed.try_acquire(&key, 1, ms(0)).is_err(), was_tracked);
            recent.retain(|other| *other != key);
            recent.push(key);
            if recent.len() > 4 {
                recent.remove(0);
                evicted += 1;
            }
            prop_assert_eq!((keyed.len(), keyed.evicted()), (recent.len(), evicted));
        }
    }
}
