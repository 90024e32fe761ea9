//! [`RateLimiter`]: the machine behind a lock, on tokio's clock.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use super::config::{RateLimiterConfig, RateLimiterConfigError};
use super::reservation::{RateLimited, Reservation};
use super::state::RateLimiterCore;
use crate::clock::{CachedNow, Clock};
use crate::lock::lock_with_backoff;

/// A rate limiter that any number of callers share, for what is no call through a pipeline.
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
/// let limit = RateLimiterConfig::per_second(10).burst(1).max_wait(Duration::from_millis(100));
/// let mails = RateLimiter::new(&limit)?;
/// mails.acquire(1).await?;
/// mails.acquire(1).await?; // After 100 ms.
/// assert!(mails.try_acquire(1)?.delay() > Duration::ZERO); // Its turn, which it has to wait for.
/// assert!(mails.try_acquire(1).is_err());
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
    /// A limiter that nobody has used yet.
    ///
    /// # Errors
    ///
    /// What [`RateLimit::check`] finds.
    pub fn new(config: &RateLimiterConfig) -> Result<Self, RateLimiterConfigError> {
        Ok(Self {
            clock: Clock::new(),
            core: Mutex::new(RateLimiterCore::new(config)?),
        })
    }

    /// Admits by another limit from now on, and keeps what is used.
    ///
    /// Of a token bucket the same share stays used: one that was half empty is half empty. Calls
    /// that were told their turns keep them, and the next comes after the last of them. A sliding
    /// window goes on counting the calls it remembers. From one kind of limit to the other it is
    /// the share that is kept.
    ///
    /// What was taken from a bucket before cannot be given back after, unless only the wait was
    /// changed: time brings it back.
    ///
    /// # Errors
    ///
    /// What [`RateLimit::check`] finds; nothing is changed then.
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
    ///     let _spent = limiter.try_acquire(1)?;
    /// }
    /// limiter.reconfigure(&RateLimiterConfig::per_second(100))?;
    /// assert_eq!(limiter.available(), 50);
    /// # Ok(())
    /// # }
    /// ```
    pub fn reconfigure(&self, config: &RateLimiterConfig) -> Result<(), RateLimiterConfigError> {
        let now = self.clock.now();
        self.core.lock().reconfigure(config, now)
    }

    /// Takes a place for a call that costs so many permits, if its turn comes soon enough.
    ///
    /// With a permit the call may start after its [`delay`](Reservation::delay), which is zero
    /// or at most the limit's wait. The place is taken from now on: turns come in the order of
    /// these calls, whatever they cost.
    ///
    /// A caller that does not wait for its turn must [`refund`](Self::refund) the reservation.
    ///
    /// A cost of 0 takes nothing and is always admitted at once.
    ///
    /// # Errors
    ///
    /// The call takes nothing, and must not start:
    ///
    /// - [`Exhausted`](RateLimited::Exhausted): its turn would come too late.
    /// - [`InsufficientCapacity`](RateLimited::InsufficientCapacity): its turn would never come.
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

    /// Takes a place and waits for its turn, as long as the limit's
    /// [`max_wait`](RateLimit::max_wait) at most.
    ///
    /// # Errors
    ///
    /// At once: the turn would come too late, or never.
    ///
    /// # Cancel safety
    ///
    /// Dropped before its turn it gives the place back.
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

    /// Gives back the place of a call that was cancelled before it started; see
    /// [`RateLimiter::refund`].
    #[inline(never)]
    pub fn refund(&self, reservation: Reservation) {
        let now = self.clock.now();
        lock_with_backoff(&self.core).refund(reservation, now);
    }

    /// How many permits could be taken without a wait.
    #[must_use]
    pub fn available(&self) -> u32 {
        self.available_at(&mut CachedNow::default())
    }

    /// Puts a permit into its place, and says how long the call has to wait. A permit that is
    /// handed out and moved there costs as much as the decision.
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

    pub(crate) fn available_at(&self, now: &mut CachedNow) -> u32 {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.core).available(now)
    }

    /// Whether it is as if nobody had used it.
    pub(crate) fn is_idle(&self, now: &mut CachedNow) -> bool {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.core).is_idle(now)
    }
}

/// A place whose turn has not come, which is given back when this is dropped.
struct RefundGuard<'a> {
    limiter: &'a RateLimiter,
    reservation: Option<Reservation>,
}

impl RefundGuard<'_> {
    /// The turn has come.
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
