//! A read-through cache for call results (feature `local-cache`).
//!
//! A [`Cache`] stores call results for a limited time, and makes the call on a miss. Concurrent
//! misses for the same key share one call. [`CacheConfig`] sets the capacity and the lifetime of
//! entries, and can allow a stale result when the call fails, like HTTP's `stale-if-error` (RFC
//! 5861).
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::cache::Cache;
//!
//! # async fn fetch_stock(_: &str) -> Result<u32, String> { Ok(7) }
//! async fn stock(cache: &Cache<String, u32, String>, item: &str) -> Result<u32, String> {
//!     cache.get_or_call(item, || fetch_stock(item)).await
//! }
//! ```
//!
//! The guide is `docs/resilience/cache.md` in the repository.

mod config;
mod read_through;

pub use config::CacheConfig;
pub use read_through::{Cache, CacheStats};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
