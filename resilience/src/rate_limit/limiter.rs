//! [`RateLimiter`]: a thread-safe wrapper that drives the state machine with tokio's clock.
//!
//! # Design
//!
//! The limiter reads tokio's clock so that a paused clock controls it, although that read costs
//! more than the rest of the check. Reading the CPU's timestamp counter with quanta, as governor
//! does, saves little per check, and slows down a pipeline with a timeout, which needs tokio's
//! clock as well.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use super::config::RateLimiterConfig;
use super::reservation::{RateLimited, Reservation};
use super::state_machine::RateLimiterCore;
use crate::clock::{CachedNow, Clock};
use crate::config_error::ConfigError;
use crate::lock_backoff::lock_with_backoff;

/// A rate limiter that can be shared between tasks and threads, and used without a pipeline.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::RateLimiterConfig;
/// use greenroom_resilience::rate_limit::RateLimiter;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let config = RateLimiterConfig::per_second(10).burst(1).max_wait(Duration::from_millis(100));
/// let limiter = RateLimiter::new(&config)?;
/// limiter.acquire(1).await?;
/// limiter.acquire(1).await?; // Waits 100 ms.
/// assert!(limiter.try_acquire(1)?.delay() > Duration::ZERO); // Reserves a future permit.
/// assert!(limiter.try_acquire(1).is_err());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[doc(alias = "AtomicRateLimiter")]
#[doc(alias = "TokenBucketRateLimiter")]
#[doc(alias = "SlidingWindowRateLimiter")]
pub struct RateLimiter {
    clock: Clock,
    core: Mutex<RateLimiterCore>,
}

impl RateLimiter {
    /// Creates a limiter with all permits available.
    ///
    /// # Errors
    ///
    /// Returns an error if [`RateLimiterConfig::validate`] rejects `config`.
    pub fn new(config: &RateLimiterConfig) -> Result<Self, ConfigError> {
        Ok(Self {
            clock: Clock::new(),
            core: Mutex::new(RateLimiterCore::new(config)?),
        })
    }

    /// Replaces the configuration and preserves the current usage.
    ///
    /// A token bucket keeps the fraction of its capacity that is used: a half-empty bucket stays
    /// half empty. A sliding window keeps its log. Switching between the algorithms also keeps the
    /// used fraction. Existing reservations keep their start times, and new ones are scheduled
    /// after them.
    ///
    /// Earlier reservations from a token bucket can no longer be refunded, unless only `max_wait`
    /// changed, nor can any reservation from before a switch of algorithm. Their permits are
    /// replenished over time.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if [`RateLimiterConfig::validate`] rejects `config`.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::RateLimiterConfig;
    /// use greenroom_resilience::rate_limit::RateLimiter;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let limiter = RateLimiter::new(&RateLimiterConfig::per_second(10))?;
    /// for _ in 0..5 {
    ///     let _reservation = limiter.try_acquire(1)?;
    /// }
    /// limiter.reconfigure(&RateLimiterConfig::per_second(100))?;
    /// assert_eq!(limiter.available(), 50);
    /// # Ok(())
    /// # }
    /// ```
    pub fn reconfigure(&self, config: &RateLimiterConfig) -> Result<(), ConfigError> {
        let now = self.clock.now();
        self.core.lock().reconfigure(config, now)
    }

    /// Reserves `cost` permits if they will be available within `max_wait`. Returns immediately.
    ///
    /// The call may start after the reservation's [`delay`](Reservation::delay), which is between
    /// zero and `max_wait`. Reservations are scheduled in FIFO order, regardless of their cost.
    ///
    /// A caller that abandons the call during the delay must [`refund`](Self::refund) the
    /// reservation.
    ///
    /// A `cost` of 0 reserves nothing and always succeeds without a delay.
    ///
    /// # Errors
    ///
    /// On error, no permits are reserved and the call must not start:
    ///
    /// - [`Exhausted`](RateLimited::Exhausted): the call would have to wait longer than `max_wait`.
    /// - [`InsufficientCapacity`](RateLimited::InsufficientCapacity): `cost` exceeds the permits
    ///   that can ever be acquired at once.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::RateLimiterConfig;
    /// use greenroom_resilience::rate_limit::{RateLimited, RateLimiter};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let ms = Duration::from_millis;
    /// let config = RateLimiterConfig::per_second(10).burst(2).max_wait(ms(100));
    /// let limiter = RateLimiter::new(&config)?;
    ///
    /// assert_eq!(limiter.try_acquire(1)?.delay(), ms(0));
    /// assert_eq!(limiter.try_acquire(1)?.delay(), ms(0));
    /// let third = limiter.try_acquire(1)?;
    /// assert_eq!(third.delay(), ms(100));
    ///
    /// let fourth = limiter.try_acquire(1).unwrap_err();
    /// assert_eq!(fourth, RateLimited::Exhausted { retry_after: ms(200) });
    ///
    /// tokio::time::advance(ms(50)).await;
    /// limiter.refund(third); // The third call is canceled while it waits.
    /// assert_eq!(limiter.try_acquire(1)?.delay(), ms(50));
    /// # Ok(())
    /// # }
    /// ```
    #[inline]
    pub fn try_acquire(&self, cost: u32) -> Result<Reservation, RateLimited> {
        let now = self.clock.now();
        lock_with_backoff(&self.core).try_acquire(cost, now)
    }

