//! [`KeyedRateLimiter`]: a separate rate limit per key, in bounded memory.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use super::algorithm_interface::{Meter, Rate};
use super::config::{Algorithm, RateLimiterConfig, RateLimiterConfigError};
use super::reservation::{RateLimited, Reservation};
use super::sliding_window::SlidingWindow;
use super::token_bucket::TokenBucket;
use crate::lru::LruMap;

/// The default key capacity. It exceeds the number of clients that one process serves while a
/// bucket refills, and takes about 5 MB with integer keys.
const DEFAULT_CAPACITY: usize = 100_000;

/// A rate limiter that applies the same limit to each key separately, in bounded memory.
///
/// An untracked key has its full limit available. At capacity, a new key replaces an idle one (a
/// key whose permits are fully replenished) among the eight least recently used, which does not
/// affect any decision. If none of those is idle, the least recently used key is *evicted*: its
/// limit is reset and its reservations can no longer be refunded. If [`evicted`](Self::evicted)
/// keeps rising, the capacity is too small. The number of tracked keys never exceeds the capacity.
///
/// Every `now` argument is the time since the same origin on a monotonic clock. A value earlier
/// than a previous one is clamped to the latest value seen.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::RateLimiterConfig;
/// use greenroom_resilience::rate_limit::{KeyedRateLimiter, RateLimited};
///
/// let config = RateLimiterConfig::per_second(10).burst(1);
/// let mut clients = KeyedRateLimiter::<String>::new(&config)?;
///
/// let now = Duration::from_secs(5);
/// assert!(clients.try_acquire("ann", 1, now).is_ok());
/// assert!(clients.try_acquire("bob", 1, now).is_ok());
/// let error = clients.try_acquire("ann", 1, now).unwrap_err();
/// assert_eq!(error.retry_after(), Some(Duration::from_millis(100)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "PartitionedRateLimiter")]
pub struct KeyedRateLimiter<K> {
    rate: Rate,
    last_now: Duration,
    capacity: usize,
    evicted: u64,
    keys: KeyMap<K>,
}

/// The per-key state. The algorithm is selected once for the whole map, so that a token bucket
/// entry stores only its one integer.
enum KeyMap<K> {
    Bucket(LruMap<K, TokenBucket>),
    Window(LruMap<K, SlidingWindow>),
}

/// Evaluates `$code` with `$each` bound to the map of either `KeyMap` variant.
macro_rules! with_key_map {
    ($keys:expr, $each:ident => $code:expr) => {
        match $keys {
            KeyMap::Bucket($each) => $code,
            KeyMap::Window($each) => $code,
        }
    };
}

impl<K: Hash + Eq> KeyedRateLimiter<K> {
    /// Creates a limiter with a capacity of 100,000 keys, which is more active clients than most
    /// processes have. Memory is allocated on demand, up to about 5 MB with integer keys.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`with_capacity`](Self::with_capacity). At this capacity, a
    /// sliding window may have at most 100 permits per period, or fewer with a `max_wait`.
    pub fn new(config: &RateLimiterConfig) -> Result<Self, RateLimiterConfigError> {
        Self::with_capacity(config, DEFAULT_CAPACITY)
    }

    /// Creates a limiter that tracks at most `capacity` keys. Choose the number of keys that are
    /// active within the refill time of a token bucket or the period of a sliding window.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`RateLimiterConfig::validate`], and:
    ///
    /// - [`InvalidCapacity`](RateLimiterConfigError::InvalidCapacity): `capacity` is zero or
    ///   greater than `u32::MAX - 1`.
    /// - [`WindowTooLarge`](RateLimiterConfigError::WindowTooLarge): the sliding windows would
    ///   store more than 10,000,000 calls in total.
    pub fn with_capacity(
        config: &RateLimiterConfig,
        capacity: usize,
    ) -> Result<Self, RateLimiterConfigError> {
        config.validate_keyed(capacity)?;
        Ok(Self {
            rate: Rate::new(config),
            last_now: Duration::ZERO,
            capacity,
            evicted: 0,
            keys: match config.algorithm {
                Algorithm::TokenBucket => KeyMap::Bucket(LruMap::new()),
                Algorithm::SlidingWindow => KeyMap::Window(LruMap::new()),
            },
        })
    }

