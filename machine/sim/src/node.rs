//! [`Node`]: the interface between a state machine and the simulator.

use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use greenroom_machine::Machine;

/// The identifier of a node. Nodes are numbered from 0 in the order in which they were added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u32);

impl NodeId {
    /// Returns the ID as a zero-based index.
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

/// A state machine that can run in a [`World`](crate::World). The trait converts its inputs and
/// outputs to and from the simulator's.
pub trait Node: Machine {
    /// A message between nodes. Its hash is part of the [trace hash](crate::World::trace_hash).
    type Message: Clone + Hash;

    /// An event that the node emits for the test to read with
    /// [`World::take_events`](crate::World::take_events).
    type Event: Hash;

    /// A record on the node's disk, or `()` if the node persists nothing.
    type Record: Clone;

    /// Converts a network or disk event into an input of the state machine.
    fn received(received: Received<Self::Message>) -> Self::Input;

    /// Converts an output of the state machine into an effect for the simulator to execute.
    fn effect(output: Self::Output) -> Effect<Self::Message, Self::Event, Self::Record>;
}

/// A network or disk event that the simulator delivers to a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Received<M> {
    /// A message from a node.
    Message {
        /// The node that sent the message.
        from: NodeId,
        /// The message that the simulated network delivered.
        message: M,
    },
    /// A stream to the given peer is open at both ends, which completes an [`Effect::Open`].
    Opened(NodeId),
    /// The stream to the given peer was closed or reset. Messages in flight are lost, and no more
    /// will arrive.
    Closed(NodeId),
    /// The record with this index is durable. Writes complete in the order of their
    /// [`Effect::Persist`].
    Persisted(u64),
    /// Writing the record with this index failed. The record may be on the disk anyway.
    PersistFailed(u64),
}

/// An action that a node asks the simulator to perform.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Effect<M, E, R = ()> {
    /// Sends a message. On a stream link, the message is lost if the stream is not open.
    Send {
        /// The node to send the message to.
        to: NodeId,
        /// The message to send over the simulated network.
        message: M,
    },
    /// Opens a stream to a node. An existing stream is reset first, as if this node had lost its
    /// connection state.
    Open(NodeId),
    /// Closes the stream to a node.
    Close(NodeId),
    /// Writes a record to the disk, replacing any record at the same index. A crash before
    /// [`Received::Persisted`] may lose the write.
    Persist {
        /// The index at which to store the record.
        index: u64,
        /// The data to write to the node's simulated disk at `index`.
        record: R,
    },
    /// Deletes all records with an index lower than the given one.
    Discard(u64),
    /// Emits an event for the test to read with [`World::take_events`](crate::World::take_events).
    Event(E),
}

/// The startup parameters of a node, passed to the closure of [`World::add`](crate::World::add).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Boot<R> {
    /// The node's own ID.
    pub node: NodeId,
    /// The number of times the node has started: 1 on the first boot.
    pub boot_count: u32,
    /// The time on the node's local clock.
    pub now: Duration,
    /// A seed for the node's random number generator, different on each boot.
    pub seed: u64,
    /// The contents of the node's disk, in ascending index order.
    pub disk: Vec<DiskRecord<R>>,
}

/// A record read from a node's disk at boot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskRecord<R> {
    /// The index that was passed to [`Effect::Persist`].
    pub index: u64,
    /// The last record written at this index, or `None` if it is corrupt (a checksum mismatch).
    pub record: Option<R>,
}
