//! The benchmarks' single point of access to the system clock.

use std::fs;
use std::time::{Duration, Instant};

use crate::check::BoxError;

/// Reads the monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "benchmarks measure real time and never run under a paused clock"
)]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns the user and system CPU time of all threads of this process, in steps of 10 ms.
///
/// # Errors
///
/// Fails if `/proc/self/stat` cannot be read or parsed.
pub fn cpu_time() -> Result<Duration, BoxError> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    // The second field is the program's name in parentheses, which can contain spaces.
    let (_, fields) = stat.rsplit_once(')').ok_or("/proc/self/stat is invalid")?;
    let mut ticks = 0;
    for field in fields.split_whitespace().skip(11).take(2) {
        ticks += field.parse::<u64>()?;
    }

    Ok(Duration::from_millis(10 * ticks))
}
