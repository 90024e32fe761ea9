//! The machine of a client-side throttle, without clock, chance, lock or future.

use std::time::Duration;

use rand_core::Rng;
use thiserror::Error;

use super::config::ThrottleConfig;
use crate::backoff::random_fraction;
use crate::classification::Classification;
use crate::shed::Criticality;
use crate::window::BucketedWindow;

/// Leave to make one call, stamped with the slice of the window in which it began: it counts as
/// long as that does, and no longer.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a permit that is neither recorded nor cancelled counts as a call that failed"]
pub struct Permit {
    window_index: u8,
    bucket_index: u64,
}

/// The client did not make the call: the service refuses too many. Its outcome is
/// [`Refused`](crate::Outcome::Refused).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("calls are throttled: {percent} % of the {criticality} ones are not made")]
#[non_exhaustive]
pub struct Throttled {
    /// Its class.
    pub criticality: Criticality,
    /// Which share of these calls is not made now, in percent, rounded down.
    pub percent: u32,
}

/// A client-side throttle. `now` is the time since some origin; one that is earlier than another
/// before it counts as that one.
#[derive(Debug, Clone)]
pub(super) struct ThrottleCore {
    config: ThrottleConfig,
    /// One a class, or the first for all.
    windows: [RequestWindow; 4],
}

/// What became of the calls of one class.
#[derive(Debug, Clone)]
struct RequestWindow {
    total: Counts,
    buckets: BucketedWindow<Counts>,
    /// Of the newest slice, the calls that are still under way. They count as requests when they
    /// end, or with the end of the slice: not at once, as nobody knows yet that they fail, and not
    /// only when they end, as a service that hangs ends none.
    in_flight: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    /// All that were asked for, also those that were not made.
    requests: u64,
    accepts: u64,
}

impl ThrottleCore {
    /// A throttle that has seen no call. The settings must have been [checked](Throttle::check).
    #[must_use]
    pub(super) fn new(config: ThrottleConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "settings are checked first");
        let new_window = || RequestWindow {
            total: Counts::default(),
            buckets: BucketedWindow::new(config.window),
            in_flight: 0,
        };
        Self {
            config,
            windows: std::array::from_fn(|_| new_window()),
        }
    }

    /// Implements [`super::Throttle::reconfigure`].
    pub(super) fn reconfigure(&mut self, config: ThrottleConfig) -> bool {
        debug_assert_eq!(config.validate(), Ok(()), "settings are checked first");
        let ThrottleConfig {
            window,
            per_criticality: by_class,
            ..
        } = self.config;
        let is_compatible = (config.window, config.per_criticality) == (window, by_class);
        if is_compatible {
            self.config = config;
        }
        is_compatible
    }

    /// Asks for leave to make a call.
    ///
    /// # Errors
    ///
    /// [`Throttled`], with the probability `(requests − K × accepts) / (requests + 1)`. The call
    /// counts as a request all the same.
    pub(super) fn try_acquire(
        &mut self,
        criticality: Criticality,
        now: Duration,
        rng: &mut (impl Rng + ?Sized),
    ) -> Result<Permit, Throttled> {
        let index = self.window_index(criticality);
        let config = self.config;
        let window = &mut self.windows[index];
        window.advance(now);
        let probability = window.rejection_probability(&config);
        window.buckets.current_mut().requests += 1;
        window.total.requests += 1;
        // Nothing is drawn where nothing is throttled.
        if probability > 0.0 && random_fraction(rng) < probability {
            let percent = (probability * 100.0) as u32;
            return Err(Throttled {
                criticality,
                percent,
            });
        }
        window.in_flight += 1;
        Ok(Permit {
            window_index: index as u8,
            bucket_index: window.buckets.current_index(),
        })
    }

    /// Counts how a call ended: accepted, unless it failed. What says nothing about the service
    /// does not count at all.
    pub(super) fn record(&mut self, permit: Permit, classification: Classification, now: Duration) {
        if classification == Classification::Ignored {
            return self.cancel(permit, now);
        }
        let accepted = !classification.is_failure();
        self.complete(&permit, now, |counts| counts.accepts += u64::from(accepted));
    }

    /// Forgets a call that was dropped before its end.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "a permit is used up, so that no call counts twice"
    )]
    pub(super) fn cancel(&mut self, permit: Permit, now: Duration) {
        self.complete(&permit, now, |counts| counts.requests -= 1);
    }

    /// The share of the calls of a class that is not made now, from 0 to 1.
    #[must_use]
    pub(super) fn rejection_probability(&mut self, criticality: Criticality, now: Duration) -> f64 {
        let index = self.window_index(criticality);
        let window = &mut self.windows[index];
        window.advance(now);
        window.rejection_probability(&self.config)
    }

    /// Whether a call of its window was not accepted, or is under way.
    pub(super) fn has_failures(&mut self, now: Duration) -> bool {
        self.windows.iter_mut().any(|window| {
            window.advance(now);
            window.total.requests > window.total.accepts
        })
    }

    fn window_index(&self, criticality: Criticality) -> usize {
        match self.config.per_criticality {
            true => criticality.index(),
            false => 0,
        }
    }

    /// Changes the counts of a call that ended, in its slice and so in the sum, unless it has left
    /// the window.
    fn complete(&mut self, permit: &Permit, now: Duration, update: impl Fn(&mut Counts)) {
        let window = &mut self.windows[usize::from(permit.window_index)];
        window.advance(now);
        if window.buckets.current_index() == permit.bucket_index {
            window.in_flight -= 1;
        }
        if let Some(bucket) = window.buckets.get_mut(permit.bucket_index) {
            update(bucket);
            update(&mut window.total);
        }
    }
}

impl RequestWindow {
    fn advance(&mut self, now: Duration) {
        let before = self.buckets.current_index();
        self.buckets.advance(now, |expired| {
            self.total.requests -= expired.requests;
            self.total.accepts -= expired.accepts;
        });
        if self.buckets.current_index() != before {
            self.in_flight = 0;
        }
    }

    fn rejection_probability(&self, config: &ThrottleConfig) -> f64 {
        let requests = self.total.requests - self.in_flight;
        if requests < u64::from(config.min_calls) {
            return 0.0;
        }
        let requests = requests as f64;
        let excess = requests - config.factor * self.total.accepts as f64;
        (excess / (requests + 1.0)).max(0.0)
    }
}
