//! Fibonacci hashing (Knuth, TAOCP vol. 3, 6.4), for keys that no peer can choose.

/// Spreads `key` over the high bits of the result.
#[inline]
pub(crate) const fn hash(key: u64) -> u64 {
    key.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Maps `address` to one of `slots`, a power of two. The address is hashed, because alignment makes
/// the low bits of all addresses identical.
#[inline]
pub(crate) const fn slot_of(address: usize, slots: usize) -> usize {
    debug_assert!(slots.is_power_of_two(), "`slots` must be a power of two");
    (hash(address as u64) >> (u64::BITS - slots.ilog2())) as usize
}
