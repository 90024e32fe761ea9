//! [`Keyed`]: a limit for each key, in bounded memory.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use super::bucket::TokenBucket;
use super::config::{Algorithm, RateLimiterConfig, RateLimiterConfigError};
use super::rate::{Meter, Rate};
use super::reservation::{RateLimited, Reservation};
use super::window::SlidingWindow;
use crate::lru::LruMap;

/// Keys a limiter has room for unless said otherwise: more clients than one process serves within
/// the time in which a bucket refills, in some 5 MB for keys that are integers.
const DEFAULT_CAPACITY: usize = 100_000;

/// A limit for each key, alike for all, in bounded memory.
///
/// A key that is not remembered has an unused limit. When there is no room for another key, one
/// whose limit is unused again (its bucket has refilled) is forgotten, which changes nothing. It is
/// looked for among the eight least recently used. If there is none, the least recently used key is
/// *evicted*: its next call finds an unused limit, and its permits can't be given back. That is
/// [counted](Self::evicted); if the count rises, the capacity is too small for the clients there
/// are. A million keys that come once each never take more memory than the capacity.
///
/// Time is handed in as it is to a [`RateLimiter`](super::RateLimiter), and what `now` may be is
/// the same.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::RateLimiterConfig;
/// use greenroom_resilience::rate_limit::{KeyedRateLimiter, RateLimited};
///
/// let mut clients = KeyedRateLimiter::<String>::new(&RateLimiterConfig::per_second(10).burst(1))?;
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

/// One kind for all keys, so that a bucket takes no more room than its number.
enum KeyMap<K> {
    Bucket(LruMap<K, TokenBucket>),
    Window(LruMap<K, SlidingWindow>),
}

/// Runs the same code for either kind of keys.
macro_rules! with_key_map {
    ($keys:expr, $each:ident => $code:expr) => {
        match $keys {
            KeyMap::Bucket($each) => $code,
            KeyMap::Window($each) => $code,
        }
    };
}

impl<K: Hash + Eq> KeyedRateLimiter<K> {
    /// A limiter with room for 100,000 keys: some 5 MB for keys that are integers, and more
    /// clients than most processes have active at a time. Room is taken as keys come.
    ///
    /// # Errors
    ///
    /// Those of [`with_capacity`](Self::with_capacity).
    pub fn new(config: &RateLimiterConfig) -> Result<Self, RateLimiterConfigError> {
        Self::with_capacity(config, DEFAULT_CAPACITY)
    }

    /// A limiter with room for so many keys: as many as are active within the time in which a
    /// bucket refills, or within the period of a sliding window.
    ///
    /// # Errors
    ///
    /// What [`RateLimit::check`] finds, and:
    ///
    /// - [`InvalidCapacity`](RateLimiterConfigError::InvalidCapacity): room for no key, or for more than
    ///   `u32::MAX` less one.
    /// - [`WindowTooLarge`](RateLimiterConfigError::WindowTooLarge): sliding windows that would remember
    ///   more than 10,000,000 calls together.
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

    /// Takes a place under the limit of `key`, as
    /// [`RateLimiter::try_acquire`](super::RateLimiter::try_acquire) does.
    ///
    /// Only a call that takes something makes a key remembered.
    ///
    /// # Errors
    ///
    /// The call takes nothing, and must not start:
    ///
    /// - [`Exhausted`](RateLimited::Exhausted): its turn would come too late.
    /// - [`InsufficientCapacity`](RateLimited::InsufficientCapacity): its turn would never come.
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

    /// Gives back the place of a call under `key` that was cancelled before it started.
    ///
    /// A sliding window gets everything back, always. A token bucket gets it back if no other call
    /// of the key was admitted after this one, and else nothing: it is one number for each key, and
    /// remembers no gaps as that of [one limit](super::RateLimiter::refund) does. A key that was
    /// evicted meanwhile has nothing to get back.
    ///
    /// The permit must come from this limiter and this key.
    #[expect(clippy::needless_pass_by_value, reason = "a permit is given back once")]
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

    /// Forgets all keys whose limit is unused again, and says how many those were. Decides nothing
    /// differently; for whoever wants [`len`](Self::len) to say how many are active.
    ///
    /// Looks at every key, so not for each call.
    pub fn evict_idle(&mut self, now: Duration) -> usize {
        self.last_now = self.last_now.max(now);
        let (rate, now) = (&self.rate, self.last_now);
        with_key_map!(&mut self.keys, keys => {
            let before = keys.len();
            // From the last slot on, so that a slot that takes another's index was looked at.
            for slot in (0..before as u32).rev() {
                if keys.value(slot).is_idle(rate, now) {
                    keys.remove(slot);
                }
            }
            before - keys.len()
        })
    }

    /// How many permits the key could take at `now` without a wait.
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

    /// How many keys are remembered, at most the capacity.
    #[must_use]
    pub fn len(&self) -> usize {
        with_key_map!(&self.keys, keys => keys.len())
    }

    /// Whether no key is remembered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many keys were forgotten while their limit was in use, for want of room.
    #[must_use]
    pub const fn evicted(&self) -> u64 {
        self.evicted
    }
}

/// The first call of a key that is not remembered.
fn reserve_for_new_key<M: Meter>(
    rate: &Rate,
    cost: u32,
    now: Duration,
) -> Result<(Reservation, M), RateLimited> {
    let mut meter = M::default();
    let reservation = meter.try_reserve(rate, cost, now)?;
    Ok((reservation, meter))
}

/// Removes one key, and says whether its limit was in use.
fn evict_one<K: Hash + Eq, M: Meter>(keys: &mut LruMap<K, M>, rate: &Rate, now: Duration) -> bool {
    let is_in_use = |meter: &M| !meter.is_idle(rate, now);
    let Some((slot, was_in_use)) = keys.eviction_candidate(is_in_use) else {
        return false;
    };
    keys.remove(slot);
    was_in_use
}

/// Shows how full it is, and no keys: these may be addresses or names of people.
impl<K> fmt::Debug for KeyedRateLimiter<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedRateLimiter")
            .field("capacity", &self.capacity)
            .field("evicted", &self.evicted)
            .finish_non_exhaustive()
    }
}
