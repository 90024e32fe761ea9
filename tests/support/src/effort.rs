//! How many seeds and cases a test tries. `cargo test` tries a tenth of them, so that it stays
//! quick, and the feature `long` all.

use std::ops::Range;

/// Whether the tests try all their seeds. Only then can one require that rare events have happened.
pub const IS_FULL: bool = cfg!(feature = "long");

const DIVISOR: u32 = if IS_FULL { 1 } else { 10 };

/// Returns the first of `all` seeds, at least one.
pub const fn seeds(all: Range<u64>) -> Range<u64> {
    let count = (all.end - all.start).div_ceil(DIVISOR as u64);
    all.start..all.start + count
}

/// Returns how many of `all` cases to try, at least one.
pub const fn cases(all: u32) -> u32 {
    all.div_ceil(DIVISOR)
}