    /// Reserves `cost` permits and waits until they are available, for at most
    /// [`max_wait`](RateLimiterConfig::max_wait).
    ///
    /// # Errors
    ///
    /// Returns the errors of [`try_acquire`](Self::try_acquire) immediately, without waiting.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future while it waits refunds the reservation.
    pub async fn acquire(&self, cost: u32) -> Result<(), RateLimited> {
        let reservation = self.try_acquire(cost)?;
        let delay = reservation.delay();
        if !delay.is_zero() {
            let guard = RefundGuard {
                limiter: self,
                reservation: Some(reservation),
            };
            sleep(delay).await;
            guard.disarm();
        }

        Ok(())
    }

    /// Reserves `cost` permits and blocks the thread until they are available, for at most
    /// [`max_wait`](RateLimiterConfig::max_wait). Does not need a runtime.
    ///
    /// In async code, use [`acquire`](Self::acquire), which lets other tasks run during the wait.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`try_acquire`](Self::try_acquire) immediately, without waiting.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::RateLimiterConfig;
    /// use greenroom_resilience::rate_limit::RateLimiter;
    ///
    /// let config = RateLimiterConfig::per_second(100).burst(1).max_wait(Duration::from_secs(1));
    /// let limiter = RateLimiter::new(&config)?;
    /// limiter.blocking_acquire(1)?;
    /// limiter.blocking_acquire(1)?; // Blocks for 10 ms.
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[expect(clippy::disallowed_methods, reason = "the caller has no async timer")]
    pub fn blocking_acquire(&self, cost: u32) -> Result<(), RateLimited> {
        let reservation = self.try_acquire(cost)?;
        std::thread::sleep(reservation.delay());
        Ok(())
    }

    /// Refunds the `reservation` of a call that was canceled before it started.
    ///
    /// A sliding window always refunds in full. A token bucket recovers the permits only after all
    /// later reservations have been refunded too, because those keep their start times. The refund
    /// is ignored if `reconfigure` has since changed the algorithm, or a token bucket's rate or
    /// burst.
    ///
    /// The reservation must come from this limiter. Do not refund a call that has started.
    #[inline(never)]
    pub fn refund(&self, reservation: Reservation) {
        let now = self.clock.now();
        lock_with_backoff(&self.core).refund(reservation, now);
    }

    /// Returns the number of permits that can be acquired now without waiting.
    #[must_use]
    pub fn available(&self) -> u32 {
        self.available_at(&mut CachedNow::default())
    }

    /// Reserves `cost` permits, stores the reservation in `slot` and returns its delay. Writing it
    /// in place avoids a move that costs as much as the decision itself.
    #[inline(never)]
    pub(crate) fn reserve_into(
        &self,
        cost: u32,
        now: &mut CachedNow,
        slot: &mut Option<Reservation>,
    ) -> Result<Duration, RateLimited> {
        let now = now.since_origin(&self.clock);
        let reservation = lock_with_backoff(&self.core).try_acquire(cost, now)?;
        Ok(slot.insert(reservation).delay())
    }

    /// Reserves `cost` permits, with a delay of up to `patience` if that exceeds `max_wait`.
    pub(crate) fn reserve_within(
        &self,
        cost: u32,
        patience: Duration,
        now: &mut CachedNow,
    ) -> Result<Reservation, RateLimited> {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.core).try_acquire_within(cost, patience, now)
    }

    pub(crate) fn available_at(&self, now: &mut CachedNow) -> u32 {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.core).available(now)
    }

    /// Returns whether all permits are replenished, so that the limiter is equivalent to a new one.
    pub(crate) fn is_idle(&self, now: &mut CachedNow) -> bool {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.core).is_idle(now)
    }
}

/// A guard that refunds a pending reservation when dropped.
struct RefundGuard<'a> {
    limiter: &'a RateLimiter,
    reservation: Option<Reservation>,
}

impl RefundGuard<'_> {
    /// Consumes the guard without refunding, after the delay has elapsed.
    fn disarm(mut self) {
        self.reservation = None;
    }
}

impl Drop for RefundGuard<'_> {
    fn drop(&mut self) {
        if let Some(reservation) = self.reservation.take() {
            self.limiter.refund(reservation);
        }
    }
}
