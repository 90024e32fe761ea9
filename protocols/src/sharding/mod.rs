//! Cluster sharding: virtual actors distributed by key, each active on one node at a time.

mod coordinator;
mod handle;
mod health;
mod lease;
mod region;
mod routing;
mod wall_clock;

#[cfg(test)]
mod golden_tests;

#[doc(inline)]
pub use greenroom_protocols_core::sharding::{Hashing, ShardMap, ShardingConfig};
pub use handle::{Sharding, ShardingBuilder};
pub use lease::ShardLease;

pub use crate::membership::MemberId;

/// The guide to this module.
///
#[doc = include_str!("../../../docs/protocols/sharding.md")]
pub mod guide {}
