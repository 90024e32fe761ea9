//! Greenroom's gossip state machine, with its default settings.

use std::time::Duration;

use greenroom_machine::{Machine, NodeGeneration};
use greenroom_protocols_core::gossip::{
    Gossip, GossipConfig, Input, Member, MemberId, MembershipEvent, Message, Metadata, Output,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use crate::node::{self, Effect, METADATA_KEY, Millis, Node, SEED_NODES, Setup};

/// Addresses are text, as they are in `Membership`.
pub struct Greenroom(Gossip<String>);

fn address_of(index: usize) -> String {
    node::address_of(index).to_string()
}

fn index_of(address: &str) -> usize {
    node::index_of(address.parse().expect("it comes from `address_of`"))
}

impl Node for Greenroom {
    type Packet = Vec<u8>;

    fn start(setup: &Setup) -> Self {
        let name = format!("node-{}", setup.index).parse();
        let member = Member {
            id: MemberId {
                name: name.expect("the name is valid"),
                generation: NodeGeneration::new(setup.unix_millis(), 0, !setup.seed),
            },
            address: address_of(setup.index),
            metadata: Metadata::default(),
        };

        let random = ChaCha8Rng::seed_from_u64(setup.seed);
        let gossip = Gossip::new(member, GossipConfig::default(), random);
        let mut gossip = gossip.expect("the defaults are valid");

        let join = Input::Join(SEED_NODES.map(address_of).into());
        gossip.handle(Duration::from_millis(setup.now), join);
        Self(gossip)
    }

    fn receive(&mut self, now: Millis, from: usize, packet: Vec<u8>) {
        let input = Input::Received {
            from: address_of(from),
            message: Message::decode(&packet).expect("the network changes no packet"),
        };
        self.0.handle(Duration::from_millis(now), input);
    }

    fn tick(&mut self, now: Millis) {
        self.0.handle_timeout(Duration::from_millis(now));
    }

    fn change_metadata(&mut self, now: Millis) {
        let metadata = Metadata::default().set(METADATA_KEY, "7");
        let input = Input::SetMetadata(metadata.expect("it is small"));
        self.0.handle(Duration::from_millis(now), input);
    }

    fn take_effects(&mut self, _: Millis) -> Vec<Effect<Vec<u8>>> {
        let mut effects = Vec::new();

        while let Some(output) = self.0.poll_output() {
            match output {
                Output::Send(to, message) => {
                    let (to, packet) = (index_of(&to), message.encode());
                    let bytes = packet.len();
                    effects.push(Effect::Send { to, bytes, packet });
                }
                Output::Event(
                    MembershipEvent::Joined(member) | MembershipEvent::Updated(member),
                ) => {
                    let index = index_of(&member.address);
                    effects.push(Effect::Up(index));
                    if member.metadata.get(METADATA_KEY).is_some() {
                        effects.push(Effect::MetadataChanged(index));
                    }
                }
                Output::Event(MembershipEvent::Down(members)) => {
                    let indexes = members.iter().map(|member| index_of(&member.address));
                    effects.extend(indexes.map(Effect::Down));
                }
                _ => {}
            }
        }

        effects
    }

    fn next_tick(&self) -> Option<Millis> {
        let timeout = self.0.poll_timeout()?;
        Some(timeout.as_nanos().div_ceil(1_000_000) as Millis)
    }
}
