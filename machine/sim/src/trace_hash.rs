//! [`TraceHasher`]: a deterministic hash of all events in a run.

use std::hash::Hasher;

/// 2^64 divided by the golden ratio. It is odd, and multiplying by it mixes each bit into all
/// higher bits.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A hasher that gives the same result for the same calls in every process and with every
/// toolchain.
///
/// For each word, `hash = (hash.rotate_left(5) ^ word) * MULTIPLIER`. Each step is invertible, so
/// two runs that have diverged keep different hashes.
///
/// It is not resistant to deliberate collisions, which the simulator does not need.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TraceHasher(u64);

impl Hasher for TraceHasher {
    fn finish(&self) -> u64 {
        // Fold in the high bits, which are the best mixed.
        (self.0 ^ (self.0 >> 32)).wrapping_mul(MULTIPLIER)
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }

        for byte in rest {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(5) ^ word).wrapping_mul(MULTIPLIER);
    }

    fn write_u8(&mut self, word: u8) {
        self.write_u64(u64::from(word));
    }

    fn write_u16(&mut self, word: u16) {
        self.write_u64(u64::from(word));
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }
}
