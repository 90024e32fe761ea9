//! What a node and the leader say to each other about shards.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// That a node is there, and how far it is: said again and again to whoever leads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseRenewal {
    /// Its [settings](super::Settings), which all have to have alike.
    pub shard_count: u32,
    /// The same.
    pub lease_duration: Duration,
    /// How much it bears, beside the others; nothing for one that only asks, or is about to leave.
    pub weight: u32,
    /// The version of the [`Table`](super::Table) that it knows.
    pub version: u64,
    /// The step of a move that it knows to be under way.
    pub seen_step: Option<HandoffStep>,
    /// The last step that it has done its part of.
    pub completed_step: Option<HandoffStep>,
}

/// The answer: the node may rely on what it knows for another while.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseGrant<N> {
    /// The version of the table.
    pub version: u64,
    /// What is new in it: the nodes that have got shards, which ones, and in which epochs.
    pub owners: Vec<(N, Vec<(u32, u64)>)>,
    /// What is on its way.
    pub handoff: Option<Handoff>,
    /// Whether there is a node that can have shards.
    pub has_eligible_owner: bool,
}

/// Shards that are to have other owners.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Handoff {
    /// How far it is.
    pub step: HandoffStep,
    /// Which ones.
    pub shards: Vec<u32>,
}

/// A step of a move, which later ones are higher than.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HandoffStep {
    /// The number of the leader that has begun the move.
    pub coordinator_epoch: u64,
    /// The number of the move among its own.
    pub seq: u64,
    /// How far it is.
    pub phase: HandoffPhase,
}

/// What the nodes have to do before a shard has another owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HandoffPhase {
    /// All keep what is to go there, and make sure that what they have sent has arrived.
    Buffer,
    /// The owner ends what is there, after what has arrived.
    Drain,
    /// Nobody has the shard, and the next owner is being written down.
    Assign,
}
