//! Tests of expiry, coalescing, negative caching, invalidation and capacity.

use std::sync::{Arc, Weak};

use futures::poll;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::*;

#[tokio::test(start_paused = true)]
async fn entry_expires_after_ttl() {
    let cache = cache(short_ttl());
    assert_eq!(fetch(&cache, Ok(1)).await, Ok(1));

    advance(ms(99)).await;
    assert_eq!(
        fetch(&cache, Ok(2)).await,
        Ok(1),
        "a hit does not extend the TTL"
    );

    advance(ms(1)).await;
    assert_eq!(cache.get("a"), None);
    assert_eq!(fetch(&cache, Ok(3)).await, Ok(3));
    assert_eq!(cache.get("a"), Some(Ok(3)));

    let stats = cache.stats();
    assert_eq!((stats.hits, stats.misses, stats.stale), (1, 2, 0));
}

#[tokio::test(start_paused = true)]
async fn ttl_starts_when_call_completes() {
    let cache = cache(short_ttl());
    let slow = cache.get_or_call("a", || async {
        sleep(ms(500)).await;
        Ok(1)
    });
    assert_eq!(slow.await, Ok(1));

    advance(ms(99)).await;
    assert_eq!(cache.get("a"), Some(Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn concurrent_misses_share_one_call() {
    let cache = cache(short_ttl());
    let call_count = Cell::new(0);
    let call = || {
        cache.get_or_call("a", || async {
            call_count.set(call_count.get() + 1);
            sleep(ms(10)).await;
            Ok(call_count.get())
        })
    };

    let results = tokio::join!(call(), call(), call());
    assert_eq!((results, call_count.get()), ((Ok(1), Ok(1), Ok(1)), 1));
    assert_eq!(cache.stats().misses, 3);
}

#[tokio::test(start_paused = true)]
async fn next_waiter_calls_when_leader_is_dropped() {
    let cache = cache(short_ttl());
    let never_completes = || std::future::pending::<TestResult>();
    let mut first = Box::pin(cache.get_or_call("a", never_completes));
    let mut second = Box::pin(fetch(&cache, Ok(2)));
    assert!(poll!(&mut first).is_pending());
    assert!(poll!(&mut second).is_pending());

    drop(first);
    assert_eq!(second.await, Ok(2));
    assert_eq!(cache.get("a"), Some(Ok(2)));
}

#[tokio::test(start_paused = true)]
async fn only_cacheable_errors_are_cached() {
    let cache = cache(short_ttl()).cache_errors(ms(50), |error| *error == "not found");
    assert_eq!(fetch(&cache, Err("down")).await, Err("down"));
    assert_eq!(cache.get("a"), None);
    assert_eq!(fetch(&cache, Err("not found")).await, Err("not found"));

    advance(ms(49)).await;
    assert_eq!(fetch(&cache, Ok(1)).await, Err("not found"));

    advance(ms(1)).await;
    assert_eq!(fetch(&cache, Ok(1)).await, Ok(1));

    advance(ms(99)).await;
    assert_eq!(fetch(&cache, Ok(2)).await, Ok(1), "values use the full TTL");
}

#[tokio::test(start_paused = true)]
async fn unshared_error_goes_only_to_leader() {
    let cache = cache(short_ttl()).share_if(Result::is_ok);
    let call = |result: TestResult| {
        cache.get_or_call("a", move || async move {
            sleep(ms(10)).await;
            result
        })
    };

    let results = tokio::join!(call(Err("down")), call(Ok(2)), call(Ok(3)));
    assert_eq!(results, (Err("down"), Ok(2), Ok(2)));
}

#[tokio::test(start_paused = true)]
async fn result_of_call_started_before_invalidation_is_not_cached() {
    let cache = cache(short_ttl());
    assert_eq!(fetch(&cache, Ok(1)).await, Ok(1));

    cache.invalidate("a");
    assert_eq!(cache.get("a"), None);

    let slow = || {
        cache.get_or_call("a", || async {
            sleep(ms(10)).await;
            Ok(2)
        })
    };

    let mut first = Box::pin(slow());
    let mut second = Box::pin(slow());
    assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());

    cache.invalidate("a");
    let third = timeout(ms(1), fetch(&cache, Ok(3)));
    assert_eq!(third.await, Ok(Ok(3)), "a later caller starts a new call");
    assert_eq!(
        tokio::join!(first, second),
        (Ok(2), Ok(2)),
        "existing waiters get the old call's result"
    );
    assert_eq!(cache.get("a"), Some(Ok(3)), "the old result is not cached");
}

/// A value that invalidates key "a" when it is first cloned into the cache, to simulate a race with
/// another thread.
struct InvalidateOnClone(Arc<Mutex<Option<Weak<InvalidatingCache>>>>);

type InvalidatingCache = Cache<String, InvalidateOnClone, ()>;

impl Clone for InvalidateOnClone {
    fn clone(&self) -> Self {
        let cache = self.0.lock().take();
        if let Some(cache) = cache.and_then(|cache| cache.upgrade()) {
            cache.invalidate("a");
        }
        Self(Arc::clone(&self.0))
    }
}

#[tokio::test(start_paused = true)]
async fn entry_invalidated_during_insert_is_not_served() {
    let cache = Arc::new(InvalidatingCache::new(&short_ttl()).expect("valid config"));
    let cache_ref = Arc::new(Mutex::new(Some(Arc::downgrade(&cache))));
    let result = cache.get_or_call("a", || async { Ok(InvalidateOnClone(cache_ref)) });
    assert!(result.await.is_ok());
    assert!(cache.get("a").is_none());
}

#[tokio::test(start_paused = true)]
async fn next_waiter_finds_cached_unshared_error() {
    let cache = cache(short_ttl()).share_if(Result::is_ok);
    let cache = cache.cache_errors(ms(50), |error| *error == "not found");
    let call_count = Cell::new(0);
    let call = || {
        cache.get_or_call("a", || async {
            call_count.set(call_count.get() + 1);
            sleep(ms(10)).await;
            Err("not found")
        })
    };

    let results = tokio::join!(call(), call());
    assert_eq!(results, (Err("not found"), Err("not found")));
    assert_eq!(call_count.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn older_call_does_not_overwrite_newer_entry() {
    let cache = cache(short_ttl().max_join_age(ms(20)));
    let slow = || {
        cache.get_or_call("a", || async {
            sleep(ms(50)).await;
            Ok(1)
        })
    };

    let mut first = Box::pin(slow());
    assert!(poll!(&mut first).is_pending());

    advance(ms(20)).await;
    assert_eq!(fetch(&cache, Ok(2)).await, Ok(2));
    assert_eq!(first.await, Ok(1));
    assert_eq!(cache.get("a"), Some(Ok(2)), "the newer entry is kept");
}

#[tokio::test(start_paused = true)]
async fn load_slower_than_max_join_age_fills_the_cache() {
    let config = short_ttl().ttl(ms(60_000)).max_join_age(ms(200));
    for (latency, expected_loads) in [(199, 1), (300, 2), (1_900, 10)] {
        let cache = cache(config);
        let loads = Cell::new(0);
        let load = || async {
            loads.set(loads.get() + 1);
            sleep(ms(latency)).await;
            Ok(7)
        };
        let requests = (0..500).map(async |number| {
            sleep(ms(10 * number)).await;
            assert_eq!(cache.get_or_call("a", load).await, Ok(7));
        });

        futures::future::join_all(requests).await;
        assert_eq!(loads.get(), expected_loads, "{latency} ms");
    }
}

/// Three loads start 20 ms apart, and end in every order. Each succeeds or fails.
#[tokio::test(start_paused = true)]
async fn cache_holds_newest_result_that_started_after_invalidation() {
    for case in 0..27 * 8 * 6_u64 {
        let latencies = [1, 3, 9].map(|digit| [31, 62, 93][(case / digit % 3) as usize]);
        let succeeds = |load: u64| ((case / 27) >> load) & 1 == 1;

        let invalidated_at = [10, 30, 55, 75, 95, 999][(case / (27 * 8)) as usize];
        let cache = cache(short_ttl().ttl(ms(60_000)).max_join_age(ms(20)));
        let completed = Cell::new(None);
        let requests = (0..3).map(async |load| {
            sleep(ms(20 * load)).await;
            let call = cache.get_or_call("a", || async {
                sleep(ms(latencies[load as usize])).await;
                let now = 20 * load + latencies[load as usize];
                if succeeds(load) && !(20 * load..now).contains(&invalidated_at) {
                    completed.set(completed.get().max(Some(load as u32)));
                }

                succeeds(load).then_some(load as u32).ok_or("down")
            });

            let _result = call.await;
            assert_eq!(cache.get("a"), completed.get().map(Ok), "case {case}");
        });

        tokio::join!(futures::future::join_all(requests), async {
            sleep(ms(invalidated_at)).await;
            cache.invalidate("a");
            completed.set(None);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn entry_count_is_bounded_by_capacity() {
    let cache = Cache::<u32, u32, ()>::new(&short_ttl()).expect("valid config");
    for key in 0..100_000 {
        let result = cache.get_or_call(&key, || async move { Ok(key) });
        assert_eq!(result.await, Ok(key));
    }

    cache.run_pending_tasks();
    assert!(cache.len() <= 100, "{} entries", cache.len());
    assert_eq!(cache.stats().misses, 100_000);
}

#[test]
fn invalid_config_is_rejected() {
    let error = Cache::<String, u32, ()>::new(&CacheConfig::new(10)).unwrap_err();
    assert_eq!(error.key(), "cache.ttl");
}

#[tokio::test(start_paused = true)]
async fn spawned_load_fills_the_cache_although_every_caller_gives_up() {
    let cache = Arc::new(cache(CacheConfig::new(100).ttl(ms(60_000))));
    let loads = Arc::new(Mutex::new(0));
    let runtime = tokio::runtime::Handle::current().metrics();
    for _ in 0..20 {
        let loads = Arc::clone(&loads);
        let load = async move {
            *loads.lock() += 1;
            sleep(ms(300)).await;
            Ok(7)
        };
        let lookup = timeout(ms(10), cache.get_or_spawn("a", load)).await;
        assert!(lookup.is_err());

        sleep(ms(1)).await;
        assert_eq!(runtime.num_alive_tasks(), 1, "only the load continues");
    }

    assert_eq!(cache.get_or_spawn("a", async { Ok(8) }).await, Ok(7));
    assert_eq!((*loads.lock(), cache.get("a")), (1, Some(Ok(7))));
}
