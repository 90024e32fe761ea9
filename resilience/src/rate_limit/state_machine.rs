//! [`RateLimiterCore`]: the rate limiter state machine. The caller supplies the time and locking.

use std::time::Duration;

use super::algorithm_interface::{Meter, Rate};
use super::config::{Algorithm, RateLimiterConfig};
use super::reservation::{RateLimited, Reservation};
use super::sliding_window::SlidingWindow;
use super::token_bucket::RefundableBucket;
use crate::config_error::ConfigError;

/// The state machine of one rate limit.
///
/// Every `now` argument is the time since the same origin. A value earlier than a previous one is
/// clamped to the latest value seen, because threads read the clock before they take the lock and
/// can arrive out of order. No value of `now` causes a panic, an overflow or a violation of the
/// limit.
///
/// A token bucket decides in a few nanoseconds without allocating. A sliding window allocates only
/// when its log grows beyond its previous peak size.
#[derive(Debug, Clone)]
pub(super) struct RateLimiterCore {
    rate: Rate,
    last_now: Duration,
    state: State,
    /// The number of times that reconfiguration has rebuilt `state`, for a new algorithm or a token
    /// bucket's new rate or burst. Reservations made before the latest rebuild cannot be refunded.
    generation: u32,
}

#[derive(Debug, Clone)]
enum State {
    Bucket(RefundableBucket),
    Window(SlidingWindow),
}

impl RateLimiterCore {
    /// Creates a limiter with a full token bucket or an empty sliding window.
    ///
    /// # Errors
    ///
    /// Returns an error if [`RateLimiterConfig::validate`] rejects `config`.
    pub(super) fn new(config: &RateLimiterConfig) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            rate: Rate::new(config),
            last_now: Duration::ZERO,
            state: match config.algorithm {
                Algorithm::TokenBucket => State::Bucket(RefundableBucket::default()),
                Algorithm::SlidingWindow => State::Window(SlidingWindow::default()),
            },
            generation: 0,
        })
    }

    /// Validates and applies `config`, preserving the current usage; see
    /// [`super::RateLimiter::reconfigure`].
    pub(super) fn reconfigure(
        &mut self,
        config: &RateLimiterConfig,
        now: Duration,
    ) -> Result<(), ConfigError> {
        config.validate()?;

        self.last_now = self.last_now.max(now);
        let now = self.last_now;
        let old = self.rate;
        let new = Rate::new(config);
        self.rate = new;

        let keeps_state = match (&self.state, config.algorithm) {
            (State::Window(_), Algorithm::SlidingWindow) => true,
            (State::Bucket(_), Algorithm::TokenBucket) => old.has_same_bucket(&new),
            _ => false,
        };
        if keeps_state {
            return Ok(());
        }

        let usage = match &self.state {
            State::Bucket(bucket) => bucket.usage(&old, now),
            State::Window(window) => window.usage(&old, now),
        };
        self.state = match config.algorithm {
            Algorithm::TokenBucket => State::Bucket(RefundableBucket::from_usage(usage, &new, now)),
            Algorithm::SlidingWindow => State::Window(SlidingWindow::from_usage(usage, &new, now)),
        };
        self.generation = self.generation.wrapping_add(1);
        Ok(())
    }

    /// Reserves `cost` permits if they will be available within the maximum wait; see
    /// [`super::RateLimiter::try_acquire`].
    // Inlined so that the reservation is written in place. Copying it costs more than the decision.
    #[inline(always)]
    pub(super) fn try_acquire(
        &mut self,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        self.last_now = self.last_now.max(now);
        let reservation = match &mut self.state {
            State::Bucket(bucket) => bucket.try_reserve(&self.rate, cost, self.last_now)?,
            State::Window(window) => window.try_reserve(&self.rate, cost, self.last_now)?,
        };

        Ok(Reservation {
            generation: self.generation,
            ..reservation
        })
    }

    /// Like `try_acquire`, with a delay of up to `patience` if that exceeds `max_wait`.
    pub(super) fn try_acquire_within(
        &mut self,
        cost: u32,
        patience: Duration,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        let rate = self.rate;
        self.rate = rate.waiting_at_least(patience);
        let reservation = self.try_acquire(cost, now);
        self.rate = rate;
        reservation
    }

    /// Refunds the `reservation` of a call that was canceled before it started.
    ///
    /// Later calls are handled as if the call had never been admitted, but existing reservations
    /// keep their start times. A token bucket therefore recovers the permits only after all later
    /// reservations have been refunded too, and loses them if those are used. It tracks one
    /// contiguous range of such pending refunds. A sliding window always refunds in full.
    ///
    /// A refund never returns more than was reserved, or permits that have already been
    /// replenished. It is ignored if reconfiguration has rebuilt `state` since the reservation. The
    /// reservation must come from this limiter. Do not refund a call that has started, because the
    /// server has seen it regardless of its result.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the reservation prevents refunding it twice"
    )]
    pub(super) fn refund(&mut self, reservation: Reservation, now: Duration) {
        self.last_now = self.last_now.max(now);
        if reservation.cost == 0 || reservation.generation != self.generation {
            return;
        }

        match &mut self.state {
            State::Bucket(bucket) => bucket.refund(&self.rate, &reservation),
            State::Window(window) => window.refund(&self.rate, &reservation),
        }
    }

    /// Returns whether the limiter is equivalent to a new one from `now` on.
    pub(super) fn is_idle(&self, now: Duration) -> bool {
        let now = self.last_now.max(now);
        match &self.state {
            State::Bucket(bucket) => bucket.is_idle(&self.rate, now),
            State::Window(window) => window.is_idle(&self.rate, now),
        }
    }

    /// Returns the number of permits that can be acquired at `now` without waiting, for use in a
    /// gauge. Returns zero while calls are waiting.
    #[must_use]
    pub(super) fn available(&self, now: Duration) -> u32 {
        let now = self.last_now.max(now);
        match &self.state {
            State::Bucket(bucket) => bucket.available(&self.rate, now),
            State::Window(window) => window.available(&self.rate, now),
        }
    }
}
