//! Savina's random number generator, which reproduces the message pattern of other implementations.

/// A 16-bit linear congruential generator with the suite's constants.
#[derive(Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a number in `0..bound`.
    pub(crate) fn next_below(&mut self, bound: usize) -> usize {
        self.0 = (self.0 * 1_309 + 13_849) & 0xffff;
        self.0 as usize % bound
    }
}
