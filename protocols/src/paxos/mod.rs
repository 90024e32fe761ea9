//! A write-once register: consensus on one value by single-decree Paxos.

mod error;
mod handle;
mod host;

#[cfg(test)]
mod golden_tests;

pub use error::{PaxosError, StartError};
pub use handle::{MAX_VALUE_SIZE, PaxosRegister, PaxosRegisterExt};

/// The guide to this module.
///
#[doc = include_str!("../../../docs/protocols/paxos.md")]
pub mod guide {}
