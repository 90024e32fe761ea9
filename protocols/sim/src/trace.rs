//! [`Trace`]: a number that stands for a whole run.

use std::hash::Hasher;

/// 2^64 divided by the golden ratio, odd: it spreads each bit over all that are higher.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A hash that is the same in each process and with each toolchain, for the same calls: for each
/// word, `hash = (hash.rotate_left(5) ^ word) * MULTIPLIER`. Each step can be undone, so two runs that
/// have differed once go on to differ.
///
/// It does not stand up to somebody who looks for two runs with the same hash; nobody does.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TraceHasher(u64);

impl Hasher for TraceHasher {
    fn finish(&self) -> u64 {
        // The highest bits are the best mixed ones.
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
