//! [`TokenBucket`], implemented with GCRA, and [`RefundableBucket`], which adds out-of-order
//! refunds.

use std::ops::Range;
use std::time::Duration;

use super::algorithm_interface::{Meter, Rate, Usage};
use super::reservation::{RateLimited, Reservation};
use crate::ratio;

/// A token bucket that uses the virtual scheduling algorithm of GCRA (ITU-T I.371, annex A).
///
/// The only state is the *theoretical arrival time*: the time at which the bucket is full again, in
/// ticks of its [`Rate`]. If it is in the past, the bucket is full. If it is more than
/// `capacity_ticks` ahead, future permits are already reserved for waiting calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TokenBucket {
    full_at: u128,
}

impl Meter for TokenBucket {
    #[inline]
    fn reserve(
        &mut self,
        rate: &Rate,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        let now = rate.to_ticks(now);
        let full_at = self.full_at.max(now) + rate.cost_to_ticks(cost);
        let burst_limit = now + rate.capacity_ticks;
        if full_at <= burst_limit {
            self.full_at = full_at;
            return Ok(Reservation {
                cost,
                delay: Duration::ZERO,
                position: full_at,
                generation: 0,
            });
        }

        let wait_ticks = full_at - burst_limit;
        let delay = rate.ticks_to_duration(wait_ticks);
        if wait_ticks > rate.max_wait_ticks {
            return Err(RateLimited::Exhausted { retry_after: delay });
        }

        self.full_at = full_at;
        Ok(Reservation {
            cost,
            delay,
            position: full_at,
            generation: 0,
        })
    }

    /// Refunds `reservation` only if it is the latest one. Otherwise later reservations already
    /// have their start times, and reusing the refunded permits at those times could exceed the
    /// limit.
    fn refund(&mut self, rate: &Rate, reservation: &Reservation) {
        if self.full_at == reservation.position {
            self.full_at = reserved_range(rate, reservation).start;
        }
    }

    fn is_idle(&self, rate: &Rate, now: Duration) -> bool {
        self.full_at <= rate.to_ticks(now)
    }

    fn available(&self, rate: &Rate, now: Duration) -> u32 {
        let now = rate.to_ticks(now);
        let deficit = self.full_at.max(now) - now;
        let permits = rate.capacity_ticks.saturating_sub(deficit) / rate.period;
        u32::try_from(permits).unwrap_or(rate.capacity)
    }
}

/// Returns the range of ticks during which the permits of `reservation` are replenished. Making the
/// reservation moved the bucket's `full_at` from the start of this range to its end.
fn reserved_range(rate: &Rate, reservation: &Reservation) -> Range<u128> {
    let end = reservation.position;
    let start = end.saturating_sub(rate.cost_to_ticks(reservation.cost));
    start..end
}

/// A token bucket that supports refunds in any order.
///
/// Calls that wait together are often canceled together, oldest first. A plain `TokenBucket` would
/// refund only the last of them. This type tracks one contiguous range of refunded reservations,
/// and applies it once all later reservations have been refunded too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RefundableBucket {
    bucket: TokenBucket,
    /// The refunded reservations that `bucket` still counts because later ones are outstanding, as
    /// a span of time in ticks. Empty if there are none.
    pending_refund: Range<u128>,
}

impl RefundableBucket {
    /// Returns the used fraction of the bucket's capacity at `now`, and the time until the last
    /// waiting call starts.
    pub(super) fn usage(&self, rate: &Rate, now: Duration) -> Usage {
        let now = rate.to_ticks(now);
        let deficit = self.bucket.full_at.max(now) - now;
        let wait_ticks = deficit.saturating_sub(rate.capacity_ticks);
        Usage {
            fraction: deficit.min(rate.capacity_ticks) as f64 / rate.capacity_ticks as f64,
            backlog: rate.ticks_to_duration(wait_ticks),
        }
    }

    /// Creates a bucket that has the given `usage` at `now`.
    pub(super) fn from_usage(usage: Usage, rate: &Rate, now: Duration) -> Self {
        // The products cannot overflow; see `Rate`. The `f64` error is about 10^-15 of the burst.
        let deficit = ratio::ceil_of(usage.fraction, rate.capacity_ticks as f64) as u128;
        let full_at =
            rate.to_ticks(now) + deficit.min(rate.capacity_ticks) + rate.to_ticks(usage.backlog);
        Self {
            bucket: TokenBucket { full_at },
            pending_refund: 0..0,
        }
    }
}

impl Meter for RefundableBucket {
    #[inline]
    fn reserve(
        &mut self,
        rate: &Rate,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        self.bucket.reserve(rate, cost, now)
    }

    fn refund(&mut self, rate: &Rate, reservation: &Reservation) {
        let reserved = reserved_range(rate, reservation);
        let full_at = &mut self.bucket.full_at;
        let pending_refund = &mut self.pending_refund;

        if reserved.end == *full_at {
            *full_at = reserved.start;
        } else if reserved.end > *full_at {
            return; // The reservation is not from this bucket.
        } else if reserved.end == pending_refund.start {
            pending_refund.start = reserved.start;
        } else if reserved.start == pending_refund.end {
            pending_refund.end = reserved.end;
        } else if reserved.end > pending_refund.end {
            *pending_refund = reserved; // Keep the later range, which may yet reach `full_at`.
        }

        if pending_refund.end == *full_at {
            *full_at = pending_refund.start;
            *pending_refund = 0..0;
        }
    }

    fn is_idle(&self, rate: &Rate, now: Duration) -> bool {
        self.bucket.is_idle(rate, now)
    }

    fn available(&self, rate: &Rate, now: Duration) -> u32 {
        self.bucket.available(rate, now)
    }
}
