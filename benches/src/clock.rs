//! The benchmarks' single point of access to the system clock.

use std::time::Instant;

/// Reads the monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "benchmarks measure real time and never run under a paused clock"
)]
pub fn now() -> Instant {
    Instant::now()
}
