//! [`Cache`]: a cache that calls for what it does not have.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::config::{CacheConfig, CacheConfigError};
use crate::coalesce::{SingleFlight, ValidityToken};

/// Answers by key, and calls for those that are missing.
///
/// Made of a [`Cache`]. See the [module](super) for what it does.
pub struct Cache<K, T, E> {
    ttl: Duration,
    stale_if_error: Duration,
    error_caching: Option<ErrorCaching<E>>,
    entries: moka::sync::Cache<K, CacheEntry<T, E>>,
    single_flight: SingleFlight<K, Result<T, E>>,
    hits: AtomicU64,
    misses: AtomicU64,
    stale: AtomicU64,
}

/// Which errors are answers, and how long they are kept.
struct ErrorCaching<E> {
    ttl: Duration,
    is_cacheable: fn(&E) -> bool,
}

/// An answer, and since when it is kept. Its age is told by tokio's clock: that of the library
/// below could not be paused.
#[derive(Clone)]
struct CacheEntry<T, E> {
    result: Result<T, E>,
    stored_at: Instant,
    /// Void when the answer was invalidated while the call for it was in progress.
    token: ValidityToken,
}

/// How often there was an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Stats {
    /// Callers that found one.
    pub hits: u64,
    /// Callers that found none, and made a call or waited for that of another.
    pub misses: u64,
    /// Calls that failed, and an older answer was given instead.
    pub stale: u64,
}

impl<K, T, E> Cache<K, T, E>
where
    K: Hash + Eq + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
{
    /// Without an answer. No error is kept, and all are shared by those that wait.
    ///
    /// # Errors
    ///
    /// What [`Cache::check`] finds.
    pub fn new(config: &CacheConfig) -> Result<Self, CacheConfigError> {
        config.validate()?;
        let capacity = u64::try_from(config.capacity).unwrap_or(u64::MAX);
        Ok(Self {
            ttl: config.ttl.unwrap_or_default(),
            stale_if_error: config.stale_if_error,
            error_caching: None,
            entries: moka::sync::Cache::new(capacity),
            single_flight: SingleFlight::new(&config.single_flight_config())?,
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            stale: AtomicU64::new(0),
        })
    }

    /// Sets which errors are answers, such as "not found", and how long they are kept. They are
    /// given as they are: no older answer is served in their place.
    #[must_use]
    pub fn cache_errors(mut self, ttl: Duration, is_cacheable: fn(&E) -> bool) -> Self {
        self.error_caching = Some(ErrorCaching { ttl, is_cacheable });
        self
    }

    /// Sets which answers are shared by those that wait for one call, as
    /// [`SingleFlight::share`](crate::coalesce::SingleFlight::share) does: all unless set.
    #[must_use]
    pub fn share_if(mut self, predicate: fn(&Result<T, E>) -> bool) -> Self {
        self.single_flight = self.single_flight.share_if(predicate);
        self
    }

    /// The answer that is kept for `key`; where there is none, that of a call, which all share that
    /// miss it at the same time.
    ///
    /// # Errors
    ///
    /// That of the call, where no older answer may be served instead, or one that is kept.
    ///
    /// # Panics
    ///
    /// If its own call does, or the clone of an answer.
    ///
    /// # Cancel safety
    ///
    /// That of [`SingleFlight::call`](crate::coalesce::SingleFlight::call): dropped at any point, the future
    /// leaves nothing behind, and the next in line makes its own call. An answer is kept as soon as
    /// the call has ended.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::cache::{CacheConfig, Cache};
    /// use tokio::time::{Duration, advance};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let settings = CacheConfig::new(100).ttl(Duration::from_secs(30));
    /// let stock = Cache::<String, u32, String>::new(&settings)?;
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
        if let Some(result) = self.get(key) {
            self.hits.fetch_add(1, Ordering::Relaxed);
            return result;
        }
        self.misses.fetch_add(1, Ordering::Relaxed);
        let call = self.single_flight.call_with_token(key, async |token| {
            // A call may have ended between the look above and this one.
            match self.get(key) {
                Some(result) => result,
                None => self.store_or_stale(key, make_call().await, token),
            }
        });
        call.await
    }

    /// The answer that is kept for `key`, where there is one that is fresh. Counts nothing, and
    /// calls nobody.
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

    /// Forgets the answer for `key`. For who has just changed what the calls read: who comes from
    /// now on gets no answer of a call that began before. Those that wait for one still get it.
    pub fn invalidate<Q>(&self, key: &Q)
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        // First the call in progress, whose answer is void from here on wherever it is.
        self.single_flight.forget(key);
        self.entries.invalidate(key);
    }

    /// How many answers are kept, those among them whose time is over. An estimate: the library
    /// below counts some time after it has stored.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.entries.entry_count()
    }

    /// Whether no answer is kept, as far as is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How often there was an answer so far.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            stale: self.stale.load(Ordering::Relaxed),
        }
    }

    /// Does what is put off, so that [`len`](Self::len) is exact.
    #[cfg(test)]
    pub(super) fn run_pending_tasks(&self) {
        self.entries.run_pending_tasks();
    }

    fn lookup<Q>(&self, key: &Q) -> Option<CacheEntry<T, E>>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let entry = self.entries.get(key);
        entry.filter(|entry| !entry.token.is_invalidated())
    }

    /// Keeps what a call gave, or finds an older answer in its place.
    fn store_or_stale<Q>(
        &self,
        key: &Q,
        result: Result<T, E>,
        token: Option<ValidityToken>,
    ) -> Result<T, E>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        let is_cacheable = |error| {
            let errors = self.error_caching.as_ref();
            errors.is_some_and(|errors| (errors.is_cacheable)(error))
        };
        if result.as_ref().is_err_and(|error| !is_cacheable(error)) {
            return self.get_stale(key).map_or(result, Ok);
        }
        // Of a call that nobody could join, nobody would know whether it was invalidated. One that
        // is void must not take the place of a newer answer.
        if let Some(token) = token
            && !token.is_invalidated()
        {
            let entry = CacheEntry {
                result: result.clone(),
                stored_at: Instant::now(),
                token,
            };
            self.entries.insert(key.to_owned(), entry);
        }
        result
    }

    /// An answer that is too old, and better than none.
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

/// Shows no keys and no answers: these may be of people.
impl<K, T, E> fmt::Debug for Cache<K, T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache")
            .field("ttl", &self.ttl)
            .field("single_flight", &self.single_flight)
            .finish_non_exhaustive()
    }
}
