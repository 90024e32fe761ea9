//! [`Cache`]: a read-through cache with request coalescing.
//!
//! # Design
//!
//! Misses are loaded through `SingleFlight` instead of moka's loader, so that both follow the same
//! takeover rules and use tokio's clock. Each entry is tied to the call that loaded it, and
//! `invalidate` revokes that call. A result that was requested before an invalidation is therefore
//! never served after it, whichever finishes first. With `max_join_age`, several loads of one key
//! can overlap. Each stores its result unless one that started later already has. Both conditions
//! are checked again on each lookup, so a race between two insertions causes at most a miss.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::Instrument;

use super::config::CacheConfig;
use crate::coalesce::{SingleFlight, ValidityToken};
use crate::config_error::ConfigError;

/// A read-through cache that stores call results by key, and makes the call on a miss.
///
/// It is configured with a [`CacheConfig`]. See `docs/resilience/cache.md` in the repository for
/// details.
pub struct Cache<K, T, E> {
    ttl: Duration,
    stale_if_error: Duration,
    error_caching: Option<ErrorCaching<E>>,
    entries: moka::sync::Cache<K, CacheEntry<T, E>>,
    single_flight: SingleFlight<K, Result<T, E>>,
    /// The number of loads that have started, which orders them.
    loads: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
    stale: AtomicU64,
}

/// Negative caching: the errors to cache, and their TTL.
struct ErrorCaching<E> {
    ttl: Duration,
    is_cacheable: fn(&E) -> bool,
}

/// A cached result. Its age is measured with tokio's clock, because moka's clock cannot be paused.
#[derive(Clone)]
struct CacheEntry<T, E> {
    result: Result<T, E>,
    stored_at: Instant,
    /// The number of the load that produced the result.
    load: u64,
    /// The token that marks this entry as unusable if its load was invalidated, or if a load that
    /// started later has a result.
    token: ValidityToken,
}

/// The task of [`Cache::get_or_spawn`]. Only a task that makes the call outlives its caller, so
/// callers that give up on a slow call leave one task, not one each.
struct LoadTask<R> {
    handle: JoinHandle<R>,
    is_loading: Arc<AtomicBool>,
}

impl<R> Drop for LoadTask<R> {
    fn drop(&mut self) {
        if !self.is_loading.load(Ordering::Relaxed) {
            self.handle.abort();
        }
    }
}

/// Cumulative statistics of a [`Cache`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct CacheStats {
    /// Number of lookups that found a fresh entry.
    pub hits: u64,
    /// Number of lookups that found no fresh entry, and made or joined a call.
    pub misses: u64,
    /// Number of failed calls for which a stale result was served.
    pub stale: u64,
    /// Number of calls that were neither coalesced nor cached, because `capacity` other keys were
    /// loading. If this grows, increase the capacity.
    pub bypassed: u64,
}

