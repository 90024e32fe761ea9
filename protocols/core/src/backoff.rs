//! Exponential backoff, and jitter for it.

use std::time::Duration;

/// Doubling any nonzero [`Duration`] this many times saturates it.
const SATURATING_EXPONENT: u32 = 94;

/// Returns `initial` doubled `exponent` times, saturating at [`Duration::MAX`].
///
/// To cap the delay, limit the exponent or the result.
pub(crate) fn exponential_backoff(initial: Duration, exponent: u32) -> Duration {
    (0..exponent.min(SATURATING_EXPONENT)).fold(initial, |delay, _| delay.saturating_mul(2))
}

/// Returns a duration between half of `mean` and one and a half times it, as chosen by `random`.
pub(crate) fn jittered(mean: Duration, random: u64) -> Duration {
    let spread = (mean.as_nanos() * u128::from(random as u32)) >> u32::BITS;
    (mean / 2).saturating_add(Duration::from_nanos_u128(spread))
}
