//! Plans for any members, and shards that move while everything goes wrong.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::Machine;

use super::*;

mod assignment;
mod cluster;
mod handoff;
mod peer;
mod scenarios;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// What a node says that knows this version.
fn renewal(version: u64) -> LeaseRenewal {
    let ShardingConfig {
        shard_count: shards,
        lease_duration: lease,
        ..
    } = cluster::test_config();
    LeaseRenewal {
        shard_count: shards,
        lease_duration: lease,
        weight: 1,
        version,
        ..LeaseRenewal::default()
    }
}
