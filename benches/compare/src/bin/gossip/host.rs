//! Runs a membership protocol on a simulator node.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ::greenroom::machine::Machine;
use ::greenroom::sim::{Effect, Node, NodeId, Received};

use crate::link::LinkKind;
use crate::systems::{Input, MembershipProtocol, Observation, Output};

/// A simulator node that wraps a membership protocol, opens its streams and counts its traffic.
pub(crate) struct Host<S: MembershipProtocol> {
    system: S,
    kind: LinkKind,
    streams: BTreeMap<NodeId, Stream<S::Packet>>,
    effects: VecDeque<Effect<S::Packet, Observation>>,
    /// The number of messages and of bytes sent.
    pub(crate) sent: [u64; 2],
}

enum Stream<P> {
    Open,
    /// A stream that is still connecting, with the packets queued for it.
    Opening(Vec<P>),
}

/// Maximum packets queued for a connecting stream, as in greenroom. Further packets are dropped,
/// since later gossip supersedes them.
const MAX_PENDING_PACKETS: usize = 8;

impl<S: MembershipProtocol> Host<S> {
    pub(crate) const fn new(system: S, kind: LinkKind) -> Self {
        Self {
            system,
            kind,
            streams: BTreeMap::new(),
            effects: VecDeque::new(),
            sent: [0; 2],
        }
    }

    fn send(&mut self, to: NodeId, packet: S::Packet) {
        match (self.kind, self.streams.get_mut(&to)) {
            (LinkKind::Datagram, _) | (_, Some(Stream::Open)) => {
                self.effects.push_back(Effect::Send {
                    to,
                    message: packet,
                });
            }
            (_, Some(Stream::Opening(pending))) if pending.len() < MAX_PENDING_PACKETS => {
                pending.push(packet)
            }
            (_, Some(Stream::Opening(_))) => {}
            (_, None) => {
                self.streams.insert(to, Stream::Opening(vec![packet]));
                self.effects.push_back(Effect::Open(to));
            }
        }
    }

    fn on_opened(&mut self, peer: NodeId) {
        let before = self.streams.insert(peer, Stream::Open);
        if let Some(Stream::Opening(pending)) = before {
            for packet in pending {
                self.send(peer, packet);
            }
        }
    }
}

impl<S: MembershipProtocol> Machine for Host<S> {
    type Input = HostInput<S::Packet>;
    type Output = Effect<S::Packet, Observation>;

    fn handle(&mut self, now: Duration, event: Self::Input) {
        match event {
            HostInput::Input(input) => self.system.handle(now, input),
            HostInput::Opened(peer) => self.on_opened(peer),
            HostInput::Reset(peer) => drop(self.streams.remove(&peer)),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.system.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        while self.effects.is_empty() {
            match self.system.poll_output()? {
                Output::Observation(observation) => return Some(Effect::Event(observation)),
                Output::Send { to, packet, bytes } => {
                    self.sent = [self.sent[0] + 1, self.sent[1] + bytes as u64];
                    self.send(to, packet);
                }
            }
        }
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.system.poll_timeout()
    }
}

/// A protocol input or a connection event.
pub(crate) enum HostInput<P> {
    Input(Input<P>),
    Opened(NodeId),
    Reset(NodeId),
}

impl<S: MembershipProtocol> Node for Host<S> {
    type Message = S::Packet;
    type Event = Observation;
    type Record = ();

    fn received(received: Received<S::Packet>) -> HostInput<S::Packet> {
        match received {
            Received::Message { from, message } => HostInput::Input(Input::Received(from, message)),
            Received::Opened(peer) => HostInput::Opened(peer),
            Received::Closed(peer) => HostInput::Reset(peer),
            Received::Persisted(_) | Received::PersistFailed(_) => {
                unreachable!("membership protocols do not persist state")
            }
        }
    }

    fn effect(effect: Self::Output) -> Self::Output {
        effect
    }
}
