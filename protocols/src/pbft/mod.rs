//! State machine replication that tolerates Byzantine faults, with PBFT.
//!
//! `greenroom::pbft` re-exports the stable items, and has an overview and an example. The guide is
//! `docs/cluster/pbft.md` in the repository.

mod config;
mod error;
mod handle;
mod host;
mod keys;
mod service;

#[cfg(test)]
mod golden_tests;

pub use config::PbftConfig;
pub use error::{PbftError, StartError};
#[doc(inline)]
pub use greenroom_protocols_core::pbft::PbftStatus;
pub use handle::{Pbft, PbftExt};
pub use keys::{PublicKey, SigningKey};
