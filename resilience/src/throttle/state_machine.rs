//! The state machine of the client-side throttle, free of clocks, locks, futures and its own
//! randomness.
//!
//! # Design
//!
//! The formula in Google's *Site Reliability Engineering* counts a request when it starts, which
//! throttles a burst that precedes the first response. Counting it only on completion would never
//! throttle a service that hangs. A request therefore counts when it completes or when its tenth of
//! the window ends, whichever comes first.

use std::time::Duration;

use rand_core::Rng;
use thiserror::Error;

use super::config::ThrottleConfig;
use crate::backoff::random_fraction;
use crate::bucketed_window::BucketedWindow;
use crate::classification::Classification;
use crate::shed::Criticality;

/// A permit for one call through a throttle. Pass it to the throttle's `record` or `cancel` method,
/// or the call counts as failed until it leaves the sliding window.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a permit that is not passed to `record` or `cancel` counts as a failed call"]
pub struct ThrottlePermit {
    window_index: u8,
    bucket_index: u64,
}

/// The error returned when a throttle rejects a call without sending it, because too few recent
/// calls succeeded. Its outcome is [`Refused`](crate::Outcome::Refused).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("client-side throttling is rejecting {percent}% of {criticality} calls")]
#[non_exhaustive]
pub struct Throttled {
    /// The criticality (importance level) of the call that was rejected.
    pub criticality: Criticality,
    /// The probability with which calls of the rejected call's criticality were being throttled, in
    /// percent, rounded down.
    pub percent: u32,
}

/// The state of a client-side throttle. `now` is the time since an arbitrary origin. If it goes
/// backward, the latest value seen is used.
#[derive(Debug, Clone)]
pub(super) struct ThrottleCore {
    config: ThrottleConfig,
    /// One window per criticality. Only the first is used if criticality is ignored.
    windows: [RequestWindow; 4],
}

/// The sliding window of request counts for one criticality.
#[derive(Debug, Clone)]
struct RequestWindow {
    total: Counts,
    buckets: BucketedWindow<Counts>,
    /// Number of calls from the current bucket that are still in flight. They count as requests
    /// once they complete or the bucket ends. Counting them immediately would treat them as
    /// failures, and counting them only on completion would miss a service that hangs.
    in_flight: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    /// The number of requests, including those rejected by the throttle.
    requests: u64,
    accepts: u64,
}

impl ThrottleCore {
    /// Creates an empty state. `config` must be [valid](ThrottleConfig::validate).
    #[must_use]
    pub(super) fn new(config: ThrottleConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "config must be valid");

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

    /// Applies `config`, keeping the counts, and returns `true`. Returns `false` and changes
    /// nothing if `config` changes the window length or whether criticalities are counted
    /// separately.
    pub(super) fn reconfigure(&mut self, config: ThrottleConfig) -> bool {
        debug_assert_eq!(config.validate(), Ok(()), "config must be valid");

        let is_compatible = config.window == self.config.window
            && config.per_criticality == self.config.per_criticality;
        if is_compatible {
            self.config = config;
        }

        is_compatible
    }

    /// Tries to acquire a permit for one call.
    ///
    /// # Errors
    ///
    /// Returns [`Throttled`] with probability `(requests − factor × accepts) / (requests + 1)`,
    /// once the window for `criticality` holds `min_calls` requests. `accepts` counts the calls
    /// that succeeded. A throttled call still counts as a request.
    pub(super) fn try_acquire(
        &mut self,
        criticality: Criticality,
        now: Duration,
        rng: &mut (impl Rng + ?Sized),
    ) -> Result<ThrottlePermit, Throttled> {
        let index = self.window_index(criticality);
        let config = self.config;
        let window = &mut self.windows[index];
        window.advance(now);

        let probability = window.rejection_probability(&config);
        window.buckets.current_mut().requests += 1;
        window.total.requests += 1;

        // Do not consume a random number unless throttling is active.
        if probability > 0.0 && random_fraction(rng) < probability {
            let percent = (probability * 100.0) as u32;
            return Err(Throttled {
                criticality,
                percent,
            });
        }

        window.in_flight += 1;
        Ok(ThrottlePermit {
            window_index: index as u8,
            bucket_index: window.buckets.current_index(),
        })
    }

    /// Records a completed call. A failure (`Refused` or `Unknown`) counts only as a request, and
    /// `Ignored` and `Conflict` do not count at all. Any other call also counts as accepted.
    pub(super) fn record(
        &mut self,
        permit: ThrottlePermit,
        classification: Classification,
        now: Duration,
    ) {
        if !classification.is_counted() {
            self.cancel(permit, now);
        } else if classification.is_failure() {
            // The call was already counted as a request when it started.
            self.complete(&permit, now, |_| {});
        } else {
            self.complete(&permit, now, |counts| counts.accepts += 1);
        }
    }

    /// Removes a call that was dropped before it completed from the counts.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the permit prevents counting a call twice"
    )]
    pub(super) fn cancel(&mut self, permit: ThrottlePermit, now: Duration) {
        self.complete(&permit, now, |counts| counts.requests -= 1);
    }

    /// Returns the current rejection probability for `criticality`, from 0 to 1.
    #[must_use]
    pub(super) fn rejection_probability(&mut self, criticality: Criticality, now: Duration) -> f64 {
        let index = self.window_index(criticality);
        let window = &mut self.windows[index];
        window.advance(now);
        window.rejection_probability(&self.config)
    }

    /// Returns whether any call in the window was not accepted or is still in flight.
    pub(super) fn has_failures(&mut self, now: Duration) -> bool {
        self.windows.iter_mut().any(|window| {
            window.advance(now);
            window.total.requests > window.total.accepts
        })
    }

    fn window_index(&self, criticality: Criticality) -> usize {
        if self.config.per_criticality {
            criticality.index()
        } else {
            0
        }
    }

    /// Applies `update` to the bucket of a finished call and to the total, unless that bucket has
    /// left the window.
    fn complete(&mut self, permit: &ThrottlePermit, now: Duration, update: impl Fn(&mut Counts)) {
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
        let accepts = self.total.accepts as f64;

        // Compare the quotient, because the product below is not exact at the threshold.
        if requests / accepts <= config.factor {
            return 0.0;
        }

        let excess = requests - config.factor * accepts;
        (excess / (requests + 1.0)).max(0.0)
    }
}
