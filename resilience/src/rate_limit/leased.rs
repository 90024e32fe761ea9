//! [`LeasedRateLimiter`]: a rate limiter whose permits are supplied in batches.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::reservation::{RateLimited, Reservation};
use crate::clock::CachedNow;
use crate::lock_backoff::lock_with_backoff;

/// A rate limiter that does not replenish its own permits. A background task leases them in batches
/// from a limit that several processes share, so that no call waits for the network.
///
/// `Cluster::rate_limiter` in `greenroom` creates one. Add it to any number of pipelines with
/// [`leased_rate_limit`](crate::pipeline::PipelineBuilder::leased_rate_limit).
///
/// Clones share their permits, and compare equal.
#[derive(Debug, Clone)]
pub struct LeasedRateLimiter(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    max_cost: u32,
    retry_after: Duration,
    lease: Mutex<Lease>,
}

#[derive(Debug)]
struct Lease {
    available: u32,
    expires_at: Instant,
    admitted: u64,
    rejected: u64,
}

/// The result of [`LeasedRateLimiter::take_usage`]. All fields count permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseUsage {
    /// The cost of the calls that were admitted since the previous report.
    pub admitted: u64,
    /// The cost of the calls that were rejected for lack of permits since the previous report.
    pub rejected: u64,
    /// The permits that were removed from the limiter, which the supplier may use elsewhere.
    pub withdrawn: u32,
    /// The permits that remain in the limiter.
    pub available: u32,
}

impl LeasedRateLimiter {
    /// Consumes `cost` permits if they are available. A `cost` of 0 always succeeds.
    ///
    /// # Errors
    ///
    /// On error, no permits are consumed and the call must not start:
    ///
    /// - [`Exhausted`](RateLimited::Exhausted): too few permits are left. The next batch may or may
    ///   not have enough.
    /// - [`InsufficientCapacity`](RateLimited::InsufficientCapacity): `cost` can never be admitted.
    pub fn try_acquire(&self, cost: u32) -> Result<(), RateLimited> {
        self.reserve_into(cost, &mut CachedNow::default(), &mut None)
    }

    /// Returns the number of permits that can be acquired now.
    #[must_use]
    pub fn available(&self) -> u32 {
        self.lease(&mut CachedNow::default()).available
    }

    /// Consumes `cost` permits, and stores the reservation for a refund in `slot`.
    #[inline(never)]
    pub(crate) fn reserve_into(
        &self,
        cost: u32,
        now: &mut CachedNow,
        slot: &mut Option<Reservation>,
    ) -> Result<(), RateLimited> {
        let limit = self.0.max_cost;
        let retry_after = self.0.retry_after;
        if cost > limit {
            return Err(RateLimited::InsufficientCapacity { cost, limit });
        }

        let mut lease = self.lease(now);
        if cost > lease.available {
            lease.rejected = lease.rejected.saturating_add(cost.into());
            return Err(RateLimited::Exhausted { retry_after });
        }

        lease.available -= cost;
        lease.admitted = lease.admitted.saturating_add(cost.into());
        *slot = Some(Reservation {
            cost,
            ..Reservation::ZERO_COST
        });

        Ok(())
    }

    /// Returns the `cost` of a call that never reached the service.
    #[inline(never)]
    pub(crate) fn refund(&self, cost: u32) {
        let mut lease = lock_with_backoff(&self.0.lease);
        lease.available = lease.available.saturating_add(cost);
        lease.admitted = lease.admitted.saturating_sub(cost.into());
    }

    /// Locks the lease, and discards its permits if it has expired.
    #[inline]
    fn lease(&self, now: &mut CachedNow) -> MutexGuard<'_, Lease> {
        let now = now.instant();
        let mut lease = lock_with_backoff(&self.0.lease);
        if now >= lease.expires_at {
            lease.available = 0;
        }

        lease
    }
}

impl LeasedRateLimiter {
    /// Creates a limiter without permits. It never admits a call that costs more than `max_cost`,
    /// and tells other rejected calls to retry after `retry_after`, which should be the interval
    /// between batches.
    #[must_use]
    #[doc(hidden)]
    pub fn new(max_cost: u32, retry_after: Duration) -> Self {
        Self(Arc::new(Inner {
            max_cost,
            retry_after,
            lease: Mutex::new(Lease {
                available: 0,
                expires_at: Instant::now(),
                admitted: 0,
                rejected: 0,
            }),
        }))
    }

    /// Adds `permits`, saturating at `u32::MAX`, and renews the lease: all unused permits expire
    /// `ttl` from now. Permits that have already expired are not restored.
    #[doc(hidden)]
    pub fn supply(&self, permits: u32, ttl: Duration) {
        let mut now = CachedNow::default();
        let mut lease = self.lease(&mut now);
        lease.available = lease.available.saturating_add(permits);
        lease.expires_at = now.deadline_after(ttl);
    }

    /// Withdraws the permits in excess of `keep`, and returns the usage since the previous call.
    #[must_use = "the withdrawn permits are lost unless they are supplied again"]
    #[doc(hidden)]
    pub fn take_usage(&self, keep: u32) -> LeaseUsage {
        let mut lease = self.lease(&mut CachedNow::default());
        let withdrawn = lease.available.saturating_sub(keep);
        lease.available -= withdrawn;

        LeaseUsage {
            admitted: std::mem::take(&mut lease.admitted),
            rejected: std::mem::take(&mut lease.rejected),
            withdrawn,
            available: lease.available,
        }
    }
}

impl PartialEq for LeasedRateLimiter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
