//! [`KeyedRateLimiter`]: a separate rate limit per key, in bounded memory.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use super::algorithm_interface::{Meter, Rate};
use super::config::{Algorithm, RateLimiterConfig};
use super::reservation::{RateLimited, Reservation};
use super::sliding_window::SlidingWindow;
use super::token_bucket::TokenBucket;
use crate::config_error::ConfigError;
use crate::eviction::{LruMap, remove_cheapest, rotate_to_unused};

/// The default key capacity. It exceeds the number of clients that one process serves while a
/// bucket refills, and takes about 10 MB with integer keys.
const DEFAULT_CAPACITY: usize = 100_000;

/// A rate limiter that applies the same limit to each key separately, in bounded memory.
///
/// An untracked key has its full limit available. The number of tracked keys never exceeds the
/// capacity. At capacity, a new key replaces an idle one (a key whose permits are fully
/// replenished) among the least recently used, which does not affect any decision. If none of those
/// is idle, the constructor determines what happens:
///
/// - With [`new`](Self::new) and [`with_max_keys`](Self::with_max_keys), calls for the new key
///   are rejected, so no key ever exceeds its limit. [`rejected`](Self::rejected) counts them.
/// - With [`with_capacity`](Self::with_capacity), the least recently used key is *evicted*: its
///   limit is reset and its reservations can no longer be refunded. [`evicted`](Self::evicted)
///   counts these keys.
///
/// If either count keeps rising, the capacity is too small.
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
    /// Whether a new key may replace one that is not idle.
    may_evict: bool,
    evicted: u64,
    rejected: u64,
    keys: KeyMap<K>,
}

/// The state of one key.
struct KeyState<M> {
    meter: M,
    /// The number of evictions before the key was inserted, which wraps around. Reservations carry
    /// it, so that one from before the key was evicted is not refunded after the key has returned.
    generation: u32,
}

impl<M: Meter> KeyState<M> {
    fn try_reserve(
        &mut self,
        rate: &Rate,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        Ok(Reservation {
            generation: self.generation,
            ..self.meter.try_reserve(rate, cost, now)?
        })
    }
}

/// The per-key state. The algorithm is selected once for the whole map, so that a token bucket
/// entry stays small.
enum KeyMap<K> {
    Bucket(LruMap<K, KeyState<TokenBucket>>),
    Window(LruMap<K, KeyState<SlidingWindow>>),
}

/// Evaluates `$code` with `$map` bound to the map of either `KeyMap` variant.
macro_rules! with_key_map {
    ($keys:expr, $map:ident => $code:expr) => {
        match $keys {
            KeyMap::Bucket($map) => $code,
            KeyMap::Window($map) => $code,
        }
    };
}

impl<K: Hash + Eq> KeyedRateLimiter<K> {
    /// Creates a limiter with a capacity of 100,000 keys, which is more active clients than most
    /// processes have. Memory is allocated on demand, up to about 10 MB with integer keys.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`with_max_keys`](Self::with_max_keys). At this capacity, a
    /// sliding window may have at most 100 permits per period, or fewer with a `max_wait`.
    pub fn new(config: &RateLimiterConfig) -> Result<Self, ConfigError> {
        Self::with_max_keys(config, DEFAULT_CAPACITY)
    }

    /// Creates a limiter that tracks at most `capacity` keys, and rejects calls for further keys
    /// while those are active. Choose the number of keys that are active within the refill time of
    /// a token bucket or the period of a sliding window.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if `config` is [invalid](RateLimiterConfig::validate), `capacity`
    /// is not 1 to `u32::MAX - 1`, or the sliding windows would store more than 10,000,000 calls in
    /// total.
    pub fn with_max_keys(config: &RateLimiterConfig, capacity: usize) -> Result<Self, ConfigError> {
        config.validate_keyed(capacity)?;
        Ok(Self {
            rate: Rate::new(config),
            last_now: Duration::ZERO,
            capacity,
            may_evict: false,
            evicted: 0,
            rejected: 0,
            keys: match config.algorithm {
                Algorithm::TokenBucket => KeyMap::Bucket(LruMap::default()),
                Algorithm::SlidingWindow => KeyMap::Window(LruMap::default()),
            },
        })
    }

