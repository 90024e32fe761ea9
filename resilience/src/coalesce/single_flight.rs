//! [`SingleFlight`]: what callers go through to share a call.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};

use super::config::{SingleFlightConfig, SingleFlightConfigError};
use super::state::{FlightTable, ValidityToken, Waiter, forget};
use crate::sync::Mutex;

/// Calls in progress by key, for all that want the same answer.
///
/// `V` is what a call gives, a `Result` with its errors included; each caller gets a clone. Where
/// it is large, or an error can't be cloned, put it in an [`Arc`](std::sync::Arc).
///
/// Made of a [`Coalesce`]. See the [module](super) for what it does.
#[doc(alias = "RequestCollapser")]
pub struct SingleFlight<K, V> {
    config: SingleFlightConfig,
    should_share: fn(&V) -> bool,
    table: FlightTable<K, V>,
    executed: AtomicU64,
    coalesced: AtomicU64,
    bypassed: AtomicU64,
}

/// What has been shared so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Stats {
    /// Calls that were begun.
    pub executed: u64,
    /// Callers that got the answer of another's call.
    pub coalesced: u64,
    /// Of the calls, those that nobody could join for want of room. If the number rises, the
    /// capacity is too small for what is called at a time.
    pub bypassed: u64,
}

impl<K: Hash + Eq, V: Clone> SingleFlight<K, V> {
    /// Without a call in progress. All answers are shared.
    ///
    /// # Errors
    ///
    /// What [`Coalesce::check`] finds.
    pub fn new(config: &SingleFlightConfig) -> Result<Self, SingleFlightConfigError> {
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

    /// Sets which answers are shared: all unless set. The caller whose call gave another one gets
    /// it, and the next of those that wait makes its own call.
    ///
    /// With `Result::is_ok` a failure is that of one caller. They fail one after the other then, so
    /// that a service that is down is not called by all at once; what bounds their wait is a
    /// time-out around each.
    #[must_use]
    pub fn share_if(mut self, predicate: fn(&V) -> bool) -> Self {
        self.should_share = predicate;
        self
    }

    /// Makes a call for `key`, or waits for the answer of one that is in progress.
    ///
    /// The caller that comes first makes its call, in its own task and under its own deadline. When
    /// it is dropped before its end, or panics, the next in line makes its own instead; `make` is
    /// called then, and at most once. Nothing is spawned.
    ///
    /// # Panics
    ///
    /// If its own call, or the clone of an answer, does. A panic in another's call is not passed
    /// on.
    ///
    /// # Cancel safety
    ///
    /// Dropped at any point, the future leaves nothing behind. If it was making its call, that is
    /// dropped first, and then the next in line is woken; if that one is dropped before it has run,
    /// the one after it is. A caller comes when the future is first polled. Whoever holds it
    /// without polling it on holds up those that wait for its call.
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
    /// let answers = tokio::join!(flights.call("sku-1", load), flights.call("sku-1", load));
    /// assert_eq!(answers, (7, 7));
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

    /// As [`call`](Self::call). `make` gets the ticket of the flight; there is none where nobody
    /// could join it.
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
        let mut is_leader = false;
        let shared_call = waiter.flight.cell.get_or_try_init(|| {
            is_leader = true;
            self.executed.fetch_add(1, Ordering::Relaxed);
            let call = make_call(Some(waiter.flight.token.clone()));
            async {
                let value = call.await;
                if (self.should_share)(&value) {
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

    /// Lets nobody join the flight of `key` that is in progress: a caller from now on begins
    /// another. For who has just changed what the call reads. Those in it stay there.
    pub fn forget<Q>(&self, key: &Q)
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        forget(&self.table, key);
    }

    /// How many flights are in progress that can be joined, at most the capacity.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.lock().len()
    }

    /// Whether there is no flight that can be joined.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// What has been shared so far.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            executed: self.executed.load(Ordering::Relaxed),
            coalesced: self.coalesced.load(Ordering::Relaxed),
            bypassed: self.bypassed.load(Ordering::Relaxed),
        }
    }
}

/// Shows the settings, and no keys: these may be addresses or names of people.
impl<K, V> fmt::Debug for SingleFlight<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SingleFlight")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}
