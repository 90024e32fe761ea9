//! Tests of `RateLimiter::acquire`: waiting for permits and refunding on cancellation.

use tokio::time::{Instant, timeout};

use super::ms;
use crate::rate_limit::{RateLimited, RateLimiter, RateLimiterConfig};

fn ten_per_second() -> RateLimiter {
    let config = RateLimiterConfig::per_second(10).burst(1).max_wait(ms(250));
    RateLimiter::new(&config).expect("the config is valid")
}

#[tokio::test(start_paused = true)]
async fn acquire_waits_for_reservation_delay() {
    let limiter = ten_per_second();
    let started_at = Instant::now();
    for call in 0..3 {
        assert_eq!(limiter.acquire(1).await, Ok(()));
        assert_eq!(started_at.elapsed(), ms(100 * call));
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_acquire_refunds_reservation() {
    let limiter = ten_per_second();
    limiter.acquire(1).await.expect("a permit is available");
    let timed_out = timeout(ms(50), limiter.acquire(1)).await;
    assert!(timed_out.is_err(), "the call should wait for 100 ms");

    let reservation = limiter.try_acquire(1).expect("the permit was refunded");
    assert_eq!(reservation.delay(), ms(50));
}

#[tokio::test(start_paused = true)]
async fn acquire_fails_immediately_beyond_max_wait() {
    let limiter = ten_per_second();
    let started_at = Instant::now();

    for _ in 0..3 {
        let _reserved = limiter.try_acquire(1).expect("delay is within `max_wait`");
    }

    let retry_after = ms(300);
    let rejected = Err(RateLimited::Exhausted { retry_after });
    assert_eq!(limiter.acquire(1).await, rejected);
    assert_eq!((limiter.available(), started_at.elapsed()), (0, ms(0)));
}

#[test]
fn blocking_acquire_waits_without_a_runtime() {
    let started_at = Instant::now();
    let limiter = ten_per_second();
    for _ in 0..2 {
        assert_eq!(limiter.blocking_acquire(1), Ok(()));
    }

    assert!(started_at.elapsed() >= ms(100));
    let too_large = RateLimited::InsufficientCapacity { cost: 2, limit: 1 };
    assert_eq!(limiter.blocking_acquire(2), Err(too_large));
}
