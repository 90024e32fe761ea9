//! The common interface of the membership protocols under test, and its implementations.

mod foca;
mod greenroom;

use std::hash::Hash;
use std::net::{Ipv4Addr, SocketAddrV4};

use ::greenroom::machine::Machine;
use ::greenroom::sim::NodeId;

pub(crate) use self::foca::Foca;
pub(crate) use self::greenroom::Greenroom;
use crate::link::LinkKind;

/// A membership protocol, implemented as one state machine per node.
pub(crate) trait MembershipProtocol:
    Machine<Input = Input<Self::Packet>, Output = Output<Self::Packet>> + 'static
{
    /// The name shown in tables.
    const NAME: &'static str;

    /// The message type exchanged between nodes.
    type Packet: Clone + Hash;

    /// The initial member list, shared by all nodes to save memory.
    type MemberList: 'static;

    /// Creates the member list for a cluster of `size` nodes.
    fn member_list(size: u32) -> Self::MemberList;

    /// Creates a node that knows all members once it receives [`Input::Start`].
    fn new(members: &Self::MemberList, node: NodeId, kind: LinkKind, seed: u64) -> Self;
}

/// An input to a node.
pub(crate) enum Input<P> {
    Start,
    Received(NodeId, P),
    /// A request to broadcast this number to all other members.
    Broadcast(u32),
}

/// An output of a node.
pub(crate) enum Output<P> {
    Send {
        to: NodeId,
        packet: P,
        /// The encoded size of the packet.
        bytes: usize,
    },
    Observation(Observation),
}

/// An event that a node reports to the benchmark.
#[derive(Debug, Hash)]
pub(crate) enum Observation {
    /// Receipt of a [broadcast](Input::Broadcast).
    BroadcastReceived,
    /// Members that were declared down, as node id and generation.
    Down(Vec<(NodeId, u64)>),
}

impl Observation {
    /// Returns the node id and generation of each member declared down.
    pub(crate) fn down_members(&self) -> &[(NodeId, u64)] {
        match self {
            Self::Down(members) => members,
            Self::BroadcastReceived => &[],
        }
    }
}

/// Returns the address of `node`. Both implementations use it, so address sizes are equal.
fn address(node: NodeId) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from(BASE_ADDRESS + node.0), 4_100)
}

/// Returns the node that has `address`.
fn node_at(address: SocketAddrV4) -> NodeId {
    NodeId(u32::from(*address.ip()) - BASE_ADDRESS)
}

/// 10.0.0.0.
const BASE_ADDRESS: u32 = 10 << 24;
