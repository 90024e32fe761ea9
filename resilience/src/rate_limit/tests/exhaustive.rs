//! Explores every short sequence of calls, cancellations and clock advances for small limits.

use std::time::Duration;

use super::model::Model;
use super::{limiter, ns};
use crate::rate_limit::state_machine::RateLimiterCore;
use crate::rate_limit::{RateLimiterConfig, Reservation};

/// The number of steps in each sequence. Each step has up to 9 choices.
const DEPTH: usize = 6;

/// A node of the search. `Reservation` is not `Clone`, so `duplicate` copies its fields.
struct SearchState {
    limiter: RateLimiterCore,
    model: Model,
    held: Vec<(u128, Reservation)>,
    now: Duration,
}

impl SearchState {
    fn duplicate(&self) -> Self {
        let duplicate = |reservation: &Reservation| Reservation { ..*reservation };
        Self {
            limiter: self.limiter.clone(),
            model: self.model.clone(),
            held: self
                .held
                .iter()
                .map(|(start_at, reservation)| (*start_at, duplicate(reservation)))
                .collect(),
            now: self.now,
        }
    }

    fn call(mut self, cost: u32, was_cancelled: bool, config: &RateLimiterConfig) -> Self {
        let result = self.limiter.try_acquire(cost, self.now);
        // A token bucket may lose out-of-order refunds, so it matches the model exactly only until
        // the first cancellation.
        if !was_cancelled {
            let start_at = self
                .model
                .earliest_start(cost, self.now, 100)
                .expect("the start time is within the horizon");

            let wait = self.model.delay_until(start_at, self.now);
            match &result {
                Ok(reservation) => assert_eq!(reservation.delay(), wait),
                Err(error) => assert_eq!(error.retry_after(), Some(wait)),
            }

            assert_eq!(result.is_ok(), wait <= config.max_wait);
        }

        if let Ok(reservation) = result {
            let start_at = self.model.start_of(&reservation, self.now);
            self.model.admit(cost, start_at);
            self.held.push((start_at, reservation));
        }

        self
    }

    fn cancel(mut self, index: usize) -> Self {
        let (start_at, reservation) = self.held.remove(index);
        self.model.remove(reservation.cost(), start_at);
        self.limiter.refund(reservation, self.now);
        self
    }
}

/// Explores all sequences of `depth` steps from `state` and returns their number.
fn explore(
    state: &SearchState,
    was_cancelled: bool,
    depth: usize,
    config: &RateLimiterConfig,
) -> usize {
    assert!(
        state.model.is_within_limit(),
        "{:?} of {config:?}",
        state.model.admitted
    );

    if depth == 0 {
        return 1;
    }

    let mut runs = 0;
    for cost in 1..=config.capacity().min(2) {
        let next = state.duplicate().call(cost, was_cancelled, config);
        runs += explore(&next, was_cancelled, depth - 1, config);
    }

    for nanos in [1, 3] {
        let mut next = state.duplicate();
        next.now += ns(nanos);
        runs += explore(&next, was_cancelled, depth - 1, config);
    }

    for index in 0..state.held.len() {
        let next = state.duplicate().cancel(index);
        runs += explore(&next, true, depth - 1, config);
    }

    runs
}

#[test]
fn all_short_sequences_respect_limit() {
    let mut runs = 0;
    for (permits, period) in [(1, 2), (2, 3), (3, 2)] {
        let config = RateLimiterConfig::per(permits, ns(period));
        for max_wait in [0, 5] {
            let config = config.clone().max_wait(ns(max_wait));
            for config in [
                config.clone().burst(1),
                config.clone().burst(2),
                config.sliding_window(),
            ] {
                let start = SearchState {
                    limiter: limiter(&config),
                    model: Model::new(&config),
                    held: Vec::new(),
                    now: Duration::ZERO,
                };
                runs += explore(&start, false, DEPTH, &config);
            }
        }
    }

    assert!(runs > 50_000, "expected over 50,000 runs, got {runs}");
}
