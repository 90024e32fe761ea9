//! What a node and the leader say to each other about shards.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// That a node is there, and how far it is: said again and again to whoever leads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Renewal {
    /// Its [settings](super::Settings), which all have to have alike.
    pub shards: u32,
    /// The same.
    pub lease: Duration,
    /// How much it bears, beside the others; nothing for one that only asks, or is about to leave.
    pub weight: u32,
    /// The version of the [`Table`](super::Table) that it knows.
    pub version: u64,
    /// The step of a move that it knows to be under way.
    pub heard: Option<Step>,
    /// The last step that it has done its part of.
    pub done: Option<Step>,
}

/// The answer: the node may rely on what it knows for another while.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant<N> {
    /// The version of the table.
    pub version: u64,
    /// What is new in it: the nodes that have got shards, which ones, and in which epochs.
    pub owners: Vec<(N, Vec<(u32, u64)>)>,
    /// What is on its way.
    pub moving: Option<Move>,
    /// Whether there is a node that can have shards.
    pub has_heirs: bool,
}

/// Shards that are to have other owners.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Move {
    /// How far it is.
    pub step: Step,
    /// Which ones.
    pub shards: Vec<u32>,
}

/// A step of a move, which later ones are higher than.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Step {
    /// The number of the leader that has begun the move.
    pub leader: u64,
    /// The number of the move among its own.
    pub number: u64,
    /// How far it is.
    pub stage: Stage,
}

/// What the nodes have to do before a shard has another owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// All keep what is to go there, and make sure that what they have sent has arrived.
    Hold,
    /// The owner ends what is there, after what has arrived.
    Leave,
    /// Nobody has the shard, and the next owner is being written down.
    Give,
}
