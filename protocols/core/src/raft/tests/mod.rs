//! Clusters in the simulator, checked after every step, and one machine driven by hand.

use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_sim::{Coverage, Fault, FaultMix, NodeId, Schedule, for_schedules, for_seeds};

use self::cluster::Cluster;
use super::*;

mod arbitrary_messages;
mod cluster;
mod connections;
mod disk;
mod fault_injection;
mod invalid_input;
mod invariants;
mod leases;
mod membership;
mod oracle;
mod peer;
mod replication;
mod scenarios;
mod snapshots;
mod state_machine;
mod test_node;
mod topologies;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The replica of a node whose journal was made at its so many-th start.
fn replica(node: u32, journal_id: u32) -> ReplicaId {
    ReplicaId {
        node: format!("n{node}").parse().expect("a name"),
        journal_id: journal_id.into(),
    }
}
