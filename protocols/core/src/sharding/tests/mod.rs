//! Sharding tests: assignment properties and handoff under faults.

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

/// Returns a renewal with weight 1 from a node that has shard map `version`.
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
        ..LeaseRenewal::default()
    }
}
