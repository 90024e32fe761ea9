//! Raft tests: simulated clusters checked after every step, and manually driven single replicas.

use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_sim::{Coverage, Fault, FaultMix, NodeId, Schedule, for_schedules, for_seeds};

use self::cluster::Cluster;
use super::*;
use crate::Health;
use crate::test_support::ms;

mod arbitrary_messages;
mod cluster;
mod connections;
mod disk;
mod fault_injection;
mod handover;
mod invalid_input;
mod invariants;
mod leases;
mod membership;
mod oracle;
mod peer;
mod repair;
mod replication;
mod scenarios;
mod snapshots;
mod state_machine;
mod test_node;
mod topologies;

/// Returns the replica ID for `node`. `journal_id` is the boot count when its journal was created.
fn replica(node: u32, journal_id: u32) -> ReplicaId {
    ReplicaId {
        node: format!("n{node}").parse().expect("valid node name"),
        journal_id: journal_id.into(),
    }
}

/// Returns the response of a healthy follower with the default timeouts.
fn heartbeat_response<C>(round: u64, received_index: u64) -> ImmediateMessage<C> {
    ImmediateMessage::HeartbeatResponse {
        round,
        received_index,
        health: Health::Healthy,
        election_timeout: RaftConfig::default().election_timeout_min,
        is_damaged: false,
        repair_index: None,
    }
}
