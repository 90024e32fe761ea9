//! [`SingleFlight`]: the public API for request coalescing.
//!
//! # Design
//!
//! Each shared call is a tokio `OnceCell`, which lets one caller run at a time and passes the turn
//! to the next if that caller panics, is dropped or does not share its result. No task or channel
//! is needed, and a waiter cannot be stranded. At capacity, a call runs on its own instead of being
//! rejected, because coalescing is an optimization and not admission control.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::fmt;
use std::future::poll_fn;
use std::hash::Hash;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use super::config::SingleFlightConfig;
use super::flight_table::{FlightTable, ValidityToken, Waiter, forget};
use crate::config_error::ConfigError;
use crate::deadline::Deadline;
use crate::sync_primitives::Mutex;

/// A request coalescer that merges concurrent calls for the same key into one call.
///
/// `V` is the call's output, typically a `Result`, and each caller receives a clone. If it is large
/// or its error is not `Clone`, wrap it in an [`Arc`](std::sync::Arc).
///
/// It is configured with a [`SingleFlightConfig`]. See `docs/resilience/cache.md#single-flight` in
/// the repository for details.
#[doc(alias = "RequestCollapser")]
pub struct SingleFlight<K, V> {
    config: SingleFlightConfig,
    should_share: fn(&V) -> bool,
    table: FlightTable<K, V>,
    executed: AtomicU64,
    coalesced: AtomicU64,
    bypassed: AtomicU64,
}

/// Cumulative statistics of a [`SingleFlight`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct SingleFlightStats {
    /// Number of callers that started their own call, including those that bypassed coalescing.
    pub executed: u64,
    /// Number of callers that received the result of another caller's call.
    pub coalesced: u64,
    /// Number of executed calls that bypassed coalescing because the capacity was reached. If this
    /// grows, increase the capacity.
    pub bypassed: u64,
}

impl<K: Hash + Eq, V: Clone> SingleFlight<K, V> {
    /// Creates a `SingleFlight` with no calls in flight. By default, all results are shared.
    ///
    /// # Errors
    ///
    /// Returns an error if `config` fails [`SingleFlightConfig::validate`].
    pub fn new(config: &SingleFlightConfig) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            config: *config,
            should_share: |_| true,
            table: Mutex::new(HashMap::new()),
            executed: AtomicU64::new(0),
            coalesced: AtomicU64::new(0),
            bypassed: AtomicU64::new(0),
        })
    }

    /// Shares only the results for which `predicate` returns `true`. Default: all results.
    ///
    /// Any other result goes only to the caller that made the call, and the next waiter then makes
    /// its own call.
    ///
    /// With `Result::is_ok`, an error affects only one caller. If the service is down, the callers
    /// then fail one after another instead of calling it all at once. Put a timeout around each
    /// caller to bound its wait.
    #[must_use]
    pub fn share_if(mut self, predicate: fn(&V) -> bool) -> Self {
        self.should_share = predicate;
        self
    }

    /// Calls `make_call`, or waits for the result of a call for `key` that is already in flight.
    ///
    /// The first caller is the leader, and makes its call in its own task and under its own
    /// deadline. If the leader is dropped, panics or passes that deadline, the next waiter becomes
    /// the leader. `make_call` is invoked only when this caller has to make the call itself, which
    /// includes a call that requests its own key. No task is spawned.
    ///
    /// # Panics
    ///
    /// Panics if this caller's own call panics, or if cloning the result panics. A panic in another
    /// caller's call is not propagated.
    ///
    /// # Cancel safety
    ///
    /// The future can be dropped at any point without leaking state. If it is the leader, its call
    /// is dropped first, and then the next waiter is woken. If that waiter is dropped before it
    /// runs, the one after it is woken.
    ///
    /// A caller joins a flight when its future is first polled. A leader that is neither polled nor
    /// dropped blocks its waiters.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::coalesce::{SingleFlightConfig, SingleFlight};
    /// use tokio::time::{Duration, sleep};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let flights = SingleFlight::<String, u32>::new(&SingleFlightConfig::new(100))?;
    /// let load = async || {
    ///     sleep(Duration::from_millis(10)).await;
    ///     7
    /// };
    /// let results = tokio::join!(flights.call("sku-1", load), flights.call("sku-1", load));
    /// assert_eq!(results, (7, 7));
    /// assert_eq!(flights.stats().executed, 1);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn call<Q, F, Fut>(&self, key: &Q, make_call: F) -> V
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
        F: FnOnce() -> Fut,
        Fut: Future<Output = V>,
    {
        self.call_with_token(key, |_| make_call()).await
    }

    /// Works like [`call`](Self::call), but passes `make_call` a token that is invalidated if the
    /// key is forgotten. The token is `None` if the call bypasses coalescing.
    pub(crate) async fn call_with_token<Q, F, Fut>(&self, key: &Q, make_call: F) -> V
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
        F: FnOnce(Option<ValidityToken>) -> Fut,
        Fut: Future<Output = V>,
    {
        let Some(waiter) = Waiter::join(&self.table, &self.config, key) else {
            self.bypassed.fetch_add(1, Ordering::Relaxed);
            self.executed.fetch_add(1, Ordering::Relaxed);
            return make_call(None).await;
        };

        // A call that requests its own key would wait for itself.
        if waiter.flight.is_caller() {
            self.executed.fetch_add(1, Ordering::Relaxed);
            return make_call(None).await;
        }

        let mut is_leader = false;
        let shared_call = waiter.flight.cell.get_or_try_init(|| {
            is_leader = true;
            self.executed.fetch_add(1, Ordering::Relaxed);

            let call = make_call(Some(waiter.flight.token.clone()));
            async {
                let mut call = pin!(call);
                let value = poll_fn(|cx| waiter.flight.poll_leader(call.as_mut(), cx)).await;

                // A late result is probably the leader's timeout, and the waiters may have time.
                let is_late = Deadline::current().is_some_and(Deadline::is_expired);

                // An `Err` leaves the cell empty, so that the next waiter makes its own call.
                if !is_late && (self.should_share)(&value) {
                    Ok(value)
                } else {
                    Err(value)
                }
            }
        });

        match shared_call.await {
            Ok(value) => {
                let value = value.clone();
                if !is_leader {
                    self.coalesced.fetch_add(1, Ordering::Relaxed);
                }
                value
            }
            Err(unshared) => unshared,
        }
    }

    /// Prevents new callers from joining the call in flight for `key`, so that the next caller
    /// starts a new one. Existing waiters are not affected.
    ///
    /// Call this after writing the data that the call reads.
    pub fn forget<Q>(&self, key: &Q)
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        forget(&self.table, key);
    }

    /// Returns the number of keys with a shared call in flight, which is at most the capacity. This
    /// includes calls too old to join, but not forgotten calls or those that bypassed coalescing.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.lock().len()
    }

    /// Returns whether no key has a shared call in flight, not even one that is too old to join.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the cumulative numbers of calls that were executed, were coalesced or bypassed
    /// coalescing.
    #[must_use]
    pub fn stats(&self) -> SingleFlightStats {
        SingleFlightStats {
            executed: self.executed.load(Ordering::Relaxed),
            coalesced: self.coalesced.load(Ordering::Relaxed),
            bypassed: self.bypassed.load(Ordering::Relaxed),
        }
    }
}

/// Shows the configuration but omits the keys, which may contain personal data.
impl<K, V> fmt::Debug for SingleFlight<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SingleFlight")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}
