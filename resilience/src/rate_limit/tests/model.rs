//! The two kinds of limit by their definitions: a list of what was admitted, and a search.

use std::time::Duration;

use crate::rate_limit::config::Algorithm;
use crate::rate_limit::{RateLimiterConfig, Reservation};

/// What was admitted, with the instant of its turn, in the order of the calls.
///
/// Instants are counted in parts of a nanosecond, as many as there are permits: a bucket's turns
/// lie between nanoseconds, and whoever waits is told the next whole one.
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

    /// How long from `now` until the instant, as a caller is told.
    pub(super) fn delay_until(&self, start_at: u128, now: Duration) -> Duration {
        let ticks = start_at - now.as_nanos() * self.ticks_per_nano();
        Duration::from_nanos_u128(ticks.div_ceil(self.ticks_per_nano()))
    }

    /// The instant for which a permit was given.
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

    /// Whether the limit's law holds for all that was admitted.
    pub(super) fn is_within_limit(&self) -> bool {
        let list = &self.admitted;
        list.is_sorted_by_key(|(at, _)| *at)
            && (0..list.len()).all(|last| self.is_within_limit_at(list, last))
    }

    /// Whether the law holds for every stretch that ends with the given call.
    fn is_within_limit_at(&self, list: &[(u128, u32)], last: usize) -> bool {
        let (permits, period) = (self.ticks_per_nano(), self.config.period.as_nanos());
        let capacity = u128::from(self.config.capacity());
        let end = list[last].0;
        let mut sum = 0;
        list[..=last].iter().rev().all(|&(at, cost)| {
            sum += u128::from(cost);
            match self.config.algorithm {
                // sum ≤ burst + time × permits / period
                Algorithm::TokenBucket => sum * period <= capacity * period + (end - at),
                // What is older than the window does not count.
                Algorithm::SlidingWindow => end - at >= period * permits || sum <= capacity,
            }
        })
    }

    /// The first instant, from now or the last turn on, at which the law admits the call. `None`
    /// if it is more than so many nanoseconds ahead.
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

    /// Takes back one call of the list.
    pub(super) fn remove(&mut self, cost: u32, at: u128) {
        let found = self.admitted.iter().rposition(|call| *call == (at, cost));
        self.admitted.remove(found.expect("it was admitted"));
    }
}
