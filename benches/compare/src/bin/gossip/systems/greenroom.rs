//! Adapter for greenroom's gossip state machine.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use ::greenroom::machine::{Machine, NodeGeneration};
use ::greenroom::sim::NodeId;
use greenroom_protocols_core::gossip::{
    BroadcastPayload, Event, Gossip, GossipConfig, Input as GossipInput, Member, MemberId, Message,
    Metadata, Output as GossipOutput,
};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::{Input, MembershipProtocol, Observation, Output, address, node_at};
use crate::link::LinkKind;

type Address = SocketAddrV4;

/// A greenroom gossip node with the default configuration.
pub(crate) struct Greenroom {
    gossip: Gossip<Address>,
    /// The local member's id as of the last `Rejoining` event, or its initial id.
    last_id: MemberId,
}

/// Limit on piggybacked updates, so that a whole message fits in a 1,400-byte datagram.
const DATAGRAM_PIGGYBACK_BYTES: usize = 1_200;

/// The start time in milliseconds since the Unix epoch. A realistic value gives a realistic encoded
/// size.
const START_TIME_MILLIS: u64 = 1_790_000_000_000;

impl MembershipProtocol for Greenroom {
    const NAME: &'static str = "greenroom";
    type Packet = Message<Address>;
    type MemberList = Vec<Arc<Member<Address>>>;

    fn member_list(size: u32) -> Self::MemberList {
        let mut nonces = ChaCha8Rng::seed_from_u64(size.into());
        let member = |number| {
            let name = format!("node-{number:05}");
            let id = MemberId {
                name: name.parse().expect("the node name is valid"),
                generation: NodeGeneration::new(START_TIME_MILLIS, 0, nonces.next_u64()),
            };
            let (address, metadata) = (address(NodeId(number)), Metadata::default());
            Arc::new(Member {
                id,
                address,
                metadata,
            })
        };
        (0..size).map(member).collect()
    }

    fn new(members: &Self::MemberList, node: NodeId, kind: LinkKind, seed: u64) -> Self {
        let local_member = Member::clone(&members[node.index()]);
        let defaults = GossipConfig::default();
        let config = GossipConfig {
            max_piggyback_bytes: match kind {
                LinkKind::Datagram => DATAGRAM_PIGGYBACK_BYTES,
                LinkKind::Stream => defaults.max_piggyback_bytes,
            },
            ..defaults
        };
        let id = local_member.id.clone();
        let gossip = Gossip::new(local_member, config, ChaCha8Rng::seed_from_u64(seed));
        let gossip = gossip.expect("the configuration is valid");
        Self {
            gossip: gossip.with_members(members.iter().cloned()),
            last_id: id,
        }
    }
}

impl Greenroom {
    /// Converts a gossip event to an observation, if it is relevant to the measurements.
    fn observe(&mut self, event: Event<Address>) -> Option<Observation> {
        match event {
            Event::BroadcastReceived(..) => Some(Observation::BroadcastReceived),
            // A node that rejoins as a new generation reports all its peers as down. That is not a
            // failure detection.
            Event::Down(_) if self.last_id != self.gossip.local_member().id => None,
            Event::Down(members) => {
                let to_id = |member: &Arc<Member<_>>| {
                    (node_at(member.address), member.id.generation.number())
                };
                Some(Observation::Down(members.iter().map(to_id).collect()))
            }
            Event::Rejoining(_) => {
                self.last_id = self.gossip.local_member().id.clone();
                None
            }
            _ => None,
        }
    }
}

impl Machine for Greenroom {
    type Input = Input<Message<Address>>;
    type Output = Output<Message<Address>>;

    fn handle(&mut self, now: Duration, input: Self::Input) {
        let input = match input {
            Input::Start => GossipInput::Join(Vec::new()),
            Input::Received(from, message) => GossipInput::Received {
                from: address(from),
                message,
            },
            Input::Broadcast(number) => {
                let payload = BroadcastPayload::new(number.to_be_bytes());
                GossipInput::Broadcast(payload.expect("4 bytes fit in a payload"))
            }
        };
        self.gossip.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.gossip.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        loop {
            match self.gossip.poll_output()? {
                GossipOutput::Send(to, packet) => {
                    let (to, bytes) = (node_at(to), packet.encode().len());
                    return Some(Output::Send { to, packet, bytes });
                }
                GossipOutput::Event(event) => {
                    if let Some(observation) = self.observe(event) {
                        return Some(Output::Observation(observation));
                    }
                }
            }
        }
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.gossip.poll_timeout()
    }
}
