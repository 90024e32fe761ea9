//! Cluster sharding: virtual actors distributed by key, each active on one node at a time.
//!
//! `greenroom::sharding` re-exports the stable items, and has an overview and an example. The guide
//! is `docs/cluster/sharding.md` in the repository.

mod coordinator;
mod handle;
mod health;
mod lease;
mod pause;
mod region;
mod routing;
mod wall_clock;

#[cfg(test)]
mod golden_tests;

#[doc(inline)]
#[doc(hidden)] // For `greenroom-cluster`.
pub use greenroom_protocols_core::sharding::Intake;
pub use greenroom_protocols_core::sharding::{Hashing, PauseReason, ShardMap, ShardingConfig};
pub use handle::{Sharding, ShardingBuilder};
pub use lease::ShardLease;

pub use crate::membership::MemberId;
