//! Cluster sharding: shard assignment, leases, handoff and rebalancing.
//!
#![doc = include_str!("../../../../docs/internals/sharding.md")]

mod config;
mod coordinator;
mod hashing;
mod message;
mod rebalance;
mod region;
mod shard_map;

pub use config::ShardingConfig;
pub use coordinator::{Input, Output, ShardCoordinator};
pub use hashing::{Hashing, shard_of, stable_hash};
pub use message::{LeaseGrant, LeaseRenewal};
pub use rebalance::{Assignment, WeightedNode, rebalance};
pub use region::{RegionInput, RegionOutput, ShardRegion};
pub use shard_map::{Owner, ShardMap, ShardMapCommand, ShardMapError};

#[cfg(test)]
mod tests;
