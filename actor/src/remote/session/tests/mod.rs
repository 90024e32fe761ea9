//! Simulation tests of two sessions connected by a faulty network.

mod chaos;
mod idle_close;
mod lifecycle;

use std::time::Duration;

use greenroom_machine::{Machine, NodeGeneration};
use greenroom_sim::{Effect, Link, Node, NodeId, Received, World};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A packet, numbered in send order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct TestPacket {
    seq: u32,
    is_reliable: bool,
}

impl SessionPacket for TestPacket {
    fn is_reliable(&self) -> bool {
        self.is_reliable
    }

    fn buffered_size(&self) -> u64 {
        1
    }
}

/// A session output that tests can assert on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Observed {
    Received(TestPacket),
    Undelivered(TestPacket, DeliveryOutcome),
    Event(Event),
}

/// A session, wrapped as a node of the simulator.
#[derive(Debug)]
struct Endpoint {
    session: Session<TestPacket>,
    /// Known from the start on the dialing side, and after the first connection on the other.
    peer: Option<NodeId>,
}

enum EndpointInput {
    Session(Input<TestPacket>),
    Received(Received<Frame<TestPacket>>),
}

impl Machine for Endpoint {
    type Input = EndpointInput;
    type Output = Effect<Frame<TestPacket>, Observed>;

    fn handle(&mut self, now: Duration, endpoint_input: EndpointInput) {
        let input = match endpoint_input {
            EndpointInput::Session(input) => input,
            EndpointInput::Received(Received::Opened(peer)) => {
                self.peer = Some(peer);
                Input::Connected
            }
            EndpointInput::Received(Received::Message { message, .. }) => Input::Frame(message),
            EndpointInput::Received(Received::Closed(_)) => Input::Disconnected,
            EndpointInput::Received(_) => unreachable!("a session persists nothing"),
        };

        self.session.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.session.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        let to = || self.peer.expect("the peer is known before any I/O");
        Some(match self.session.poll_output()? {
            Output::Dial => Effect::Open(to()),
            Output::Close => Effect::Close(to()),
            Output::Write(message) => Effect::Send { to: to(), message },
            Output::Received(packet) => Effect::Event(Observed::Received(packet)),
            Output::Undelivered(packet, outcome) => {
                Effect::Event(Observed::Undelivered(packet, outcome))
            }
            Output::Event(event) => Effect::Event(Observed::Event(event)),
        })
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.session.poll_timeout()
    }
}

impl Node for Endpoint {
    type Message = Frame<TestPacket>;
    type Event = Observed;
    type Record = ();

    fn received(received: Received<Frame<TestPacket>>) -> EndpointInput {
        EndpointInput::Received(received)
    }

    fn effect(output: Self::Output) -> Self::Output {
        output
    }
}

fn identity(name: &str) -> NodeIdentity {
    NodeIdentity {
        versions: ProtocolVersions {
            oldest: 1,
            newest: 2,
        },
        cluster: "shop".into(),
        system: None,
        name: name.parse().expect("valid node name"),
        generation: NodeGeneration::new(1, 0, name.len() as u64),
    }
}

/// Two simulated nodes: `a` dials and `b` accepts.
struct SessionPair {
    world: World<Endpoint>,
    a: NodeId,
    b: NodeId,
    sent: u32,
}

impl SessionPair {
    fn new(seed: u64, link: Link) -> Self {
        Self::with_identities(seed, link, [identity("a"), identity("b-1")])
    }

    fn with_identities(seed: u64, link: Link, identities: [NodeIdentity; 2]) -> Self {
        Self::with_config(&SessionConfig::default(), seed, link, identities)
    }

    fn with_config(
        config: &SessionConfig,
        seed: u64,
        link: Link,
        [a, b]: [NodeIdentity; 2],
    ) -> Self {
        let mut world = World::new(seed, link);
        let mut add = |identity: NodeIdentity, dial_target: Option<NodeId>| {
            let config = config.clone();
            world.add(move |boot| {
                let rng = ChaCha8Rng::seed_from_u64(boot.seed);
                Endpoint {
                    session: Session::new(
                        config.clone(),
                        identity.clone(),
                        dial_target.is_some(),
                        rng,
                    ),
                    peer: dial_target,
                }
            })
        };

        let b = add(b, None);
        let a = add(a, Some(b));
        Self {
            world,
            a,
            b,
            sent: 0,
        }
    }

    fn send(&mut self, from: NodeId, is_reliable: bool) -> TestPacket {
        self.sent += 1;
        let packet = TestPacket {
            seq: self.sent,
            is_reliable,
        };
        self.input(from, Input::Send(packet));

        packet
    }

    fn input(&mut self, node: NodeId, input: Input<TestPacket>) {
        self.world.input(node, EndpointInput::Session(input));
    }

    fn run(&mut self, duration: Duration) {
        self.world.run(duration);
    }

    /// Returns the outputs of `observer` since the last call, and discards those of the other node.
    fn take_observed(&mut self, observer: NodeId) -> Vec<Observed> {
        let observed = self.world.take_events().into_iter();
        observed
            .filter(|(_, node, _)| *node == observer)
            .map(|(.., observed)| observed)
            .collect()
    }
}
