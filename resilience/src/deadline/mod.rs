//! Deadline propagation: makes the caller's deadline available to all code that a future runs.
//!
#![doc = include_str!("../../../docs/resilience/deadline.md")]

#[expect(clippy::module_inception, reason = "named after its main type")]
mod deadline;
mod scope;

pub use deadline::Deadline;
pub(crate) use deadline::FAR_FUTURE;
pub(crate) use scope::ScopeGuard;
pub use scope::{Scoped, none};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
