//! Exponential backoff without jitter.

use std::time::Duration;

/// Doubling any nonzero [`Duration`] this many times saturates it.
const SATURATING_EXPONENT: u32 = 94;

/// Returns `initial` doubled `exponent` times, saturating at [`Duration::MAX`].
///
/// To cap the delay, limit the exponent or the result.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_protocols_core::exponential_backoff;
///
/// let initial = Duration::from_millis(100);
/// assert_eq!(exponential_backoff(initial, 0), initial);
/// assert_eq!(exponential_backoff(initial, 3), Duration::from_millis(800));
/// assert_eq!(exponential_backoff(Duration::from_nanos(1), u32::MAX), Duration::MAX);
/// ```
#[must_use]
pub fn exponential_backoff(initial: Duration, exponent: u32) -> Duration {
    (0..exponent.min(SATURATING_EXPONENT)).fold(initial, |delay, _| delay.saturating_mul(2))
}
