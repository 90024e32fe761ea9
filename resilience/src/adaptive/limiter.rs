//! [`AdaptiveLimiter`]: the thread-safe wrapper that runs the state machine on tokio's clock.

use parking_lot::Mutex;

use super::config::AdaptiveLimiterConfig;
use super::state_machine::{AdaptiveLimiterCore, AdaptivePermit, LimitExceeded};
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::config_error::ConfigError;
use crate::lock_backoff::lock_with_backoff;

/// An adaptive concurrency limiter that can be shared by any number of callers. It does not
/// allocate after construction.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::{AdaptiveLimiterConfig, Classification};
/// use greenroom_resilience::adaptive::AdaptiveLimiter;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), greenroom_resilience::ConfigError> {
/// let limiter = AdaptiveLimiter::new(AdaptiveLimiterConfig::vegas().initial_limit(30))?;
/// let permit = limiter.try_acquire().expect("the limit of 30 is not reached");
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
    /// Creates a limiter at its initial limit.
    ///
    /// # Errors
    ///
    /// Returns an error if `config` fails [`AdaptiveLimiterConfig::validate`].
    pub fn new(config: AdaptiveLimiterConfig) -> Result<Self, ConfigError> {
        config.validate()?;

        Ok(Self {
            clock: Clock::new(),
            core: Mutex::new(AdaptiveLimiterCore::new(config)),
        })
    }

    /// Applies a new configuration.
    ///
    /// The current limit is kept, clamped to the new range. If Vegas or Gradient2 has temporarily
    /// halved the limit to measure the no-load latency, the halving is undone first. Calls in
    /// flight keep their permits, but their results no longer affect the limit. The no-load latency
    /// estimate is kept unless the algorithm changes.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if `config` fails
    /// [`AdaptiveLimiterConfig::validate`].
    pub fn reconfigure(&self, config: AdaptiveLimiterConfig) -> Result<(), ConfigError> {
        config.validate()?;
        lock_with_backoff(&self.core).reconfigure(config);
        Ok(())
    }

    /// Tries to acquire a permit for one call.
    ///
    /// Pass the permit to [`record`](Self::record) when the call completes, or to
    /// [`cancel`](Self::cancel) if the call is dropped.
    ///
    /// # Errors
    ///
    /// Returns [`LimitExceeded`] if the number of calls in flight has reached the limit.
    #[inline]
    pub fn try_acquire(&self) -> Result<AdaptivePermit, LimitExceeded> {
        self.try_acquire_at(&mut CachedNow::default())
    }

    #[inline(never)]
    pub(crate) fn try_acquire_at(
        &self,
        now: &mut CachedNow,
    ) -> Result<AdaptivePermit, LimitExceeded> {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.core).try_acquire(now)
    }

    /// Acquires a permit regardless of the limit, for work that is already running.
    pub(crate) fn force_acquire(&self) -> AdaptivePermit {
        let now = self.clock.now();
        lock_with_backoff(&self.core).force_acquire(now)
    }

    /// Releases `permit` and records the latency of its call and whether it failed. Nothing is
    /// recorded if `classification` is `Ignored` or `Conflict`, or if the call started before the
    /// limit was last lowered or reconfigured.
    #[inline(never)]
    pub fn record(&self, permit: AdaptivePermit, classification: Classification) {
        let now = self.clock.now();
        lock_with_backoff(&self.core).record(permit, classification, now);
    }

    /// Releases the permit of a call that was dropped before it completed, without recording a
    /// sample.
    #[inline(never)]
    pub fn cancel(&self, permit: AdaptivePermit) {
        lock_with_backoff(&self.core).cancel(permit);
    }

    /// Reports the `utilization`, from 0 to 1, of a downstream queue, such as the mailbox of the
    /// actor that serves the calls.
    ///
    /// At 0.8 or above, the limit decreases by 10%, at most once per window and not below its
    /// minimum.
    pub fn observe_queue_utilization(&self, utilization: f64) {
        let now = self.clock.now();
        lock_with_backoff(&self.core).observe_queue_utilization(utilization, now);
    }

    /// Returns the current concurrency limit.
    #[must_use]
    pub fn limit(&self) -> usize {
        lock_with_backoff(&self.core).limit()
    }

    /// Returns whether the concurrency limit differs from its configured initial value.
    pub(crate) fn has_limit_changed(&self) -> bool {
        lock_with_backoff(&self.core).has_limit_changed()
    }

    /// Returns the number of calls in flight. It can exceed the limit for a while after the limit
    /// has decreased.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        lock_with_backoff(&self.core).in_flight()
    }
}
