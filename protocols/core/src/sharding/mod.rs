//! Cluster sharding: shard assignment, leases, handoff and rebalancing.
//!
//! [`shard_of`] maps each key to a shard, whose owner is recorded in a replicated [`ShardMap`]. The
//! [`ShardCoordinator`] moves shards to the owners that [`rebalance()`] computes. A [`ShardRegion`]
//! on every node renews that node's lease, as in Gray and Cheriton, *Leases* (SOSP 1989).
//!
//! # Examples
//!
//! ```
//! use greenroom_protocols_core::sharding::{Hashing, WeightedNode, rebalance, shard_of};
//!
//! let shard_count = 16;
//! let nodes = ["ann", "bea"].map(|node| WeightedNode { node, weight: 1 });
//! let owners = rebalance(&nodes, shard_count, &[], Hashing::default());
//!
//! let shard = shard_of("account-7", shard_count);
//! println!("the key is on {}", owners[shard as usize]);
//! ```
//!
//! The guide is `docs/machines.md#sharding-state-machines` in the repository.

mod config;
mod coordinator;
mod hashing;
mod message;
mod pause;
mod rebalance;
mod region;
mod shard_map;

pub use config::ShardingConfig;
pub use coordinator::{Input, Output, ShardCoordinator};
pub use hashing::{Hashing, shard_of, stable_hash};
pub use message::{Intake, LeaseGrant, LeaseRenewal};
pub use pause::{Pause, PauseReason};
pub use rebalance::{Assignment, WeightedNode, rebalance};
pub use region::{RegionInput, RegionOutput, ShardRegion};
pub use shard_map::{Owner, ShardMap, ShardMapCommand, ShardMapError};

#[cfg(test)]
mod tests;
