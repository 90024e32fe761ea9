//! Tests that reconfiguration preserves usage and existing reservations.

use super::*;

fn consume(limiter: &mut RateLimiterCore, times: u32, now: Duration) {
    for _ in 0..times {
        let _spent = limiter.try_acquire(1, now).expect("a permit is available");
    }
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn ten_and_forty_per_second() -> [RateLimiterConfig; 2] {
    [10, 40].map(RateLimiterConfig::per_second)
}

#[test]
fn reconfigure_preserves_used_fraction_of_bucket() {
    let now = secs(7);
    let [ten, forty] = ten_and_forty_per_second();
    for (used, remaining) in [(0, 40), (1, 36), (5, 20), (10, 0)] {
        let mut limiter = limiter(&ten);
        consume(&mut limiter, used, now);
        limiter
            .reconfigure(&forty, now)
            .expect("the config is valid");
        assert_eq!(limiter.available(now), remaining, "{used} of 10");

        limiter.reconfigure(&ten, now).expect("the config is valid");
        assert_eq!(limiter.available(now), 10 - used, "after reverting");
    }
}

#[test]
fn empty_bucket_refills_at_new_rate() {
    let [ten, forty] = ten_and_forty_per_second();
    let mut limiter = limiter(&ten);
    consume(&mut limiter, 10, secs(7));
    limiter
        .reconfigure(&forty, secs(7))
        .expect("the config is valid");

    let error = limiter
        .try_acquire(1, secs(7))
        .expect_err("the bucket is empty");
    assert_eq!(error.retry_after(), Some(ms(25)));
    assert_eq!(limiter.available(secs(8)), 40);
}

#[test]
fn existing_reservations_stay_ahead_of_new_ones() {
    let now = secs(7);
    let with_max_wait = |config: RateLimiterConfig| config.max_wait(secs(60));
    for old in ten_and_forty_per_second()
        .into_iter()
        .chain(ten_and_forty_per_second().map(RateLimiterConfig::sliding_window))
    {
        for new in ten_and_forty_per_second()
            .into_iter()
            .chain(ten_and_forty_per_second().map(RateLimiterConfig::sliding_window))
        {
            let mut limiter = limiter(&with_max_wait(old.clone()));
            consume(&mut limiter, 99, now);
            let last = limiter
                .try_acquire(1, now)
                .expect("the delay is within `max_wait`")
                .delay();
            limiter
                .reconfigure(&with_max_wait(new.clone()), now)
                .expect("the config is valid");

            let next = limiter
                .try_acquire(1, now)
                .expect("the delay is within `max_wait`")
                .delay();
            assert!(
                next >= last && next <= last + secs(2),
                "{old:?} {new:?}: {last:?}, {next:?}"
            );
        }
    }
}

#[test]
fn sliding_window_keeps_its_log() {
    let [ten, forty] = ten_and_forty_per_second().map(RateLimiterConfig::sliding_window);
    let mut limiter = limiter(&forty);
    consume(&mut limiter, 15, ms(7_000));
    consume(&mut limiter, 5, ms(7_500));
    limiter
        .reconfigure(&ten, ms(7_600))
        .expect("the config is valid");
    assert_eq!(limiter.available(ms(7_600)), 0);
    assert_eq!(limiter.available(ms(8_000)), 5);

    limiter
        .reconfigure(&forty, ms(8_000))
        .expect("the config is valid");
    assert_eq!(limiter.available(ms(8_000)), 35);
}

#[test]
fn changing_algorithm_preserves_used_fraction() {
    let now = secs(7);
    let [ten, forty] = ten_and_forty_per_second();
    let mut limiter = limiter(&ten);
    consume(&mut limiter, 4, now);
    limiter
        .reconfigure(&forty.sliding_window(), now)
        .expect("the config is valid");
    assert_eq!(limiter.available(now), 24);

    limiter.reconfigure(&ten, now).expect("the config is valid");
    assert_eq!(limiter.available(now), 6);
}

#[test]
fn refund_from_before_conversion_is_ignored() {
    let mut limiter = limiter(&RateLimiterConfig::per_second(1).burst(10));
    let before = limiter
        .try_acquire(1, secs(7))
        .expect("a permit is available");
    let window = RateLimiterConfig::per_second(10).sliding_window();
    limiter
        .reconfigure(&window, secs(7))
        .expect("the config is valid");
    consume(&mut limiter, 1, secs(8));

    limiter.refund(before, secs(8));
    assert_eq!(limiter.available(secs(8)), 9);
}

#[test]
fn refund_works_when_only_max_wait_changed() {
    let now = secs(7);
    for config in ten_and_forty_per_second()
        .map(RateLimiterConfig::sliding_window)
        .into_iter()
        .chain(ten_and_forty_per_second())
    {
        let mut limiter = limiter(&config);
        let before = limiter.available(now);
        let reservation = limiter.try_acquire(1, now).expect("a permit is available");
        limiter
            .reconfigure(&config.max_wait(ms(5)), now)
            .expect("the config is valid");
        limiter.refund(reservation, now);
        assert_eq!(limiter.available(now), before);
    }
}

#[test]
fn invalid_config_leaves_limiter_unchanged() {
    let mut limiter = limiter(&ten_and_forty_per_second()[0]);
    consume(&mut limiter, 4, secs(7));
    let invalid = RateLimiterConfig::per_second(0);
    limiter
        .reconfigure(&invalid, secs(7))
        .expect_err("a rate of zero is invalid");
    assert_eq!(limiter.available(secs(7)), 6);
}

#[test]
fn reconfigure_with_extreme_values_does_not_overflow() {
    let huge = RateLimiterConfig::per(u32::MAX, Duration::MAX)
        .burst(u32::MAX)
        .max_wait(Duration::MAX);
    let mut limiter = limiter(&huge);
    for config in [RateLimiterConfig::per(1, ns(1)), huge.clone(), huge] {
        let _permit = limiter.try_acquire(1, Duration::MAX);
        limiter
            .reconfigure(&config, Duration::MAX)
            .expect("the config is valid");
        assert!(limiter.available(Duration::MAX) <= config.capacity());
    }
}

#[test]
fn used_fraction_is_carried_over_exactly() {
    let bucket = RateLimiterConfig::per_second(100);
    let window = bucket.clone().sliding_window();
    for (from, to) in [(&bucket, &window), (&window, &bucket)] {
        for used in 0..=100 {
            let mut limiter = limiter(from);
            consume(&mut limiter, used, secs(7));
            limiter
                .reconfigure(to, secs(7))
                .expect("the config is valid");
            assert_eq!(limiter.available(secs(7)), 100 - used, "{to:?}");
        }
    }
}
