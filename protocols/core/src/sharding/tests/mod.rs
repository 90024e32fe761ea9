//! Sharding tests: assignment properties and handoff under faults.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::Machine;

use super::*;
use crate::Health;
use crate::test_support::ms;

mod assignment;
mod cluster;
mod handoff;
mod moves;
mod peer;
mod scenarios;

/// The actor type that every node hosts, unless a test says otherwise.
const CART: &str = "cart";
/// An actor type that only some nodes host.
const USER: &str = "user";

/// Returns a grant of shard 0 of [`CART`] to node 1, in `epoch`.
fn grant(epoch: u64) -> LeaseGrant<u32> {
    LeaseGrant {
        version: epoch,
        owners: [(CART.to_owned(), vec![(1, vec![(0, epoch)])])].into(),
        ..LeaseGrant::default()
    }
}

/// Returns a map in coordinator epoch 1 that gives each shard of [`CART`] to `owner(shard)`.
fn assigned_map(owner: impl Fn(u32) -> u32) -> ShardMap<u32> {
    let mut shard_map = ShardMap::default();
    shard_map
        .apply(ShardMapCommand::ClaimCoordinator)
        .expect("claims always succeed");

    let owners = (0..cluster::SHARDS).map(|shard| (shard, owner(shard)));
    let owners = [(CART.to_owned(), owners.collect())];
    shard_map
        .apply(ShardMapCommand::Assign(1, owners.into()))
        .expect("epoch is current");

    shard_map
}

/// Returns a renewal with weight 1 from a node that hosts [`CART`] and has shard map `version`.
fn renewal(version: u64) -> LeaseRenewal {
    let ShardingConfig {
        shard_count,
        lease_duration,
        ..
    } = cluster::test_config();

    LeaseRenewal {
        shard_count,
        lease_duration,
        weight: 1,
        version,
        actor_types: [CART.to_owned()].into(),
        ..LeaseRenewal::default()
    }
}
