//! Actor failures, and the conversion of panics in user code into failures.

#[expect(clippy::module_inception, reason = "named after its main type")]
mod failure;
pub mod panic;

#[cfg(feature = "remote")]
pub(crate) use failure::MAX_CHAIN_LEN;
pub use failure::{ActorResult, Failure};
pub(crate) use panic::{catch_panic, suppress_panic};
