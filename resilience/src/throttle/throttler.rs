//! [`Throttle`]: the thread-safe wrapper that runs the state machine on tokio's clock.

use std::hash::{BuildHasher, RandomState};

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::config::ThrottleConfig;
use super::state_machine::{ThrottleCore, ThrottlePermit, Throttled};
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::config_error::ConfigError;
use crate::lock_backoff::lock_with_backoff;
use crate::shed::Criticality;

/// A client-side throttle, which rejects a growing share of calls without sending them as more
/// calls to the service fail.
///
/// It can be shared by any number of callers and does not allocate after construction.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::{Criticality, ThrottleConfig, Classification};
/// use greenroom_resilience::throttle::Throttle;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), greenroom_resilience::ConfigError> {
/// let throttle = Throttle::with_seed(ThrottleConfig::default(), 7)?;
/// let mut sent = 0;
/// for _ in 0..1_000 {
///     if let Ok(permit) = throttle.try_acquire(Criticality::Critical) {
///         throttle.record(permit, Classification::Refused);
///         sent += 1;
///     }
/// }
/// assert!(sent < 50, "few calls are sent to a service that accepts none");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Throttle {
    clock: Clock,
    inner: Mutex<(ThrottleCore, ChaCha8Rng)>,
}

impl Throttle {
    /// Creates a throttle with an empty window.
    ///
    /// # Errors
    ///
    /// Returns an error if `config` fails [`ThrottleConfig::validate`].
    #[expect(
        clippy::disallowed_methods,
        reason = "a throttle has no system; tests use `with_seed`"
    )]
    pub fn new(config: ThrottleConfig) -> Result<Self, ConfigError> {
        Self::with_seed(config, RandomState::new().hash_one(()))
    }

    /// Creates a throttle for a reproducible test. `seed` determines which calls are rejected.
    ///
    /// # Errors
    ///
    /// Returns an error if `config` fails [`ThrottleConfig::validate`].
    pub fn with_seed(config: ThrottleConfig, seed: u64) -> Result<Self, ConfigError> {
        config.validate()?;
        let inner = (ThrottleCore::new(config), ChaCha8Rng::seed_from_u64(seed));
        Ok(Self {
            clock: Clock::new(),
            inner: Mutex::new(inner),
        })
    }

    /// Applies a new configuration if possible, and returns whether it was applied.
    ///
    /// Returns `false` if `config` changes the window length or the per-criticality counting,
    /// because the existing counts cannot be converted.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if `config` fails [`ThrottleConfig::validate`].
    pub fn reconfigure(&self, config: ThrottleConfig) -> Result<bool, ConfigError> {
        config.validate()?;
        let (core, _) = &mut *lock_with_backoff(&self.inner);
        Ok(core.reconfigure(config))
    }

    /// Tries to acquire a permit for one call with the given `criticality`.
    ///
    /// Pass the permit to [`record`](Self::record) when the call completes, or to
    /// [`cancel`](Self::cancel) if the call is dropped.
    ///
    /// # Errors
    ///
    /// Returns [`Throttled`] if the call is rejected locally.
    #[inline]
    pub fn try_acquire(&self, criticality: Criticality) -> Result<ThrottlePermit, Throttled> {
        self.try_acquire_at(criticality, &mut CachedNow::default())
    }

    #[inline(never)]
    pub(crate) fn try_acquire_at(
        &self,
        criticality: Criticality,
        now: &mut CachedNow,
    ) -> Result<ThrottlePermit, Throttled> {
        let now = now.since_origin(&self.clock);
        let (core, rng) = &mut *lock_with_backoff(&self.inner);
        core.try_acquire(criticality, now, rng)
    }

    /// Records the `classification` of a completed call. `Ignored` and `Conflict` remove the call
    /// from the counts, as if it had never been made.
    #[inline(never)]
    pub fn record(&self, permit: ThrottlePermit, classification: Classification) {
        let now = self.clock.now();
        let (core, _) = &mut *lock_with_backoff(&self.inner);
        core.record(permit, classification, now);
    }

    /// Removes a call that was dropped before it completed from the counts.
    #[inline(never)]
    pub fn cancel(&self, permit: ThrottlePermit) {
        let now = self.clock.now();
        let (core, _) = &mut *lock_with_backoff(&self.inner);
        core.cancel(permit, now);
    }

    /// Returns whether any call in the window was not accepted or is still in flight.
    pub(crate) fn has_failures(&self, now: &mut CachedNow) -> bool {
        let now = now.since_origin(&self.clock);
        let (core, _) = &mut *lock_with_backoff(&self.inner);
        core.has_failures(now)
    }

    /// Returns the current rejection probability for `criticality`, from 0 to 1.
    #[must_use]
    pub fn rejection_probability(&self, criticality: Criticality) -> f64 {
        let now = self.clock.now();
        let (core, _) = &mut *lock_with_backoff(&self.inner);
        core.rejection_probability(criticality, now)
    }
}
