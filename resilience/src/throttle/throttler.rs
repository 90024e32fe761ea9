//! [`Throttle`]: the machine behind a lock, on tokio's clock.

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::config::{ThrottleConfig, ThrottleConfigError};
use super::state::{Permit, ThrottleCore, Throttled};
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::lock::lock_with_backoff;
use crate::shed::Criticality;

/// A client-side throttle that any number of callers share. Nothing is allocated after it is made.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::{Criticality, ThrottleConfig, Classification};
/// use greenroom_resilience::throttle::Throttle;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), greenroom_resilience::throttle::ThrottleConfigError> {
/// let throttler = Throttle::new(ThrottleConfig::default(), 7)?;
/// let mut made = 0;
/// for _ in 0..1_000 {
///     if let Ok(permit) = throttler.try_acquire(Criticality::Critical) {
///         throttler.record(permit, Classification::Refused);
///         made += 1;
///     }
/// }
/// assert!(made < 50, "the service accepts none");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Throttle {
    clock: Clock,
    inner: Mutex<(ThrottleCore, ChaCha8Rng)>,
}

impl Throttle {
    /// A throttle that has seen no call. `seed` decides which calls are not made.
    ///
    /// # Errors
    ///
    /// What [`Throttle::check`] finds.
    pub fn new(config: ThrottleConfig, seed: u64) -> Result<Self, ThrottleConfigError> {
        config.validate()?;
        let inner = (ThrottleCore::new(config), ChaCha8Rng::seed_from_u64(seed));
        Ok(Self {
            clock: Clock::new(),
            inner: Mutex::new(inner),
        })
    }

    /// Throttles by other settings from now on, and says whether it can: what it has counted over
    /// one window, or by class, does not tell what it would have over another.
    ///
    /// # Errors
    ///
    /// What [`Throttle::check`] finds; nothing is changed then.
    pub fn reconfigure(&self, config: ThrottleConfig) -> Result<bool, ThrottleConfigError> {
        config.validate()?;
        Ok(lock_with_backoff(&self.inner).0.reconfigure(config))
    }

    /// Asks for leave to make a call. Whoever drops the call [cancels](Self::cancel) the permit.
    ///
    /// # Errors
    ///
    /// [`Throttled`], where the call is better not made.
    #[inline]
    pub fn try_acquire(&self, criticality: Criticality) -> Result<Permit, Throttled> {
        self.try_acquire_at(criticality, &mut CachedNow::default())
    }

    #[inline(never)]
    pub(crate) fn try_acquire_at(
        &self,
        criticality: Criticality,
        now: &mut CachedNow,
    ) -> Result<Permit, Throttled> {
        let now = now.since_origin(&self.clock);
        let (core, rng) = &mut *lock_with_backoff(&self.inner);
        core.try_acquire(criticality, now, rng)
    }

    /// Counts how a call ended.
    #[inline(never)]
    pub fn record(&self, permit: Permit, classification: Classification) {
        let now = self.clock.now();
        lock_with_backoff(&self.inner)
            .0
            .record(permit, classification, now);
    }

    /// Forgets a call that was dropped before its end.
    #[inline(never)]
    pub fn cancel(&self, permit: Permit) {
        let now = self.clock.now();
        lock_with_backoff(&self.inner).0.cancel(permit, now);
    }

    /// Whether a call of its window was not accepted, or is under way.
    pub(crate) fn has_failures(&self, now: &mut CachedNow) -> bool {
        let now = now.since_origin(&self.clock);
        lock_with_backoff(&self.inner).0.has_failures(now)
    }

    /// The share of the calls of a class that is not made now, from 0 to 1.
    #[must_use]
    pub fn rejection_probability(&self, criticality: Criticality) -> f64 {
        let now = self.clock.now();
        lock_with_backoff(&self.inner)
            .0
            .rejection_probability(criticality, now)
    }
}
