//! Verification of benchmark results.

use std::error::Error;

/// An error that invalidates a measurement. Benchmarks only print errors, so the type is erased.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// Checks that a benchmark produced the expected value. `label` names the value in the error.
///
/// # Errors
///
/// Fails if `actual` differs from `expected`.
pub fn check_eq(label: &str, actual: u64, expected: u64) -> Result<(), BoxError> {
    if actual == expected {
        Ok(())
    } else {
        Err(format!("{label}: expected {expected}, got {actual}").into())
    }
}
