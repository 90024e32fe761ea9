//! [`SeededRng`]: a seeded generator, as part of a state.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

/// A seeded generator, as part of a state that can be hashed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SeededRng(pub(crate) ChaCha8Rng);

impl SeededRng {
    /// A time up to this one.
    pub(crate) fn duration_up_to(&mut self, max: Duration) -> Duration {
        max.mul_f64(f64::from(self.0.next_u32()) / f64::from(u32::MAX))
    }
}

impl Hash for SeededRng {
    /// How much was drawn tells states of one run apart.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.get_word_pos().hash(state);
    }
}
