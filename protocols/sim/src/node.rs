//! [`Node`]: a machine as part of a world.

use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use greenroom_machine::Machine;

/// A node of a world, numbered from 0 in the order in which they were added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u32);

impl NodeId {
    /// Its place among all nodes, from 0.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.0)
    }
}

/// A machine that can be a node of a [`World`](crate::World): it says what its inputs and outputs
/// are to others.
pub trait Node: Machine {
    /// What travels between nodes. Its hash is part of the [trace](crate::World::trace).
    type Message: Clone + Hash;

    /// What the scenario wants to know of it: [`World::take_events`](crate::World::take_events).
    type Event: Hash;

    /// What it keeps on its disk; `()` for one that keeps nothing.
    type Record: Clone;

    /// What came from outside, as an input.
    fn received(received: Received<Self::Message>) -> Self::Input;

    /// What an output is to the world.
    fn effect(output: Self::Output) -> Effect<Self::Message, Self::Event, Self::Record>;
}

/// What comes to a node from outside.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Received<M> {
    /// A message.
    Message {
        /// Who sent it.
        from: NodeId,
        /// The message.
        message: M,
    },
    /// A stream to this node is open, at both ends: [`Effect::Open`] has come to its end.
    Opened(NodeId),
    /// The stream to this node was cut. Nothing more comes over it, and what was on its way is
    /// lost.
    Closed(NodeId),
    /// The record of this number is durable. They come in the order of [`Effect::Persist`].
    Persisted(u64),
    /// The record of this number could not be persisted. It may be on the disk all the same.
    PersistFailed(u64),
}

/// What a node does to the world.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Effect<M, E, R = ()> {
    /// Sends a message. Over a stream that is not open it is lost.
    Send {
        /// To whom.
        to: NodeId,
        /// The message.
        message: M,
    },
    /// Opens a stream to a node; one that is open already is cut first, as by a node that has
    /// forgotten it.
    Open(NodeId),
    /// Closes the stream to a node.
    Close(NodeId),
    /// Writes a record to the disk, in place of the one that had this number. A crash before
    /// [`Received::Persisted`] may lose it.
    Persist {
        /// Its place on the disk.
        index: u64,
        /// The record.
        record: R,
    },
    /// Takes all records off the disk whose number is lower than this one.
    Discard(u64),
    /// Tells the scenario something.
    Event(E),
}

/// What a node knows when it starts: what [`World::add`](crate::World::add) hands to its function.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Boot<R> {
    /// Who it is.
    pub node: NodeId,
    /// The number of its life, from 1.
    pub boot_count: u32,
    /// What its clock shows.
    pub now: Duration,
    /// For its generator of random numbers; another one in each life.
    pub seed: u64,
    /// What its disk holds, by rising numbers.
    pub disk: Vec<DiskRecord<R>>,
}

/// A place on a disk that was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskRecord<R> {
    /// The number that was given to [`Effect::Persist`].
    pub index: u64,
    /// What was written last; `None` if its checksum is wrong.
    pub record: Option<R>,
}
