//! [`RateLimiter`]: the state of one limit, as a machine that is told the time.

use std::time::Duration;

use super::bucket::RefundableBucket;
use super::config::{Algorithm, RateLimiterConfig, RateLimiterConfigError};
use super::rate::{Meter, Rate};
use super::reservation::{RateLimited, Reservation};
use super::window::SlidingWindow;

/// The state of one limit: admits calls, or says when to come back.
///
/// A machine without a clock, a lock or a task of its own. `now` is the time since the origin of
/// the caller's clock, the same for every call. One that is earlier than another seen before counts
/// as that other: threads that read the clock before they take the lock may come in either order.
/// No value of `now` panics, overflows or admits more than the limit.
///
/// A token bucket is decided in a few nanoseconds, without allocation. A sliding window allocates
/// only while its log grows to the longest it has been.
#[derive(Debug, Clone)]
pub(super) struct RateLimiterCore {
    rate: Rate,
    last_now: Duration,
    state: State,
    /// How often what it remembers was converted: what was taken before is not found after.
    generation: u32,
}

#[derive(Debug, Clone)]
enum State {
    Bucket(RefundableBucket),
    Window(SlidingWindow),
}

impl RateLimiterCore {
    /// A limiter that nobody has used yet: the bucket is full, the window empty.
    ///
    /// # Errors
    ///
    /// What [`RateLimit::check`] finds.
    pub(super) fn new(config: &RateLimiterConfig) -> Result<Self, RateLimiterConfigError> {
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

    /// Implements [`super::RateLimiter::reconfigure`].
    pub(super) fn reconfigure(
        &mut self,
        config: &RateLimiterConfig,
        now: Duration,
    ) -> Result<(), RateLimiterConfigError> {
        config.validate()?;
        self.last_now = self.last_now.max(now);
        let (old, new, now) = (self.rate, Rate::new(config), self.last_now);
        self.rate = new;
        match (&self.state, config.algorithm) {
            (State::Window(_), Algorithm::SlidingWindow) => return Ok(()),
            (State::Bucket(_), Algorithm::TokenBucket) if old.has_same_bucket(&new) => {
                return Ok(());
            }
            _ => {}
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

    /// Implements [`super::RateLimiter::try_acquire`].
    // So that the permit is written where it is kept: to copy it costs more than to decide.
    #[inline(always)]
    pub(super) fn try_acquire(
        &mut self,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        self.last_now = self.last_now.max(now);
        let reservation = match &mut self.state {
            State::Bucket(bucket) => bucket.try_reserve(&self.rate, cost, self.last_now),
            State::Window(window) => window.try_reserve(&self.rate, cost, self.last_now),
        }?;
        let generation = self.generation;
        Ok(Reservation {
            generation,
            ..reservation
        })
    }

    /// Gives back the place of a call that was cancelled before it started.
    ///
    /// Later calls are then decided as if it had never been admitted. Those that were admitted
    /// meanwhile keep their turns, which bounds what a token bucket gets back: a place behind which
    /// others have their turns is kept until those are given back too, and lost if they are used.
    /// It remembers one stretch of such places. A sliding window gets everything back, always.
    ///
    /// Never gives back more than the permit took, nor what time has already brought back. The
    /// permit must come from this limiter. Do not give back what has started: the other side has
    /// seen that call, however it ended.
    #[expect(clippy::needless_pass_by_value, reason = "a permit is given back once")]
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

    /// Whether a new limiter would decide alike from now on.
    pub(super) fn is_idle(&self, now: Duration) -> bool {
        let now = self.last_now.max(now);
        match &self.state {
            State::Bucket(bucket) => bucket.is_idle(&self.rate, now),
            State::Window(window) => window.is_idle(&self.rate, now),
        }
    }

    /// How many permits could be taken at `now` without a wait: for a gauge. Zero while calls wait.
    #[must_use]
    pub(super) fn available(&self, now: Duration) -> u32 {
        let now = self.last_now.max(now);
        match &self.state {
            State::Bucket(bucket) => bucket.available(&self.rate, now),
            State::Window(window) => window.available(&self.rate, now),
        }
    }
}
