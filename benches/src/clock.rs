//! The benchmarks' single point of access to the system clock.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::check::BoxError;

/// Reads the monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "benchmarks measure real time and never run under a paused clock"
)]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns the user and system CPU time of all threads of this process.
///
/// # Errors
///
/// Fails if the operating system reports a negative time.
pub fn cpu_time() -> Result<Duration, BoxError> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}
