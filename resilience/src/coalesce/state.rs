//! [`Table`], the flights in progress, and [`Seat`], a caller's place in one.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::config::SingleFlightConfig;
use crate::sync::{AtomicBool, Mutex, lock_with_backoff};

/// The flights in progress, by key. Nothing iterates over it.
pub(super) type FlightTable<K, V> = Mutex<HashMap<K, Entry<V>>>;

/// A flight that can be joined.
#[derive(Debug)]
pub(super) struct Entry<V> {
    flight: Arc<Flight<V>>,
    /// How many callers have a seat in it. One at least.
    waiters: usize,
    /// Known where its age counts.
    started_at: Option<Instant>,
}

/// One answer, for all that wait for it.
///
/// The cell lets one of them make its call at a time, the others wait in their order. When that one
/// ends without an answer to share, or is dropped, the next makes its own.
#[derive(Debug)]
pub(super) struct Flight<V> {
    pub(super) cell: OnceCell<V>,
    pub(super) token: ValidityToken,
}

/// Whether the answer of a call is still wanted by those that come after it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ValidityToken {
    invalidated: Arc<AtomicBool>,
}

impl ValidityToken {
    /// Whether another flight of the key took its place, or it was forgotten.
    #[cfg(any(feature = "cache", all(test, greenroom_loom)))]
    pub(crate) fn is_invalidated(&self) -> bool {
        self.invalidated.load(Ordering::Acquire)
    }

    fn invalidate(&self) {
        self.invalidated.store(true, Ordering::Release);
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
        // Who comes after an answer asks anew.
        within_join_age && !self.flight.cell.initialized()
    }
}

/// A caller's place in a flight. The last one to leave ends it.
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
    /// Joins the flight of a key, or begins one. `None` where there is no room for another.
    ///
    /// What is removed, and a key that is not needed, are dropped after the lock.
    pub(super) fn join(
        table: &'a FlightTable<K, V>,
        config: &SingleFlightConfig,
        key: &'a Q,
    ) -> Option<Self> {
        let now = config.max_join_age.map(|_| Instant::now());
        let owned = key.to_owned();
        let replaced;
        let mut flights = lock_with_backoff(table);
        if let Some(entry) = flights.get_mut(key)
            && entry.is_joinable(config, now)
        {
            entry.waiters += 1;
            let flight = Arc::clone(&entry.flight);
            return Some(Self { table, key, flight });
        }
        replaced = flights.remove_entry(key);
        if let Some((_, entry)) = &replaced
            && !entry.flight.cell.initialized()
        {
            entry.flight.token.invalidate();
        }
        if flights.len() >= config.capacity {
            return None;
        }
        let flight = Arc::new(Flight {
            cell: OnceCell::new(),
            token: ValidityToken::default(),
        });
        let entry = Entry {
            flight: Arc::clone(&flight),
            waiters: 1,
            started_at: now,
        };
        flights.insert(owned, entry);
        Some(Self { table, key, flight })
    }
}

/// Takes the flight of a key out of the table, and makes its ticket void.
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
        // It may have been forgotten, or replaced by a younger one.
        let Some(entry) = flights.get_mut(self.key) else {
            return;
        };
        if !Arc::ptr_eq(&entry.flight, &self.flight) {
            return;
        }
        entry.waiters -= 1;
        let removed = match entry.waiters {
            0 => flights.remove_entry(self.key),
            _ => None,
        };
        drop(flights);
        drop(removed);
    }
}
