//! [`Violation`]: the error returned by checkers.

use std::error::Error;
use std::fmt;

/// A description of a violated property. `Debug` prints the same text as `Display`, so the panic
/// message of `unwrap()` is readable.
#[derive(Clone, PartialEq, Eq)]
pub struct Violation(pub(crate) String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for Violation {}
