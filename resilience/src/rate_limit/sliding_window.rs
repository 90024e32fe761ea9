//! [`SlidingWindow`]: an exact sliding window, implemented as a log of admitted calls.

use std::collections::VecDeque;
use std::time::Duration;

use super::algorithm_interface::{Meter, Rate, Usage, saturating_duration};
use super::reservation::{RateLimited, Reservation};
use crate::ratio;

/// The calls that start at one instant, with their combined cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    /// The time at which this entry's calls start, in nanoseconds since the clock's origin. It is
    /// in the future for waiting calls.
    start_at: u128,
    cost: u32,
}

/// A log of the calls admitted in the last period and of future reservations, oldest first.
///
/// A call admitted exactly one period ago no longer counts. No interval of one period contains more
/// than `capacity` permits, so the log has at most that many entries for each period that it
/// covers. [`RateLimiterConfig::validate`](super::RateLimiterConfig::validate) bounds the total.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SlidingWindow {
    log: VecDeque<Entry>,
    /// The total cost of all entries in `log`.
    used: u64,
}

impl SlidingWindow {
    /// Returns the used fraction of the window's capacity at `now`, and the time until the last
    /// waiting call starts.
    pub(super) fn usage(&self, rate: &Rate, now: Duration) -> Usage {
        let remaining = self.available(rate, now);
        let last = self.log.back().map_or(0, |last| last.start_at);
        Usage {
            fraction: f64::from(rate.capacity - remaining) / f64::from(rate.capacity),
            backlog: saturating_duration(last.saturating_sub(now.as_nanos())),
        }
    }

    /// Creates a window with the given `usage`, logged as one entry at the time of the latest
    /// reservation.
    pub(super) fn from_usage(usage: Usage, rate: &Rate, now: Duration) -> Self {
        let cost = ratio::ceil_of(usage.fraction, rate.capacity.into()) as u32;
        let start_at = now.as_nanos() + usage.backlog.as_nanos();
        let entry = (cost > 0).then_some(Entry { start_at, cost });
        Self {
            log: entry.into_iter().collect(),
            used: u64::from(cost),
        }
    }

    fn evict_expired(&mut self, rate: &Rate, now: u128) {
        while let Some(oldest) = self.log.front().copied() {
            if oldest.start_at + rate.period > now {
                break;
            }
            self.used -= u64::from(oldest.cost);
            self.log.pop_front();
        }
    }

    /// Returns the earliest time at which `cost` more permits fit, not before any existing
    /// reservation.
    ///
    /// Takes one iteration for each entry that must expire first. That is a single entry, unless
    /// calls are waiting or this call costs more than earlier ones.
    fn earliest_start(&self, rate: &Rate, cost: u32, now: u128) -> u128 {
        let mut start_at = self.log.back().map_or(now, |last| last.start_at.max(now));
        let mut excess = (self.used + u64::from(cost)).saturating_sub(u64::from(rate.capacity));
        for entry in &self.log {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(u64::from(entry.cost));
            start_at = start_at.max(entry.start_at + rate.period);
        }

        start_at
    }
}

impl Meter for SlidingWindow {
    fn reserve(
        &mut self,
        rate: &Rate,
        cost: u32,
        now: Duration,
    ) -> Result<Reservation, RateLimited> {
        let now = now.as_nanos();
        self.evict_expired(rate, now);

        let start_at = self.earliest_start(rate, cost, now);
        let wait = start_at - now;
        if wait > rate.max_wait_nanos {
            let retry_after = saturating_duration(wait);
            return Err(RateLimited::Exhausted { retry_after });
        }

        match self.log.back_mut() {
            Some(last) if last.start_at == start_at => last.cost += cost,
            _ => self.log.push_back(Entry { start_at, cost }),
        }
        self.used += u64::from(cost);

        Ok(Reservation {
            cost,
            delay: saturating_duration(wait),
            position: start_at,
            generation: 0,
        })
    }

    fn refund(&mut self, _rate: &Rate, reservation: &Reservation) {
        let start_at = reservation.position;
        let Ok(index) = self
            .log
            .binary_search_by_key(&start_at, |entry| entry.start_at)
        else {
            return; // The entry has already expired.
        };

        let entry = &mut self.log[index];
        let cost = reservation.cost.min(entry.cost);
        entry.cost -= cost;
        self.used -= u64::from(cost);
        if entry.cost == 0 {
            self.log.remove(index);
        }
    }

    fn is_idle(&self, rate: &Rate, now: Duration) -> bool {
        let now = now.as_nanos();
        self.log
            .back()
            .is_none_or(|last| last.start_at + rate.period <= now)
    }

    fn available(&self, rate: &Rate, now: Duration) -> u32 {
        let now = now.as_nanos();
        if self.log.back().is_some_and(|last| last.start_at > now) {
            return 0; // Waiting calls have precedence.
        }

        self.log
            .iter()
            .rev()
            .take_while(|entry| entry.start_at + rate.period > now)
            .fold(rate.capacity, |remaining, entry| {
                remaining.saturating_sub(entry.cost)
            })
    }
}
