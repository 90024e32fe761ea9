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
    read("VmRSS:")
}

/// Returns the highest resident set size so far, in bytes.
///
/// # Errors
///
/// Fails if `/proc/self/status` cannot be read or has no valid `VmHWM` line.
pub fn peak_bytes() -> Result<u64, BoxError> {
    read("VmHWM:")
}

fn read(label: &str) -> Result<u64, BoxError> {
    let status = fs::read_to_string("/proc/self/status")?;
    let kilobytes = status
        .lines()
        .find_map(|line| line.strip_prefix(label))
        .and_then(|rest| rest.trim().strip_suffix("kB"))
        .ok_or_else(|| format!("/proc/self/status has no {label}"))?;
    Ok(kilobytes.trim().parse::<u64>()? * 1_024)
}