impl<K, T, E> Cache<K, T, E>
where
    K: Hash + Eq + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    /// Creates an empty cache. By default, errors are not cached, but are shared with all callers
    /// waiting for the same call.
    ///
    /// # Errors
    ///
    /// Returns an error if `config` fails [`CacheConfig::validate`].
    pub fn new(config: &CacheConfig) -> Result<Self, ConfigError> {
        config.validate()?;

        let capacity = u64::try_from(config.capacity).unwrap_or(u64::MAX);
        Ok(Self {
            ttl: config.ttl.unwrap_or_default(),
            stale_if_error: config.stale_if_error,
            error_caching: None,
            entries: moka::sync::Cache::new(capacity),
            single_flight: SingleFlight::new(&config.single_flight_config())?,
            loads: AtomicU64::new(0),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            stale: AtomicU64::new(0),
        })
    }

    /// Enables negative caching: errors for which `is_cacheable` returns `true`, such as "not
    /// found", are cached for `ttl`.
    ///
    /// Such an error is returned as is. A stale result is never served instead.
    #[must_use]
    pub fn cache_errors(mut self, ttl: Duration, is_cacheable: fn(&E) -> bool) -> Self {
        self.error_caching = Some(ErrorCaching { ttl, is_cacheable });
        self
    }

    /// Sets which results are shared with the callers waiting for the same call. See
    /// [`SingleFlight::share_if`]. Default: all results.
    #[must_use]
    pub fn share_if(mut self, predicate: fn(&Result<T, E>) -> bool) -> Self {
        self.single_flight = self.single_flight.share_if(predicate);
        self
    }

    /// Returns the cached result for `key`, or calls `make_call` on a miss. Concurrent misses for
    /// the same key share one call.
    ///
    /// # Errors
    ///
    /// Returns a cached error, or the call's error if no stale result may be served instead.
    ///
    /// # Panics
    ///
    /// Panics if this caller's own call panics, or if cloning a result panics.
    ///
    /// # Cancel safety
    ///
    /// As for [`SingleFlight::call`]: the future can be dropped at any point without leaking state,
    /// and the next waiter then makes its own call. A cacheable result is stored as soon as its
    /// call completes, unless the call was invalidated, a call that started later has stored its
    /// result, or the call bypassed coalescing because `capacity` keys were already loading.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::cache::{CacheConfig, Cache};
    /// use tokio::time::{Duration, advance};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let config = CacheConfig::new(100).ttl(Duration::from_secs(30));
    /// let stock = Cache::<String, u32, String>::new(&config)?;
    /// assert_eq!(stock.get_or_call("sku-1", || async { Ok(7) }).await, Ok(7));
    ///
    /// advance(Duration::from_secs(29)).await;
    /// assert_eq!(stock.get_or_call("sku-1", || async { Ok(8) }).await, Ok(7));
    /// advance(Duration::from_secs(1)).await;
    /// assert_eq!(stock.get_or_call("sku-1", || async { Ok(9) }).await, Ok(9));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn get_or_call<Q, F, Fut>(&self, key: &Q, make_call: F) -> Result<T, E>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
        F: FnOnce() -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        match self.hit_or_miss(key) {
            Some(result) => result,
            None => self.load(key, |_| make_call()).await,
        }
    }

    /// Like [`get_or_call`](Self::get_or_call), but makes the call in a task that outlives this
    /// caller. The cache therefore fills even if every caller gives up before the call completes.
    ///
    /// The task does not inherit the caller's [`Deadline`](crate::Deadline), so `call` needs a
    /// timeout of its own. It is dropped without being polled on a hit, or if another call for
    /// `key` provides the result.
    ///
    /// # Errors
    ///
    /// As for `get_or_call`.
    ///
    /// # Panics
    ///
    /// As for `get_or_call`. Also panics outside a tokio runtime, or if that runtime shuts down.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. Dropping the future ends the task, unless `call` has started and its result can
    /// be cached.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::cache::{Cache, CacheConfig};
    /// use std::sync::Arc;
    /// use tokio::time::{Duration, sleep, timeout};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let config = CacheConfig::new(100).ttl(Duration::from_secs(30));
    /// let stock = Arc::new(Cache::<String, u32, String>::new(&config)?);
    /// let slow = async {
    ///     sleep(Duration::from_secs(3)).await;
    ///     Ok(7)
    /// };
    /// let lookup = timeout(Duration::from_secs(1), stock.get_or_spawn("sku-1", slow));
    /// assert!(lookup.await.is_err());
    ///
    /// sleep(Duration::from_secs(3)).await;
    /// assert_eq!(stock.get("sku-1"), Some(Ok(7)));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn get_or_spawn<Q>(
        self: &Arc<Self>,
        key: &Q,
        call: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, E>
    where
        K: Borrow<Q> + Clone,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        if let Some(result) = self.hit_or_miss(key) {
            return result;
        }

        let is_loading = Arc::<AtomicBool>::default();
        let task_is_loading = Arc::clone(&is_loading);
        let cache = Arc::clone(self);
        let key = key.to_owned();
        let load = async move {
            let make_call = move |can_be_cached| {
                task_is_loading.store(can_be_cached, Ordering::Relaxed);
                call
            };
            cache.load::<K, _, _>(&key, make_call).await
        };

        let mut task = LoadTask {
            handle: tokio::spawn(load.in_current_span()),
            is_loading,
        };

        match (&mut task.handle).await {
            Ok(result) => result,
            Err(error) => match error.try_into_panic() {
                Ok(payload) => std::panic::resume_unwind(payload),
                Err(_) => panic!("the runtime shut down while a cache entry was loading"),
            },
        }
    }

    /// Returns the fresh result for `key`, if any, and counts the lookup.
    fn hit_or_miss<Q>(&self, key: &Q) -> Option<Result<T, E>>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let result = self.get(key);
        let counter = match result {
            Some(_) => &self.hits,
            None => &self.misses,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Joins the call for `key`, or makes it. `make_call` is told whether its result can be cached.
    async fn load<Q, F, Fut>(&self, key: &Q, make_call: F) -> Result<T, E>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
        F: FnOnce(bool) -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        let call = self.single_flight.call_with_token(key, async |token| {
            // Check again, because another call may have completed since the first lookup.
            if let Some(result) = self.get(key) {
                return result;
            }

            let load = self.loads.fetch_add(1, Ordering::Relaxed);
            let result = make_call(token.is_some()).await;
            self.store_or_stale(key, result, load, token)
        });

        call.await
    }

    /// Returns the cached result for `key` if it is fresh. Makes no call and does not update the
    /// statistics.
    pub fn get<Q>(&self, key: &Q) -> Option<Result<T, E>>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let entry = self.lookup(key)?;
        let ttl = match entry.result {
            Ok(_) => self.ttl,
            Err(_) => self.error_caching.as_ref()?.ttl,
        };
        (entry.stored_at.elapsed() < ttl).then_some(entry.result)
    }

    /// Removes the entry for `key`. Call this after writing the underlying data.
    ///
    /// Later callers never get the result of a call that started before the invalidation. Callers
    /// that are already waiting for such a call still get its result.
    pub fn invalidate<Q>(&self, key: &Q)
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        // Invalidate the flight first, so that its result is ignored even if it is being inserted
        // concurrently.
        self.single_flight.forget(key);
        self.entries.invalidate(key);
        // A flight that started in between may have read the old entry.
        self.single_flight.forget(key);
    }

    /// Returns the approximate number of entries, including expired ones. The count lags behind
    /// recent insertions.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.entries.entry_count()
    }

    /// Returns whether the approximate number of entries is 0.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the cumulative hit, miss, stale and bypass counts.
    #[must_use]
    pub fn stats(&self) -> CacheStats {
        CacheStats {
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            stale: self.stale.load(Ordering::Relaxed),
            bypassed: self.single_flight.stats().bypassed,
        }
    }

    /// Runs moka's deferred maintenance, so that [`len`](Self::len) is exact.
    #[cfg(test)]
    pub(super) fn run_pending_tasks(&self) {
        self.entries.run_pending_tasks();
    }

    fn lookup<Q>(&self, key: &Q) -> Option<CacheEntry<T, E>>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.entries
            .get(key)
            .filter(|entry| entry.token.is_current(entry.load))
    }

    /// Returns `result`, and caches it if `token` shows that `load` is current. An uncacheable
    /// error is never cached, and a stale value is returned instead if one may be served.
    fn store_or_stale<Q>(
        &self,
        key: &Q,
        result: Result<T, E>,
        load: u64,
        token: Option<ValidityToken>,
    ) -> Result<T, E>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        let is_cacheable = |error| {
            self.error_caching
                .as_ref()
                .is_some_and(|caching| (caching.is_cacheable)(error))
        };
        if result.as_ref().is_err_and(|error| !is_cacheable(error)) {
            return self.get_stale(key).map_or(result, Ok);
        }

        // A call that bypassed single flight has no token, so an invalidation could go unnoticed.
        // An invalidated or older result must not overwrite a newer entry.
        if let Some(token) = token
            && token.claim(load)
        {
            let entry = CacheEntry {
                result: result.clone(),
                stored_at: Instant::now(),
                load,
                token,
            };
            self.entries.insert(key.to_owned(), entry);
        }

        result
    }

    /// Returns the cached `Ok` value for `key` if it is younger than `ttl` plus `stale_if_error`,
    /// and counts it as served stale.
    fn get_stale<Q>(&self, key: &Q) -> Option<T>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let entry = self.lookup(key)?;
        let value = entry.result.ok()?;

        if entry.stored_at.elapsed() >= self.ttl.saturating_add(self.stale_if_error) {
            return None;
        }

        self.stale.fetch_add(1, Ordering::Relaxed);
        Some(value)
    }
}

/// Omits keys and values, which may contain personal data.
impl<K, T, E> fmt::Debug for Cache<K, T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache")
            .field("ttl", &self.ttl)
            .field("single_flight", &self.single_flight)
            .finish_non_exhaustive()
    }
}
