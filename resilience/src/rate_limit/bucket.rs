//! [`Bucket`]: a token bucket as GCRA; [`Queue`]: one that forgives cancelled waits.

use std::ops::Range;
use std::time::Duration;

use super::rate::{Meter, Rate, Usage};
use super::reservation::{RateLimited, Reservation};

/// A token bucket, by the virtual scheduling of GCRA (ITU-T I.371, annex A).
///
/// The one number is the instant at which the bucket is full again, in ticks of its [`Rate`]: the
/// *theoretical arrival time*. In the past it means a full bucket, and more than `depth` ahead one
/// whose permits are reserved already, for calls that wait.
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

    /// All of it if no call was admitted after this one, else nothing: the turns after it are given
    /// away, and a permit that came back behind them could be taken together with theirs.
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

/// The ticks by which a permit has put off the instant at which its bucket is full.
fn reserved_range(rate: &Rate, reservation: &Reservation) -> Range<u128> {
    reservation.position
        - rate
            .cost_to_ticks(reservation.cost)
            .min(reservation.position)..reservation.position
}

/// A bucket whose waiting calls may be cancelled in any order.
///
/// Calls that wait together often give up together, the first of them first. The bucket alone would
/// then keep all turns but the last as used. This one remembers one stretch of turns that were
/// given back behind others, and returns it as a whole once the calls after it are gone too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RefundableBucket {
    bucket: TokenBucket,
    /// Given back, and still counted in `bucket`. Empty if there is none.
    pending_refund: Range<u128>,
}

impl RefundableBucket {
    /// How much of it is used, whatever the rate.
    pub(super) fn usage(&self, rate: &Rate, now: Duration) -> Usage {
        let now = rate.to_ticks(now);
        let deficit = self.bucket.full_at.max(now) - now;
        let wait_ticks = deficit.saturating_sub(rate.capacity_ticks);
        Usage {
            fraction: deficit.min(rate.capacity_ticks) as f64 / rate.capacity_ticks as f64,
            backlog: rate.ticks_to_duration(wait_ticks),
        }
    }

    /// One of which so much is used.
    pub(super) fn from_usage(usage: Usage, rate: &Rate, now: Duration) -> Self {
        // No product overflows: see `Rate`. An `f64` is exact to a part in 10^15 of the burst.
        let deficit = (usage.fraction * rate.capacity_ticks as f64).ceil() as u128;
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
        let (full_at, pending_refund) = (&mut self.bucket.full_at, &mut self.pending_refund);
        if reserved.end == *full_at {
            *full_at = reserved.start;
        } else if reserved.end > *full_at {
            return; // not from here
        } else if reserved.end == pending_refund.start {
            pending_refund.start = reserved.start;
        } else if reserved.start == pending_refund.end {
            pending_refund.end = reserved.end;
        } else if reserved.end > pending_refund.end {
            *pending_refund = reserved; // of two gaps the later one may yet reach the end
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