    /// Creates a limiter that tracks at most `capacity` keys, and evicts an active key instead of
    /// rejecting a new one. Traffic on other keys can then reset the limit of a key, so use it only
    /// if admitting new clients matters more than enforcing the limit.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`with_max_keys`](Self::with_max_keys).
    pub fn with_capacity(config: &RateLimiterConfig, capacity: usize) -> Result<Self, ConfigError> {
        Ok(Self {
            may_evict: true,
            ..Self::with_max_keys(config, capacity)?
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
    /// - [`TooManyKeys`](RateLimited::TooManyKeys): `key` is new, and there is no room for it.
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
        let rate = &self.rate;
        let now = self.last_now;
        let capacity = self.capacity;

        with_key_map!(&mut self.keys, keys => {
            if let Some(state) = keys.to_back(key) {
                return state.try_reserve(rate, cost, now);
            }

            let (reservation, meter) = reserve_for_new_key(rate, cost, now)?;
            if reservation.cost == 0 {
                return Ok(reservation);
            }

            if keys.len() >= capacity {
                let Some(was_in_use) = remove_one(keys, self.may_evict, rate, now) else {
                    self.rejected += 1;
                    return Err(RateLimited::TooManyKeys { capacity });
                };
                if was_in_use {
                    self.evicted += 1;
                }
            }

            let generation = self.evicted as u32;
            keys.insert(key.to_owned(), KeyState { meter, generation });
            Ok(Reservation { generation, ..reservation })
        })
    }

    /// Refunds the `reservation` of a call for `key` that was canceled before it started.
    ///
    /// A sliding window always refunds in full. A token bucket refunds only the latest reservation
    /// of the key: it stores one integer per key and, unlike
    /// [`RateLimiter::refund`](super::RateLimiter::refund), does not track out-of-order refunds. A
    /// refund is ignored if the key has been evicted since the reservation.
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
            if let Some(state) = keys.get_mut(key)
                && state.generation == reservation.generation
            {
                state.meter.refund(&self.rate, &reservation);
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
        let rate = &self.rate;
        let now = self.last_now;

        with_key_map!(&mut self.keys, keys => {
            let before = keys.len();
            // `retain` would drop the keys in the random order of the hash table.
            keys.retain_with_order(|_, state| !state.meter.is_idle(rate, now));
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
        with_key_map!(&self.keys, keys => match keys.get(key) {
            Some(state) => state.meter.available(&self.rate, now),
            None => self.rate.capacity,
        })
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

    /// Returns the total number of calls that were rejected with
    /// [`TooManyKeys`](RateLimited::TooManyKeys).
    #[must_use]
    pub const fn rejected(&self) -> u64 {
        self.rejected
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

/// Removes an idle key, or any key if there is none and `may_evict` is set. Returns whether the
/// removed key was in use, or `None` if no key was removed.
fn remove_one<K: Hash + Eq, M: Meter>(
    keys: &mut LruMap<K, KeyState<M>>,
    may_evict: bool,
    rate: &Rate,
    now: Duration,
) -> Option<bool> {
    let is_in_use = |state: &KeyState<M>| !state.meter.is_idle(rate, now);
    if may_evict {
        let (_, was_in_use) = remove_cheapest(keys, is_in_use)?;
        Some(was_in_use)
    } else if rotate_to_unused(keys, is_in_use) {
        keys.pop_front();
        Some(false)
    } else {
        None
    }
}

/// Omits the keys, because they may be addresses or personal names.
impl<K> fmt::Debug for KeyedRateLimiter<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedRateLimiter")
            .field("capacity", &self.capacity)
            .field("evicted", &self.evicted)
            .field("rejected", &self.rejected)
            .finish_non_exhaustive()
    }
}
