//! The results of acquiring permits: [`Reservation`] and [`RateLimited`].

use std::time::Duration;

use thiserror::Error;

/// A reservation of permits that allows a call to start now or after a delay.
///
/// The permits are consumed when the call starts. Dropping a reservation does not return them. If
/// the call is canceled before it starts, pass the reservation to
/// [`refund`](super::RateLimiter::refund).
#[derive(Debug, PartialEq, Eq)]
#[must_use = "wait for the reservation's `delay` before the call, or pass it to `refund`"]
pub struct Reservation {
    pub(super) cost: u32,
    pub(super) delay: Duration,
    /// The value that identifies this reservation for a refund: the time at which it leaves a token
    /// bucket full again, or its start time in a sliding window log.
    pub(super) position: u128,
    /// The limiter's `generation` when the reservation was made. If reconfiguration has rebuilt the
    /// bucket or window since, or its key was evicted, the two differ and a refund is ignored.
    pub(super) generation: u32,
}

impl Reservation {
    /// The reservation for a call with a cost of zero.
    pub(super) const ZERO_COST: Self = Self {
        cost: 0,
        delay: Duration::ZERO,
        position: 0,
        generation: 0,
    };

    /// Returns how long to wait before starting the call, or zero if it may start immediately.
    ///
    /// The permits are already reserved, so later calls cannot take them. The delay is measured
    /// from the time of the reservation, or from the latest time that the limiter had seen if that
    /// is later.
    #[must_use]
    pub const fn delay(&self) -> Duration {
        self.delay
    }

    /// Returns the number of reserved permits.
    #[must_use]
    pub const fn cost(&self) -> u32 {
        self.cost
    }
}

/// The error returned when a rate limiter rejects a call. The call did not start and consumed no
/// permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[doc(alias = "RequestNotPermitted")]
#[doc(alias = "RateLimiterRejectedException")]
#[non_exhaustive]
pub enum RateLimited {
    /// The rate limit is exhausted, and the call would have to wait longer than `max_wait`.
    #[error("rate limit exceeded: retry after {retry_after:?}")]
    Exhausted {
        /// The time until the call could start without waiting, if no other call is admitted first.
        retry_after: Duration,
    },
    /// The call costs more permits than can ever be acquired at once, so a retry cannot succeed.
    /// Split the call, or raise the burst of a token bucket or the permits of a sliding window.
    #[error(
        "call cost of {cost} permits exceeds the rate limiter's capacity of {limit}: split the \
         call or raise the capacity"
    )]
    InsufficientCapacity {
        /// The number of rate limit permits that the rejected call requested.
        cost: u32,
        /// The rate limiter's capacity, which the call's cost exceeds: the burst of a token bucket,
        /// the permits per period of a sliding window, or the `max_cost` of a leased limiter.
        limit: u32,
    },
    /// A [`KeyedRateLimiter`](super::KeyedRateLimiter) has no room for the call's key, because the
    /// other keys are active. Retry later, or raise the number of keys.
    #[error("rate limiter has no room for a key beyond its {capacity} active keys: allow more")]
    TooManyKeys {
        /// The number of keys that the rate limiter can track.
        capacity: usize,
    },
}

impl RateLimited {
    /// Returns the time until the rejected call could start without waiting, or `None` if its cost
    /// exceeds the rate limiter's capacity or there is no room for its key.
    #[must_use]
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Exhausted { retry_after } => Some(*retry_after),
            Self::InsufficientCapacity { .. } | Self::TooManyKeys { .. } => None,
        }
    }
}
