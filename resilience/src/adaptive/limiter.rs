//! [`AdaptiveLimiter`]: the machine behind a lock, on tokio's clock.

use parking_lot::Mutex;

use super::config::{AdaptiveLimiterConfig, AdaptiveLimiterConfigError};
use super::state::{AdaptiveLimiterCore, LimitExceeded, Permit};
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::lock::lock_with_backoff;

/// An adaptive limit of calls at once that any number of callers share. Nothing is allocated after
/// it is made.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::{AdaptiveLimiterConfig, Classification};
/// use greenroom_resilience::adaptive::AdaptiveLimiter;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), greenroom_resilience::adaptive::AdaptiveLimiterConfigError> {
/// let limiter = AdaptiveLimiter::new(AdaptiveLimiterConfig::vegas().initial_limit(30))?;
/// let permit = limiter.try_acquire().expect("30 may run at once");
/// assert_eq!((limiter.limit(), limiter.in_flight()), (30, 1));
/// limiter.record(permit, Classification::Success);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct AdaptiveLimiter {
    clock: Clock,
    core: Mutex<AdaptiveLimiterCore>,
}

impl AdaptiveLimiter {
    /// A limit as it is at the beginning.
    ///
    /// # Errors
    ///
    /// What [`AdaptiveLimiterConfig::check`] finds.
    pub fn new(config: AdaptiveLimiterConfig) -> Result<Self, AdaptiveLimiterConfigError> {
        config.validate()?;
        Ok(Self {
            clock: Clock::new(),
            core: Mutex::new(AdaptiveLimiterCore::new(config)),
        })
    }

    /// Limits by other settings from now on. The limit stays where it is, within the new bounds,
    /// and calls under way keep their places, but measure nothing any more. How long calls take
    /// without a queue stays known unless the algorithm is another.
    ///
    /// # Errors
    ///
    /// What [`AdaptiveLimiterConfig::check`] finds; nothing is changed then.
    pub fn reconfigure(
        &self,
        config: AdaptiveLimiterConfig,
    ) -> Result<(), AdaptiveLimiterConfigError> {
        config.validate()?;
        lock_with_backoff(&self.core).reconfigure(config);
        Ok(())
    }

    /// Asks for leave to make a call. Whoever drops the call [cancels](Self::cancel) the permit.
    ///
    /// # Errors
    ///
    /// [`LimitExceeded`], where as many run as the limit allows.
    #[inline]
    pub fn try_acquire(&self) -> Result<Permit, LimitExceeded> {
        self.try_acquire_at(&mut CachedNow::default())
    }

    #[inline(never)]
    pub(crate) fn try_acquire_at(&self, now: &mut CachedNow) -> Result<Permit, LimitExceeded> {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.core).try_acquire(now)
    }

    /// Takes a place back, and measures how long the call took that had it.
    #[inline(never)]
    pub fn record(&self, permit: Permit, classification: Classification) {
        let now = self.clock.now();
        lock_with_backoff(&self.core).record(permit, classification, now);
    }

    /// Takes a place back of a call that was dropped before its end.
    #[inline(never)]
    pub fn cancel(&self, permit: Permit) {
        lock_with_backoff(&self.core).cancel(permit);
    }

    /// Hears how full a queue further on is, from 0 to 1: the mailbox of whoever serves the calls.
    /// From 0.8 on the limit falls by a tenth, at most once in a window.
    pub fn observe_queue_utilization(&self, utilization: f64) {
        let now = self.clock.now();
        lock_with_backoff(&self.core).observe_queue_utilization(utilization, now);
    }

    /// How many calls may run at once now.
    #[must_use]
    pub fn limit(&self) -> usize {
        lock_with_backoff(&self.core).limit()
    }

    /// Whether the limit is another than at the beginning.
    pub(crate) fn has_limit_changed(&self) -> bool {
        lock_with_backoff(&self.core).has_limit_changed()
    }

    /// How many run. More than the limit for a while after that has fallen.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        lock_with_backoff(&self.core).in_flight()
    }
}
