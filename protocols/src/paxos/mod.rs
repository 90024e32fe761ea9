//! A write-once register: consensus on one value by single-decree Paxos.
//!
//! `greenroom::paxos` re-exports the stable items, and has an overview and an example. The guide is
//! `docs/cluster/paxos.md` in the repository.

mod error;
mod handle;
mod host;

#[cfg(test)]
mod golden_tests;

pub use error::{PaxosError, StartError};
pub use handle::{MAX_VALUE_SIZE, PaxosRegister, PaxosRegisterExt};
