//! Measures the protocol simulator's throughput, in steps per second of a small state machine.

use std::time::Duration;

use criterion::{Criterion, Throughput};
use greenroom::unstable::machine::Machine;
use greenroom::unstable::sim::{Effect, Link, Node, NodeId, Received, World};
use greenroom_benches::clock;

/// Messages in flight per node.
const MESSAGES_PER_NODE: u32 = 4;

/// Longer than the link delay, so that most steps postpone the deadline and few timeouts fire.
const IDLE_TIMEOUT: Duration = Duration::from_millis(20);

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    let mut group = criterion.benchmark_group("simulator");
    group.throughput(Throughput::Elements(1));

    for nodes in [5, 1_000] {
        group.bench_function(format!("steps_of_{nodes}_nodes"), |bencher| {
            bencher.iter_custom(|steps| run(nodes, steps));
        });
    }

    group.finish();
    criterion.final_summary();
}

/// Runs at least `steps` steps and returns the elapsed time, scaled to exactly `steps`.
fn run(nodes: u32, steps: u64) -> Duration {
    let delay = Duration::from_millis(1)..Duration::from_millis(9);
    let mut world = World::new(steps, Link::datagram(delay));
    for _ in 0..nodes {
        world.add(move |boot| Relay {
            nodes,
            rng_state: boot.seed,
            deadline: boot.now + IDLE_TIMEOUT,
            to_send: None,
        });
    }

    for node in 0..nodes * MESSAGES_PER_NODE {
        let token = Received::Message {
            from: NodeId(0),
            message: [0; 4],
        };
        world.input(NodeId(node % nodes), token);
    }

    let started = clock::now();
    while world.coverage()["step"] < steps {
        world.run(Duration::from_millis(100));
    }

    let elapsed = clock::now().duration_since(started);
    let steps_run = world.coverage()["step"];
    elapsed.mul_f64(steps as f64 / steps_run as f64)
}

/// A state machine that forwards each message to a random node and resets its idle deadline.
struct Relay {
    nodes: u32,
    rng_state: u64,
    deadline: Duration,
    to_send: Option<(NodeId, [u64; 4])>,
}

impl Machine for Relay {
    type Input = Received<[u64; 4]>;
    type Output = (NodeId, [u64; 4]);

    fn handle(&mut self, now: Duration, input: Received<[u64; 4]>) {
        if let Received::Message { mut message, .. } = input {
            message[0] += 1;
            // Knuth's linear congruential generator. Its high bits are random enough here.
            self.rng_state = self.rng_state.wrapping_mul(6_364_136_223_846_793_005) + 1;
            let to = (self.rng_state >> 33) as u32 % self.nodes;
            self.to_send = Some((NodeId(to), message));
            self.deadline = now + IDLE_TIMEOUT;
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.deadline = now + IDLE_TIMEOUT;
    }

    fn poll_output(&mut self) -> Option<(NodeId, [u64; 4])> {
        self.to_send.take()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        Some(self.deadline)
    }
}

impl Node for Relay {
    type Message = [u64; 4];
    type Event = ();
    type Record = ();

    fn received(received: Received<[u64; 4]>) -> Received<[u64; 4]> {
        received
    }

    fn effect((to, message): (NodeId, [u64; 4])) -> Effect<[u64; 4], ()> {
        Effect::Send { to, message }
    }
}
