//! Fibonacci hashing (Knuth, TAOCP vol. 3, 6.4), for keys that no peer can choose.

/// Spreads `key` over the high bits of the result.
#[inline]
pub(crate) const fn hash(key: u64) -> u64 {
    key.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Maps `address` to one of `slots`, a power of two. Its low bits would not do, because alignment
/// makes them identical.
#[inline]
pub(crate) const fn slot_of(address: usize, slots: usize) -> usize {
    (hash(address as u64) >> (u64::BITS - slots.ilog2())) as usize
}
