//! Consistency levels and session tokens.

pub(crate) mod external;
mod levels;
mod random_faults;
pub(crate) mod support;
mod tokens;