    /// Reserves `cost` permits from the limit of `key` at time `now`. See
    /// [`RateLimiter::try_acquire`](super::RateLimiter::try_acquire).
    ///
    /// A new key is tracked only if the call reserves at least one permit.
    ///
    /// # Errors
    ///
    /// On error, no permits are reserved and the call must not start:
    ///
    /// - [`Exhausted`](RateLimited::Exhausted): the call would have to wait longer than `max_wait`.
    /// - [`InsufficientCapacity`](RateLimited::InsufficientCapacity): `cost` exceeds the permits
    ///   that can ever be acquired at once.
    pub fn try_acquire<Q>(
        &mut self,
        key: &Q,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        self.last_now = self.last_now.max(now);
        let (rate, now) = (&self.rate, self.last_now);
        let (capacity, evicted) = (self.capacity, &mut self.evicted);
        with_key_map!(&mut self.keys, keys => {
            if let Some(slot) = keys.find(key) {
                keys.touch(slot);
                return keys.value_mut(slot).try_reserve(rate, cost, now);
            }
            let (reservation, meter) = reserve_for_new_key(rate, cost, now)?;
            if reservation.cost > 0 {
                if keys.len() >= capacity {
                    *evicted += u64::from(evict_one(keys, rate, now));
                }
                keys.insert(key.to_owned(), meter);
            }
            Ok(reservation)
        })
    }

    /// Refunds the `reservation` of a call for `key` that was canceled before it started.
    ///
    /// A sliding window always refunds in full. A token bucket refunds only the latest reservation
    /// of the key: it stores one integer per key and, unlike
    /// [`RateLimiter::refund`](super::RateLimiter::refund), does not track out-of-order refunds. A
    /// refund for an evicted key is ignored.
    ///
    /// The reservation must come from this limiter and this key.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the reservation prevents refunding it twice"
    )]
    pub fn refund<Q>(&mut self, key: &Q, reservation: Reservation, now: Duration)
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.last_now = self.last_now.max(now);
        if reservation.cost == 0 {
            return;
        }
        with_key_map!(&mut self.keys, keys => {
            if let Some(slot) = keys.find(key) {
                keys.value_mut(slot).refund(&self.rate, &reservation);
            }
        });
    }

    /// Removes all keys whose permits are fully replenished at `now`, and returns how many were
    /// removed. This does not affect any decision; it makes [`len`](Self::len) count only active
    /// keys.
    ///
    /// This scans every key, so do not call it for each request.
    pub fn evict_idle(&mut self, now: Duration) -> usize {
        self.last_now = self.last_now.max(now);
        let (rate, now) = (&self.rate, self.last_now);
        with_key_map!(&mut self.keys, keys => {
            let before = keys.len();
            // Iterate in reverse, so that an entry that `remove` moves into the freed slot has
            // already been visited.
            for slot in (0..before as u32).rev() {
                if keys.value(slot).is_idle(rate, now) {
                    keys.remove(slot);
                }
            }
            before - keys.len()
        })
    }

    /// Returns the number of permits that `key` could acquire at `now` without waiting.
    #[must_use]
    pub fn available<Q>(&self, key: &Q, now: Duration) -> u32
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let now = self.last_now.max(now);
        with_key_map!(&self.keys, keys => keys.find(key).map_or(self.rate.capacity, |slot| {
            keys.value(slot).available(&self.rate, now)
        }))
    }

    /// Returns the number of tracked keys, which never exceeds the capacity.
    #[must_use]
    pub fn len(&self) -> usize {
        with_key_map!(&self.keys, keys => keys.len())
    }

    /// Returns `true` if no keys are tracked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the total number of non-idle keys that were evicted because the limiter was at
    /// capacity.
    #[must_use]
    pub const fn evicted(&self) -> u64 {
        self.evicted
    }
}

/// Creates the state for an untracked key and reserves `cost` permits from it.
fn reserve_for_new_key<M: Meter>(
    rate: &Rate,
    cost: u32,
    now: Duration,
) -> Result<(Reservation, M), RateLimited> {
    let mut meter = M::default();
    let reservation = meter.try_reserve(rate, cost, now)?;
    Ok((reservation, meter))
}

/// Removes one key, preferring an idle one. Returns `true` if the removed key was not idle.
fn evict_one<K: Hash + Eq, M: Meter>(keys: &mut LruMap<K, M>, rate: &Rate, now: Duration) -> bool {
    let is_in_use = |meter: &M| !meter.is_idle(rate, now);
    let Some((slot, was_in_use)) = keys.eviction_candidate(is_in_use) else {
        return false;
    };
    keys.remove(slot);
    was_in_use
}

/// Omits the keys, because they may be addresses or personal names.
impl<K> fmt::Debug for KeyedRateLimiter<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedRateLimiter")
            .field("capacity", &self.capacity)
            .field("evicted", &self.evicted)
            .finish_non_exhaustive()
    }
}
