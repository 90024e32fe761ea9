//! [`Fault`]: the faults that can be injected into a world.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::node::NodeId;

/// A node, network, disk or clock fault. [`World::inject`](crate::World::inject) starts it, and
/// [`World::clear`](crate::World::clear) ends it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Fault {
    /// The node crashes. It loses its memory and its streams, and may lose writes that were not yet
    /// acknowledged as durable. It restarts when the fault is cleared.
    Crash(NodeId),
    /// The node crashes, and restarts with an empty disk when the fault is cleared.
    Wipe(NodeId),
    /// The node crashes and never restarts.
    Removal(NodeId),
    /// The node is paused and keeps its memory, like a process that gets no CPU time. Its inputs
    /// and timers are deferred until it resumes.
    Pause(NodeId),

    /// The stream between the two nodes is reset, if one is open. Both are notified immediately.
    ConnectionReset(NodeId, NodeId),
    /// Traffic from the first node to the second is blocked: datagrams are dropped, and stream
    /// messages are buffered until the fault is cleared. Messages already in flight still arrive.
    Clog(NodeId, NodeId),
    /// A network partition that blocks traffic in both directions between these nodes and all
    /// others.
    Partition(BTreeSet<NodeId>),
    /// An asymmetric partition: these nodes can receive from the other nodes, but cannot send to
    /// them.
    OneWay(BTreeSet<NodeId>),
    /// A partition between the set of nodes and all others, in which the given bridge node can
    /// still communicate with both sides.
    Bridge(NodeId, BTreeSet<NodeId>),
    /// A partial partition in which each node can only reach the nodes with adjacent IDs.
    Chain,

    /// The node crashes during its next write, which leaves that record corrupt. It restarts
    /// immediately.
    TornWrite(NodeId),
    /// A random record of any age on the node's disk is corrupted.
    BitRot(NodeId),
    /// The node's next write goes to the wrong location: it corrupts another record and is missing
    /// at its own index. The write is reported as successful.
    MisdirectedWrite(NodeId),
    /// Each of the node's writes takes longer by the given duration.
    SlowDisk(NodeId, Duration),
    /// Each of the node's writes reports failure, but may have reached the disk anyway.
    FailingDisk(NodeId),
    /// The node's disk is full: every write fails, and existing records are preserved.
    FullDisk(NodeId),

    /// The node's clock jumps forward by the given duration. Injected at the start of a run, this
    /// models clock skew.
    ClockJump(NodeId, Duration),
    /// The node's clock drifts by the given parts per million: fast if positive, slow if negative.
    ClockDrift(NodeId, i32),

    /// A named fault that the scenario implements itself, such as idle or peak load on the node, a
    /// join or leave, or a different software version. The scenario reads it with
    /// [`World::active_custom`](crate::World::active_custom).
    Custom(&'static str, NodeId),
}

