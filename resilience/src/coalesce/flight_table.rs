//! [`FlightTable`], the shared calls in progress, and [`Waiter`], a caller's registration in one.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use parking_lot::RwLock;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::config::SingleFlightConfig;
#[cfg(feature = "local-cache")]
use crate::sync_primitives::AtomicU64;
use crate::sync_primitives::{AtomicBool, Mutex, lock_with_backoff, thread};

/// The shared calls in progress (flights), by key. The map is never iterated, so its order does not
/// matter.
pub(super) type FlightTable<K, V> = Mutex<HashMap<K, Entry<V>>>;

/// The latest shared call for a key. The entry stays in the table until the callers of the calls
/// that it replaced have also left, so that `forget` reaches those calls too.
#[derive(Debug)]
pub(super) struct Entry<V> {
    flight: Arc<Flight<V>>,
    /// Number of callers of this call and of the calls that it replaced, including those that
    /// execute them. Always at least 1.
    waiters: usize,
    /// Start time of the shared call, recorded only if `max_join_age` is set.
    started_at: Option<Instant>,
}

/// A shared call whose result goes to all its waiters.
///
/// The `OnceCell` lets one caller at a time run its call, while the others wait in FIFO order. If
/// that caller is dropped or its result is not shared, the next one runs its own call.
#[derive(Debug)]
pub(super) struct Flight<V> {
    pub(super) cell: OnceCell<V>,
    pub(super) token: ValidityToken,
    /// The thread that is polling the leader's call at this moment, if any.
    polling_thread: RwLock<Option<thread::ThreadId>>,
}

/// The state that decides which results may be cached for later callers. A call shares it with the
/// calls that it replaced, and `forget` invalidates it for all of them.
#[derive(Debug, Clone, Default)]
pub(crate) struct ValidityToken(Arc<Validity>);

#[derive(Debug, Default)]
struct Validity {
    invalidated: AtomicBool,
    /// The highest load number that was passed to `claim`.
    #[cfg(feature = "local-cache")]
    newest_load: AtomicU64,
}

impl ValidityToken {
    /// Returns whether the shared calls were removed by `forget`.
    #[cfg(any(feature = "local-cache", all(test, greenroom_loom)))]
    pub(crate) fn is_invalidated(&self) -> bool {
        self.0.invalidated.load(Ordering::Acquire)
    }

    /// Records that `load` has a result to cache, and returns whether it is current. Loads are
    /// numbered in the order in which they started.
    #[cfg(feature = "local-cache")]
    pub(crate) fn claim(&self, load: u64) -> bool {
        self.0.newest_load.fetch_max(load, Ordering::AcqRel);
        self.is_current(load)
    }

    /// Returns whether the result of `load` is neither invalidated nor older than another result.
    #[cfg(feature = "local-cache")]
    pub(crate) fn is_current(&self, load: u64) -> bool {
        !self.is_invalidated() && self.0.newest_load.load(Ordering::Acquire) == load
    }

    fn invalidate(&self) {
        self.0.invalidated.store(true, Ordering::Release);
    }
}

impl<V> Flight<V> {
    fn new(token: ValidityToken) -> Arc<Self> {
        Arc::new(Self {
            cell: OnceCell::new(),
            token,
            polling_thread: RwLock::new(None),
        })
    }

    /// Polls the leader's `call`, during which [`is_caller`](Self::is_caller) returns `true`.
    pub(super) fn poll_leader<F: Future>(
        &self,
        call: Pin<&mut F>,
        cx: &mut Context<'_>,
    ) -> Poll<F::Output> {
        /// A guard that ends the poll, also if the call panics.
        struct Polling<'a>(&'a RwLock<Option<thread::ThreadId>>);

