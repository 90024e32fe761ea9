//! Deadline propagation: makes the caller's deadline available to all code that a future runs.
//!
#![doc = include_str!("../../docs/deadline.md")]

mod instant;
mod scope;

pub use instant::Deadline;
pub(crate) use instant::FAR_FUTURE;
pub(crate) use scope::ScopeGuard;
pub use scope::{Scoped, none};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
