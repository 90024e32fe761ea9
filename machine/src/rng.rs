//! The seeded random number generator of state machines and the simulator.

use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// A deterministic random number generator that can be part of a hashable state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeededRng(ChaCha8Rng);

impl SeededRng {
    /// Creates a generator from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    /// Returns a uniformly distributed `u32`.
    pub fn next_u32(&mut self) -> u32 {
        self.0.next_u32()
    }

    /// Returns a uniformly distributed `u64`.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns `true` with the given `probability`. Does not advance the generator if `probability`
    /// is zero.
    pub fn random_bool(&mut self, probability: f64) -> bool {
        probability > 0.0 && self.random_fraction() < probability
    }

    /// Returns a uniformly distributed number in `[0, 1)`.
    pub fn random_fraction(&mut self) -> f64 {
        // An `f64` has 53 bits of precision.
        (self.0.next_u64() >> 11) as f64 * (-53_f64).exp2()
    }

    /// Returns a random integer in `0..bound`, or 0 if `bound` is 0.
    pub fn random_below(&mut self, bound: u64) -> u64 {
        // The bias of multiply-and-shift is too small to affect any run.
        ((u128::from(self.0.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a random duration in `range`, or `range.start` if the range is empty.
    pub fn duration_in(&mut self, range: &Range<Duration>) -> Duration {
        let span = range.end.saturating_sub(range.start).as_nanos() as u64;
        if span == 0 {
            return range.start;
        }

        range.start + Duration::from_nanos(self.random_below(span))
    }

    /// Returns a random duration between zero and `max`, inclusive.
    pub fn duration_up_to(&mut self, max: Duration) -> Duration {
        max.mul_f64(f64::from(self.0.next_u32()) / f64::from(u32::MAX))
    }
}

impl From<ChaCha8Rng> for SeededRng {
    fn from(rng: ChaCha8Rng) -> Self {
        Self(rng)
    }
}

impl Hash for SeededRng {
    /// Hashes only the stream position, which distinguishes the states of one run.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.get_word_pos().hash(state);
    }
}
