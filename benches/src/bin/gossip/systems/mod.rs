//! [`System`]: what the measurements need of a membership, and who has one.

mod foca;
mod greenroom;

use std::hash::Hash;
use std::net::{Ipv4Addr, SocketAddrV4};

use greenroom_machine::Machine;
use greenroom_sim::NodeId;

pub(crate) use self::foca::Foca;
pub(crate) use self::greenroom::Greenroom;
use crate::link::LinkKind;

/// Membership of a cluster, as one machine for each node.
pub(crate) trait MembershipProtocol:
    Machine<Input = Input<Self::Packet>, Output = Output<Self::Packet>> + 'static
{
    /// What it is called in tables.
    const NAME: &'static str;

    /// What travels between its nodes.
    type Packet: Clone + Hash;

    /// What the nodes of a cluster share, so that it is there once.
    type MemberList: 'static;

    /// All nodes of a cluster of this size.
    fn member_list(size: u32) -> Self::MemberList;

    /// A node that knows all others once it [starts](Input::Start).
    fn new(members: &Self::MemberList, node: NodeId, kind: LinkKind, seed: u64) -> Self;
}

/// What happens to a node.
pub(crate) enum Input<P> {
    Start,
    Received(NodeId, P),
    /// All others are to hear this number.
    Broadcast(u32),
}

/// What a node does.
pub(crate) enum Output<P> {
    Send {
        to: NodeId,
        packet: P,
        /// How long it is on its way.
        bytes: usize,
    },
    Observation(Observation),
}

/// What a node has found out.
#[derive(Debug, Hash)]
pub(crate) enum Observation {
    /// What was [announced](Input::Announce).
    BroadcastReceived,
    /// These lives of nodes are over.
    Down(Vec<(NodeId, u64)>),
}

impl Observation {
    /// Lives of nodes that are over.
    pub(crate) fn down_members(&self) -> &[(NodeId, u64)] {
        match self {
            Self::Down(members) => members,
            Self::BroadcastReceived => &[],
        }
    }
}

/// Where a node is reached: both systems send addresses of this size.
fn address(node: NodeId) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from(BASE_ADDRESS + node.0), 4_100)
}

/// The node at this address.
fn node_at(address: SocketAddrV4) -> NodeId {
    NodeId(u32::from(*address.ip()) - BASE_ADDRESS)
}

/// 10.0.0.0.
const BASE_ADDRESS: u32 = 10 << 24;
