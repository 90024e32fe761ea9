//! Tests of `stale_if_error`.

use super::*;
use crate::breaker::CircuitBreakerConfig;
use crate::pipeline::{CallError, Pipeline};

#[tokio::test(start_paused = true)]
async fn stale_entry_is_served_when_call_fails() {
    let cache = cache(short_ttl().stale_if_error(ms(400)));
    assert_eq!(fetch(&cache, Ok(1)).await, Ok(1));

    advance(ms(100)).await;
    assert_eq!(fetch(&cache, Err("down")).await, Ok(1));

    advance(ms(399)).await;
    assert_eq!(
        fetch(&cache, Err("down")).await,
        Ok(1),
        "serving a stale entry does not refresh it"
    );

    advance(ms(1)).await;
    assert_eq!(fetch(&cache, Err("down")).await, Err("down"));
    assert_eq!(cache.stats().stale, 2);
    assert_eq!(fetch(&cache, Ok(2)).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn stale_entry_is_not_served_by_default() {
    let cache = cache(short_ttl());
    assert_eq!(fetch(&cache, Ok(1)).await, Ok(1));
    advance(ms(100)).await;
    assert_eq!(fetch(&cache, Err("down")).await, Err("down"));
}

#[tokio::test(start_paused = true)]
async fn cached_error_replaces_stale_entry() {
    let cache = cache(short_ttl().stale_if_error(ms(900)));
    let cache = cache.cache_errors(ms(50), |error| *error == "not found");
    assert_eq!(fetch(&cache, Ok(1)).await, Ok(1));

    advance(ms(100)).await;
    assert_eq!(fetch(&cache, Err("not found")).await, Err("not found"));

    advance(ms(50)).await;
    assert_eq!(fetch(&cache, Err("down")).await, Err("down"));
}

#[tokio::test(start_paused = true)]
async fn invalidated_entry_is_not_served_as_stale() {
    let cache = cache(short_ttl().stale_if_error(ms(900)));
    assert_eq!(fetch(&cache, Ok(1)).await, Ok(1));
    cache.invalidate("a");
    assert_eq!(fetch(&cache, Err("down")).await, Err("down"));
}

#[tokio::test(start_paused = true)]
async fn stale_entry_is_served_while_breaker_is_open() {
    let config = short_ttl().stale_if_error(ms(900));
    let cache = Cache::<String, u32, CallError<&str>>::new(&config).expect("valid config");

    let pipeline =
        Pipeline::builder("shop").circuit_breaker(CircuitBreakerConfig::consecutive_failures(1));
    let pipeline = pipeline.build().expect("valid pipeline");
    let call_count = Cell::new(0);
    let fetch = async |result: TestResult| {
        let call = || async {
            call_count.set(call_count.get() + 1);
            result
        };
        cache.get_or_call("a", || pipeline.call(call)).await
    };
    assert_eq!(fetch(Ok(1)).await, Ok(1));

    advance(ms(100)).await;
    for _ in 0..5 {
        assert_eq!(fetch(Err("down")).await, Ok(1));
    }

    assert_eq!(
        call_count.get(),
        2,
        "the open breaker blocks calls after the first failure"
    );
}
