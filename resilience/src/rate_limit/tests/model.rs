//! A reference model of both algorithms that checks a list of admitted calls by brute force.

use std::time::Duration;

use crate::rate_limit::config::Algorithm;
use crate::rate_limit::{RateLimiterConfig, Reservation};

/// The start time and cost of each admitted call, in admission order.
///
/// Times are in ticks of `1 / permits` nanoseconds, because a token bucket's start times can fall
/// between nanoseconds. Delays are rounded up to the next nanosecond.
#[derive(Debug, Clone)]
pub(super) struct Model {
    config: RateLimiterConfig,
    pub(super) admitted: Vec<(u128, u32)>,
}

impl Model {
    pub(super) fn new(config: &RateLimiterConfig) -> Self {
        Self {
            config: config.clone(),
            admitted: Vec::new(),
        }
    }

    fn ticks_per_nano(&self) -> u128 {
        u128::from(self.config.permits)
    }

    /// Returns the delay from `now` until `start_at`, rounded up as the limiter reports it.
    pub(super) fn delay_until(&self, start_at: u128, now: Duration) -> Duration {
        let ticks = start_at - now.as_nanos() * self.ticks_per_nano();
        Duration::from_nanos_u128(ticks.div_ceil(self.ticks_per_nano()))
    }

    /// Returns the start time of `reservation`, in ticks.
    pub(super) fn start_of(&self, reservation: &Reservation, now: Duration) -> u128 {
        let capacity_ticks = u128::from(self.config.capacity()) * self.config.period.as_nanos();
        match self.config.algorithm {
            Algorithm::TokenBucket => reservation
                .position
                .saturating_sub(capacity_ticks)
                .max(now.as_nanos() * self.ticks_per_nano()),
            Algorithm::SlidingWindow => reservation.position * self.ticks_per_nano(),
        }
    }

    /// Returns whether all admitted calls are in order and respect the limit.
    pub(super) fn is_within_limit(&self) -> bool {
        let list = &self.admitted;
        list.is_sorted_by_key(|(at, _)| *at)
            && (0..list.len()).all(|last| self.is_within_limit_at(list, last))
    }

    /// Returns whether the limit holds for every interval that ends with the call at index `last`.
    fn is_within_limit_at(&self, list: &[(u128, u32)], last: usize) -> bool {
        let permits = self.ticks_per_nano();
        let period = self.config.period.as_nanos();

        let capacity = u128::from(self.config.capacity());
        let end = list[last].0;
        let mut sum = 0;
        list[..=last].iter().rev().all(|&(at, cost)| {
            sum += u128::from(cost);
            match self.config.algorithm {
                // sum ≤ burst + time × permits / period
                Algorithm::TokenBucket => sum * period <= capacity * period + (end - at),
                // Calls outside the window do not count.
                Algorithm::SlidingWindow => end - at >= period * permits || sum <= capacity,
            }
        })
    }

    /// Returns the earliest time at which a call of `cost` respects the limit, not before `now` or
    /// the latest admitted call. Returns `None` if that is more than `horizon` nanoseconds ahead.
    pub(super) fn earliest_start(&self, cost: u32, now: Duration, horizon: u128) -> Option<u128> {
        let now = now.as_nanos() * self.ticks_per_nano();
        let from = self.admitted.last().map_or(now, |last| last.0.max(now));
        let mut list = self.admitted.clone();
        list.push((from, cost));

        let last = list.len() - 1;
        (from..=now + horizon * self.ticks_per_nano()).find(|&at| {
            list[last].0 = at;
            self.is_within_limit_at(&list, last)
        })
    }

    pub(super) fn admit(&mut self, cost: u32, at: u128) {
        self.admitted.push((at, cost));
    }

    /// Removes the call with the given `cost` and start time `at`.
    pub(super) fn remove(&mut self, cost: u32, at: u128) {
        let found = self.admitted.iter().rposition(|call| *call == (at, cost));
        self.admitted.remove(found.expect("the call was admitted"));
    }
}
