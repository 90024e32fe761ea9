//! Reads the resident set size (RSS) of this process.

use std::fs;

use crate::check::BoxError;

/// Returns the resident set size in bytes. Reads `VmRSS` from `/proc/self/status`, which, unlike
/// `/proc/self/statm`, does not require knowing the page size.
///
/// # Errors
///
/// Fails if the file cannot be read or has no valid `VmRSS` line.
pub fn bytes() -> Result<u64, BoxError> {
    let status = fs::read_to_string("/proc/self/status")?;
    let kilobytes = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .and_then(|rest| rest.trim().strip_suffix("kB"))
        .ok_or("/proc/self/status has no VmRSS")?;
    Ok(kilobytes.trim().parse::<u64>()? * 1_024)
}
