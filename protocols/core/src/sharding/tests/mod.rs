//! Sharding tests: assignment properties and handoff under faults.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::Machine;

use super::*;
use crate::test_support::ms;

mod assignment;
mod cluster;
mod handoff;
mod peer;
mod scenarios;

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
