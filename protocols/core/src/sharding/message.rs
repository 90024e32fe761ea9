//! Messages between shard regions and the shard coordinator.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A lease renewal request, which a region sends repeatedly to the coordinator. It also reports the
/// region's handoff progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseRenewal {
    /// The sender's [`shard_count`](super::ShardingConfig::shard_count), which must match on all
    /// nodes.
    pub shard_count: u32,
    /// The sender's [`lease_duration`](super::ShardingConfig::lease_duration), which must match on
    /// all nodes.
    pub lease_duration: Duration,
    /// The sender's capacity relative to other nodes. Zero if it only routes messages or is about
    /// to leave.
    pub weight: u32,
    /// The version of the [`ShardMap`](super::ShardMap) that the sender has.
    pub version: u64,
    /// The step of a shard handoff that the sending region knows to be in progress, if any.
    pub seen_step: Option<HandoffStep>,
    /// The latest handoff step that the sender has completed.
    pub completed_step: Option<HandoffStep>,
}

/// The coordinator's reply to a [`LeaseRenewal`], which extends the region's lease.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseGrant<N> {
    /// The current version of the shard map.
    pub version: u64,
    /// The changes since the region's version: each new owner with its `(shard, epoch)` pairs.
    pub owners: Vec<(N, Vec<(u32, u64)>)>,
    /// The transfer of shards to new owners that is in progress, if any.
    pub handoff: Option<Handoff>,
    /// Whether any node has a positive weight and can own shards.
    pub has_eligible_owner: bool,
}

/// A transfer of shards to new owners.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Handoff {
    /// Identifies this shard handoff and the phase that it has reached.
    pub step: HandoffStep,
    /// The shards being moved, in ascending order.
    pub shards: Vec<u32>,
}

/// One phase of one handoff. Later steps compare greater than earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HandoffStep {
    /// The epoch of the coordinator that started the handoff.
    pub coordinator_epoch: u64,
    /// The sequence number of the shard handoff among those started in `coordinator_epoch`.
    pub seq: u64,
    /// The phase of the shard handoff that this step stands for.
    pub phase: HandoffPhase,
}

/// A phase of a shard handoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HandoffPhase {
    /// All nodes buffer new messages for the shards, and ensure that messages already sent have
    /// arrived.
    Buffer,
    /// The owner processes the messages that have arrived, then stops the shards' entities.
    Drain,
    /// The shards have no active owner while the new assignment is committed.
    Assign,
}
