//! Draws from a seeded generator.

use std::ops::Range;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// All chance of one world.
#[derive(Debug, Clone)]
pub(crate) struct SeededRng(ChaCha8Rng);

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub(crate) fn next_seed(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// True with this probability. Draws nothing where there is nothing to decide.
    pub(crate) fn random_bool(&mut self, probability: f64) -> bool {
        probability > 0.0 && self.random_fraction() < probability
    }

    /// From 0 to 1, without 1.
    pub(crate) fn random_fraction(&mut self) -> f64 {
        (self.0.next_u64() >> 11) as f64 * (-53_f64).exp2()
    }

    /// A whole number below this one; 0, if there is none.
    pub(crate) fn random_below(&mut self, bound: u64) -> u64 {
        // The bias of a multiplication is far below what any run could show.
        ((u128::from(self.0.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// A time out of the range; its start, if the range is empty.
    pub(crate) fn duration_in(&mut self, range: &Range<Duration>) -> Duration {
        let span = range.end.saturating_sub(range.start).as_nanos() as u64;
        if span == 0 {
            return range.start;
        }
        range.start + Duration::from_nanos(self.random_below(span))
    }
}
