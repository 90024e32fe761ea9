//! [`Rate`], the precomputed parameters of a limit, and [`Meter`], the trait of both algorithms.

use std::time::Duration;

use super::config::RateLimiterConfig;
use super::reservation::{RateLimited, Reservation};

const NANOS_PER_SEC: u128 = 1_000_000_000;

/// The precomputed parameters of a validated rate limit, for a token bucket or a sliding window.
///
/// A token bucket measures time in *ticks*. One nanosecond is `permits` ticks, so one permit is
/// replenished every `period.as_nanos()` ticks. Both values are integers, so nothing is rounded and
/// the rate does not drift.
///
/// The arithmetic cannot overflow. A `Duration` is less than 2^94 ns, and `permits` and `burst` are
/// less than 2^32, so every product is less than 2^126, and at most four products are added.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rate {
    /// The permits per period, which is also the number of ticks per nanosecond.
    permits: u128,
    /// The period in nanoseconds, which is also the number of ticks needed to replenish one permit.
    pub(super) period: u128,
    /// The maximum number of permits that can be acquired at once.
    pub(super) capacity: u32,
    /// The number of ticks needed to refill an empty bucket.
    pub(super) capacity_ticks: u128,
    /// The maximum time that a call may wait for its permits, in token bucket ticks.
    pub(super) max_wait_ticks: u128,
    /// The maximum time that a call may wait for its permits, in nanoseconds.
    pub(super) max_wait_nanos: u128,
}

impl Rate {
    /// Precomputes the integer parameters of the rate limit in `config`, which must be valid.
    pub(super) fn new(config: &RateLimiterConfig) -> Self {
        debug_assert!(config.validate().is_ok(), "{config:?} must be valid");

        let permits = u128::from(config.permits);
        let period = config.period.as_nanos();
        let capacity = config.capacity();
        let max_wait_nanos = config.max_wait.as_nanos();
        Self {
            permits,
            period,
            capacity,
            capacity_ticks: u128::from(capacity) * period,
            max_wait_ticks: max_wait_nanos * permits,
            max_wait_nanos,
        }
    }

    pub(super) fn waiting_at_least(self, patience: Duration) -> Self {
        let max_wait_nanos = self.max_wait_nanos.max(patience.as_nanos());
        Self {
            max_wait_ticks: max_wait_nanos * self.permits,
            max_wait_nanos,
            ..self
        }
    }

    /// Returns whether both rates can use the same bucket state, that is, they differ at most in
    /// `max_wait`.
    pub(super) fn has_same_bucket(&self, other: &Self) -> bool {
        self.permits == other.permits
            && self.period == other.period
            && self.capacity_ticks == other.capacity_ticks
    }

    #[inline]
    pub(super) fn to_ticks(self, time: Duration) -> u128 {
        time.as_nanos() * self.permits
    }

    /// Returns the number of ticks needed to replenish `cost` permits.
    #[inline]
    pub(super) fn cost_to_ticks(&self, cost: u32) -> u128 {
        u128::from(cost) * self.period
    }

    /// Converts `ticks` to a duration, rounding up so that a waiting call never starts early.
    pub(super) fn ticks_to_duration(&self, ticks: u128) -> Duration {
        // Both values almost always fit in 64 bits, and a 64-bit division is five times faster.
        match (u64::try_from(ticks), u64::try_from(self.permits)) {
            (Ok(ticks), Ok(permits)) => Duration::from_nanos(ticks.div_ceil(permits)),
            _ => saturating_duration(ticks.div_ceil(self.permits)),
        }
    }

    /// Grants a `cost` of zero and rejects one above the capacity, regardless of the limiter's
    /// state. Returns `None` for any other cost.
    #[inline]
    fn precheck(&self, cost: u32) -> Option<Result<Reservation, RateLimited>> {
        if cost == 0 {
            Some(Ok(Reservation::ZERO_COST))
        } else if cost > self.capacity {
            Some(Err(RateLimited::InsufficientCapacity {
                cost,
                limit: self.capacity,
            }))
        } else {
            None
        }
    }
}

/// How much of a rate limit is in use. Reconfiguration carries this over to a new rate or
/// algorithm.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    /// The fraction of the rate limit's capacity that is used, from 0 to 1.
    pub(super) fraction: f64,
    /// The time until the latest reservation starts.
    pub(super) backlog: Duration,
}

/// Converts `nanos` to a `Duration`, saturating at `Duration::MAX`.
pub(super) fn saturating_duration(nanos: u128) -> Duration {
    let Ok(secs) = u64::try_from(nanos / NANOS_PER_SEC) else {
        return Duration::MAX;
    };
    let nanos = (nanos % NANOS_PER_SEC) as u32;
    Duration::new(secs, nanos)
}

/// The state of a rate limiting algorithm for one limiter or one key. The `Default` value has all
/// permits available. Successive `now` arguments must not decrease.
pub(super) trait Meter: Default {
    /// Reserves `cost` permits, unless the delay would exceed the maximum wait. `cost` must be
    /// between 1 and the capacity.
    fn reserve(
        &mut self,
        rate: &Rate,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited>;

    /// Refunds the reservation of a call that did not start.
    fn refund(&mut self, rate: &Rate, reservation: &Reservation);

    /// Returns whether all permits are replenished at `now`, so that this state can be replaced by
    /// a new one.
    fn is_idle(&self, rate: &Rate, now: Duration) -> bool;

    /// Returns the number of permits that can be acquired at `now` without waiting.
    fn available(&self, rate: &Rate, now: Duration) -> u32;

    #[inline]
    fn try_reserve(
        &mut self,
        rate: &Rate,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        match rate.precheck(cost) {
            Some(result) => result,
            None => self.reserve(rate, cost, now),
        }
    }
}
