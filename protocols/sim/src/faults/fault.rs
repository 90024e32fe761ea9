//! [`Fault`]: what can go wrong in a world.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::node::NodeId;

/// Something that goes wrong: [`World::inject`](crate::World::inject) lets it begin, and
/// [`World::lift`](crate::World::lift) lets it end.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Fault {
    /// The node stops. It loses its memory, its streams, and by chance what it has not yet heard to
    /// be durable. It starts again when this is lifted.
    Crash(NodeId),
    /// As a crash, and what starts again has an empty disk.
    Wipe(NodeId),
    /// The node is gone for ever: nothing brings it back.
    Removal(NodeId),
    /// The node stands still and keeps its memory, as one that is not given a processor. What comes
    /// waits for it, and so do its timers.
    Pause(NodeId),

    /// The stream between these two is cut, if one is open. Both learn it at this very time.
    ConnectionReset(NodeId, NodeId),
    /// Nothing comes through from the first node to the second: datagrams are lost, and streams
    /// hold everything until the way is free. What is under way already arrives.
    Clog(NodeId, NodeId),
    /// Nothing comes through between these nodes and all others.
    Partition(BTreeSet<NodeId>),
    /// Nothing that these nodes send comes through to the others, whom they hear all the same.
    OneWay(BTreeSet<NodeId>),
    /// Nothing comes through between these nodes and all others, but this one reaches both sides.
    Bridge(NodeId, BTreeSet<NodeId>),
    /// Each node reaches only the one before it and the one after it, by their numbers.
    Chain,

    /// The next record that the node persists is damaged, since the node crashes while it is
    /// written. It starts again at once.
    TornWrite(NodeId),
    /// One record on the node's disk is damaged, of whatever age.
    BitRot(NodeId),
    /// The next record that the node persists is written over another one, which is then damaged,
    /// and is missing in its own place. The node is told that all went well.
    MisdirectedWrite(NodeId),
    /// Each write of the node's takes so much longer.
    SlowDisk(NodeId, Duration),
    /// No write of the node's succeeds. Chance decides whether the record is there all the same.
    FailingDisk(NodeId),
    /// There is no room on the node's disk: no write succeeds, and what is there is kept.
    FullDisk(NodeId),

    /// The node's clock jumps ahead. At the beginning of a world, it is ahead of the others.
    ClockJump(NodeId, Duration),
    /// The node's clock goes too fast by so many millionths, or too slow, if it is less than 0.
    ClockDrift(NodeId, i32),

    /// What the scenario itself does with this node, under a name of its own: nobody asks it for
    /// anything or all do, it joins or leaves, another version runs there. The scenario looks for
    /// it in [`World::lasting`](crate::World::lasting).
    Custom(&'static str, NodeId),
}

impl Fault {
    /// Under which name [`Counts`](crate::Counts) has it.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Crash(_) => "crash",
            Self::Wipe(_) => "wipe",
            Self::Removal(_) => "removal",
            Self::Pause(_) => "pause",
            Self::ConnectionReset(..) => "cut",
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

    /// Whether it is over as soon as it has begun.
    pub(crate) const fn is_instantaneous(&self) -> bool {
        matches!(
            self,
            Self::ConnectionReset(..) | Self::BitRot(_) | Self::ClockJump(..)
        )
    }

    /// Whether it counts when it strikes: a stream has to be open, a disk to be written to.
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

    /// Whether this node can't run while it lasts.
    pub(crate) fn keeps_down(&self, node: NodeId) -> bool {
        matches!(self, Self::Crash(target) | Self::Wipe(target) | Self::Removal(target) if *target == node)
    }

    /// Whether nothing comes through this way while it lasts.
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
            Self::Wipe(node) => write!(f, "{node} is down, and its disk is lost"),
            Self::Removal(node) => write!(f, "{node} is gone for ever"),
            Self::Pause(node) => write!(f, "{node} stands still"),
            Self::ConnectionReset(a, b) => write!(f, "the stream between {a} and {b} is cut"),
            Self::Clog(from, to) => write!(f, "nothing gets from {from} to {to}"),
            Self::Partition(side) => write!(f, "{} cut off", NodeList(side)),
            Self::OneWay(senders) => write!(f, "{} not heard by the others", NodeList(senders)),
            Self::Bridge(bridge, side) => {
                write!(f, "{} cut off, but for {bridge}", NodeList(side))
            }
            Self::Chain => f.write_str("each node reaches its neighbours alone"),
            Self::TornWrite(node) => write!(f, "{node} crashes while it writes to its disk"),
            Self::BitRot(node) => write!(f, "a record on the disk of {node} is damaged"),
            Self::MisdirectedWrite(node) => write!(f, "{node} writes to the wrong place"),
            Self::SlowDisk(node, delay) => write!(f, "each write of {node} takes {delay:?} more"),
            Self::FailingDisk(node) => write!(f, "no write of {node} succeeds"),
            Self::FullDisk(node) => write!(f, "the disk of {node} is full"),
            Self::ClockJump(node, offset) => {
                write!(f, "the clock of {node} jumps ahead by {offset:?}")
            }
            Self::ClockDrift(node, drift_ppm) => {
                write!(
                    f,
                    "the clock of {node} goes wrong by {drift_ppm:+} millionths"
                )
            }
            Self::Custom(name, node) => write!(f, "{name} at {node}"),
        }
    }
}

/// `nodes 1 and 4 are`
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