impl Fault {
    /// Returns the name of this fault's counter in [`Coverage`](crate::Coverage).
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Crash(_) => "crash",
            Self::Wipe(_) => "wipe",
            Self::Removal(_) => "removal",
            Self::Pause(_) => "pause",
            Self::ConnectionReset(..) => "connection reset",
            Self::Clog(..) => "clog",
            Self::Partition(_) => "partition",
            Self::OneWay(_) => "one way",
            Self::Bridge(..) => "bridge",
            Self::Chain => "chain",
            Self::TornWrite(_) => "torn write",
            Self::BitRot(_) => "bit rot",
            Self::MisdirectedWrite(_) => "misdirected write",
            Self::SlowDisk(..) => "slow write",
            Self::FailingDisk(_) => "failed write",
            Self::FullDisk(_) => "full disk",
            Self::ClockJump(..) => "clock jump",
            Self::ClockDrift(..) => "clock drift",
            Self::Custom(name, _) => name,
        }
    }

    /// Returns whether the fault is a single event with no duration.
    pub(crate) const fn is_instantaneous(&self) -> bool {
        matches!(
            self,
            Self::ConnectionReset(..) | Self::BitRot(_) | Self::ClockJump(..)
        )
    }

    /// Returns whether the fault is counted when it takes effect rather than when it is injected,
    /// because it needs an open stream or a disk in use.
    pub(crate) const fn is_counted_on_trigger(&self) -> bool {
        matches!(
            self,
            Self::ConnectionReset(..)
                | Self::TornWrite(_)
                | Self::BitRot(_)
                | Self::MisdirectedWrite(_)
                | Self::SlowDisk(..)
                | Self::FailingDisk(_)
                | Self::FullDisk(_)
        )
    }

    /// Returns whether the fault prevents `node` from restarting while it is active.
    pub(crate) fn keeps_down(&self, node: NodeId) -> bool {
        matches!(
            self,
            Self::Crash(target) | Self::Wipe(target) | Self::Removal(target) if *target == node
        )
    }

    /// Returns whether the fault blocks traffic from `from` to `to` while it is active.
    pub(crate) fn blocks(&self, from: NodeId, to: NodeId) -> bool {
        match self {
            Self::Clog(a, b) => (*a, *b) == (from, to),
            Self::Partition(side) => side.contains(&from) != side.contains(&to),
            Self::OneWay(senders) => senders.contains(&from) && !senders.contains(&to),
            Self::Bridge(bridge, side) => {
                *bridge != from && *bridge != to && side.contains(&from) != side.contains(&to)
            }
            Self::Chain => from.0.abs_diff(to.0) > 1,
            _ => false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(node) => write!(f, "{node} is down"),
            Self::Wipe(node) => write!(f, "{node} is down, and its disk is wiped"),
            Self::Removal(node) => write!(f, "{node} is removed permanently"),
            Self::Pause(node) => write!(f, "{node} is paused"),
            Self::ConnectionReset(a, b) => write!(f, "the stream between {a} and {b} is reset"),
            Self::Clog(from, to) => write!(f, "the link from {from} to {to} is clogged"),
            Self::Partition(side) => write!(f, "{} partitioned", NodeList(side)),
            Self::OneWay(senders) => write!(f, "{} partitioned outbound only", NodeList(senders)),
            Self::Bridge(bridge, side) => {
                write!(f, "{} partitioned, with {bridge} as bridge", NodeList(side))
            }
            Self::Chain => f.write_str("each node can reach only its neighbors"),
            Self::TornWrite(node) => write!(f, "{node} crashes during a write (torn write)"),
            Self::BitRot(node) => write!(f, "a record on the disk of {node} is corrupted"),
            Self::MisdirectedWrite(node) => write!(f, "the next write of {node} is misdirected"),
            Self::SlowDisk(node, delay) => write!(f, "writes of {node} are delayed by {delay:?}"),
            Self::FailingDisk(node) => write!(f, "all writes of {node} fail"),
            Self::FullDisk(node) => write!(f, "the disk of {node} is full"),
            Self::ClockJump(node, offset) => {
                write!(f, "the clock of {node} jumps forward by {offset:?}")
            }
            Self::ClockDrift(node, drift_ppm) => {
                write!(f, "the clock of {node} drifts by {drift_ppm:+} ppm")
            }
            Self::Custom(name, node) => write!(f, "{name} at {node}"),
        }
    }
}

/// Formats a set of nodes as the subject of a sentence, such as `nodes 1 and 4 are`.
struct NodeList<'a>(&'a BTreeSet<NodeId>);

impl fmt::Display for NodeList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<_> = self.0.iter().map(|node| node.0.to_string()).collect();
        match numbers.split_last() {
            None => f.write_str("no node is"),
            Some((only, [])) => write!(f, "node {only} is"),
            Some((last, rest)) => write!(f, "nodes {} and {last} are", rest.join(", ")),
        }
    }
}
