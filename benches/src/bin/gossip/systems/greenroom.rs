//! [`Greenroom`]: greenroom's gossip.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, NodeGeneration};
use greenroom_protocols_core::gossip::{
    BroadcastPayload, Event, Gossip, GossipConfig, Input as GossipInput, Member, MemberId, Message,
    Metadata, Output as GossipOutput,
};
use greenroom_sim::NodeId;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::{Input, MembershipProtocol, Observation, Output, address, node_at};
use crate::link::LinkKind;

type Address = SocketAddrV4;

/// Greenroom's gossip, with its defaults.
pub(crate) struct Greenroom {
    gossip: Gossip<Address>,
    /// The life in which it has told something last.
    last_id: MemberId,
}

/// News for datagrams, which hold 1,400 bytes with the rest of a message.
const DATAGRAM_PIGGYBACK_BYTES: usize = 1_200;

/// When all nodes have begun, in milliseconds since 1970: as long on its way as it would be.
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
                name: name.parse().expect("letters, digits and a hyphen"),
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
        let gossip = gossip.expect("the defaults work");
        Self {
            gossip: gossip.with_members(members.iter().cloned()),
            last_id: id,
        }
    }
}

impl Greenroom {
    /// What others than the machine have to know of an event.
    fn observe(&mut self, event: Event<Address>) -> Option<Observation> {
        match event {
            Event::BroadcastReceived(..) => Some(Observation::BroadcastReceived),
            // Who begins another life parts with all others: that says nothing of them.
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
                GossipInput::Broadcast(payload.expect("it is short"))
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
