//! Tests of the cache, on a paused clock.

mod caching;
mod stale;

use std::cell::Cell;

use tokio::time::{advance, sleep};

use super::*;
use crate::test_support::ms;

type TestResult = Result<u32, &'static str>;

fn cache(config: CacheConfig) -> Cache<String, u32, &'static str> {
    Cache::new(&config).expect("valid config")
}

/// Returns a configuration with a TTL of 100 ms.
fn short_ttl() -> CacheConfig {
    CacheConfig::new(100).ttl(ms(100))
}

async fn fetch(cache: &Cache<String, u32, &'static str>, result: TestResult) -> TestResult {
    cache.get_or_call("a", || async move { result }).await
}