        impl Drop for Polling<'_> {
            fn drop(&mut self) {
                *self.0.write() = None;
            }
        }

        *self.polling_thread.write() = Some(thread::current().id());
        let _polling = Polling(&self.polling_thread);
        call.poll(cx)
    }

    /// Returns whether the running code was called by this flight's own leader.
    pub(super) fn is_caller(&self) -> bool {
        let polling_thread = *self.polling_thread.read();
        polling_thread.is_some_and(|id| id == thread::current().id())
    }
}

impl<V> Entry<V> {
    fn is_joinable(&self, config: &SingleFlightConfig, now: Option<Instant>) -> bool {
        let within_join_age = match (config.max_join_age, self.started_at, now) {
            (Some(limit), Some(started_at), Some(now)) => {
                now.saturating_duration_since(started_at) < limit
            }
            _ => true,
        };
        // A caller that arrives after completion starts a new flight.
        within_join_age && !self.flight.cell.initialized()
    }
}

/// A caller's registration in a shared call. Dropping the last one removes the call from the table
/// of calls in progress.
#[derive(Debug)]
pub(super) struct Waiter<'a, K, V, Q>
where
    K: Borrow<Q> + Hash + Eq,
    Q: Hash + Eq + ?Sized,
{
    table: &'a FlightTable<K, V>,
    key: &'a Q,
    pub(super) flight: Arc<Flight<V>>,
}

impl<'a, K, V, Q> Waiter<'a, K, V, Q>
where
    K: Borrow<Q> + Hash + Eq,
    Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
{
    /// Joins the shared call for `key`, or starts a new one if there is none, or if it has
    /// completed or reached `max_join_age`. Returns `None` if a new one would exceed the capacity.
    ///
    /// A replaced call and an unused owned key are dropped after the lock is released.
    pub(super) fn join(
        table: &'a FlightTable<K, V>,
        config: &SingleFlightConfig,
        key: &'a Q,
    ) -> Option<Self> {
        let now = config.max_join_age.map(|_| Instant::now());
        let owned_key = key.to_owned();

        let mut flights = lock_with_backoff(table);
        if let Some(entry) = flights.get_mut(key) {
            let replaced = if entry.is_joinable(config, now) {
                None
            } else {
                entry.started_at = now;
                let flight = Flight::new(entry.flight.token.clone());
                Some(std::mem::replace(&mut entry.flight, flight))
            };

            entry.waiters += 1;
            let waiter = Self {
                table,
                key,
                flight: Arc::clone(&entry.flight),
            };

            drop(flights);
            drop(replaced);
            return Some(waiter);
        }

        if flights.len() >= config.capacity {
            return None;
        }

        let flight = Flight::new(ValidityToken::default());
        let entry = Entry {
            flight: Arc::clone(&flight),
            waiters: 1,
            started_at: now,
        };
        flights.insert(owned_key, entry);

        Some(Self { table, key, flight })
    }
}

/// Removes the shared call for `key` from `table`, and marks its result and those of the calls that
/// it replaced as invalid for later callers.
pub(super) fn forget<K, V, Q>(table: &FlightTable<K, V>, key: &Q)
where
    K: Borrow<Q> + Hash + Eq,
    Q: Hash + Eq + ?Sized,
{
    let forgotten = lock_with_backoff(table).remove_entry(key);
    if let Some((_, entry)) = &forgotten {
        entry.flight.token.invalidate();
    }
}

impl<K, V, Q> Drop for Waiter<'_, K, V, Q>
where
    K: Borrow<Q> + Hash + Eq,
    Q: Hash + Eq + ?Sized,
{
    fn drop(&mut self) {
        let mut flights = lock_with_backoff(self.table);
        // The flight may have been forgotten, and another may have started since.
        let Some(entry) = flights.get_mut(self.key) else {
            return;
        };
        if !Arc::ptr_eq(&entry.flight.token.0, &self.flight.token.0) {
            return;
        }

        entry.waiters -= 1;
        let removed = match entry.waiters {
            0 => flights.remove_entry(self.key),
            _ => None,
        };

        // The destructors of the key and the result are user code, so they run without the lock.
        drop(flights);
        drop(removed);
    }
}
