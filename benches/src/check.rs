//! The check that comes before every figure.

use std::error::Error;

/// Why there is no figure. A benchmark has nobody who could act on the kind of an error, so its
/// text is all that is kept.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// Work that came out wrong has no figure.
///
/// # Errors
///
/// The two numbers differ.
pub fn check_eq(label: &str, actual: u64, expected: u64) -> Result<(), BoxError> {
    if actual == expected {
        Ok(())
    } else {
        Err(format!("{label}: {actual}, and it should be {expected}").into())
    }
}
