//! Deterministic simulation of a custom protocol: the simulator finds a bug and minimizes the
//! faults that trigger it.
//!
//! A server grants a lock as a one-second lease. The client measures the lease from the time it
//! *sent* the request, and the server from the later time at which it received it. The lease
//! therefore expires on the client first, regardless of message delays. Mutual exclusion can still
//! be violated, because a server that crashes forgets the lease it has granted.
//!
//! The simulator runs the protocol with 1,000 seeds, each with its own fault schedule, and checks
//! mutual exclusion after every step. It finds a violation, removes the irrelevant faults and
//! prints the rest. The fixed server, which grants no lease in the first second after it starts,
//! passes the same seeds.
//!
//! Writing a protocol needs the `unstable` feature.
//!
//! ```sh
//! cargo run -p greenroom-examples --example simulate_machine
//! ```
//!
//! ```text
//! at 8.438301375s node 1 and node 2 both hold the lock
//! scenario failed with seed 0; schedule shrunk to 1 of 4 faults:
//!   at 7.897s for 314ms: node 0 is down
//! ```
//!
//! A copy needs only `greenroom`, with the features `protocols`, `testkit` and `unstable`.

use std::panic::catch_unwind;
use std::time::Duration;

use greenroom::unstable::machine::Machine;
use greenroom::unstable::sim::{
    Boot, Coverage, Effect, Fault, FaultMix, Link, Node, NodeId, Received, Schedule, World,
    for_schedules,
};

/// How long a grant of the lock is valid.
const LEASE_DURATION: Duration = Duration::from_secs(1);

/// The interval between requests from a client that does not hold the lock.
const RETRY_INTERVAL: Duration = Duration::from_millis(150);

/// The server is the first node added to each world.
const SERVER: NodeId = NodeId(0);

/// A protocol message. Both variants carry the time of the request on the client's clock.
#[derive(Debug, Clone, Copy, PartialEq, Hash)]
enum Message {
    Acquire(Duration),
    Granted(Duration),
}

/// The state machine of a server or client. Its only output is one message at a time.
struct LockNode {
    role: Role,
    outgoing: Option<(NodeId, Message)>,
}

enum Role {
    Server {
        holder: NodeId,
        expires_at: Duration,
    },
    Client {
        expires_at: Duration,
        next_request_at: Duration,
    },
}

impl LockNode {
    /// Creates a server that grants no lease before `available_at`.
    fn server(available_at: Duration) -> Self {
        Self::new(Role::Server {
            holder: SERVER,
            expires_at: available_at,
        })
    }

    fn client(boot: &Boot<()>) -> Self {
        Self::new(Role::Client {
            expires_at: Duration::ZERO,
            next_request_at: boot.now + RETRY_INTERVAL * boot.node.0,
        })
    }

    fn new(role: Role) -> Self {
        Self {
            role,
            outgoing: None,
        }
    }

    fn has_lock(&self, now: Duration) -> bool {
        matches!(self.role, Role::Client { expires_at, .. } if now < expires_at)
    }
}

impl Machine for LockNode {
    type Input = Received<Message>;
    type Output = (NodeId, Message);

    fn handle(&mut self, now: Duration, input: Received<Message>) {
        let Received::Message { from, message } = input else {
            return;
        };

        match &mut self.role {
            Role::Server { holder, expires_at } => {
                let Message::Acquire(requested_at) = message else {
                    return;
                };

                let has_expired = now >= *expires_at;
                if has_expired || *holder == from {
                    *holder = from;
                    *expires_at = now + LEASE_DURATION;
                    self.outgoing = Some((from, Message::Granted(requested_at)));
                }
            }
            Role::Client {
                expires_at,
                next_request_at,
            } => {
                let Message::Granted(requested_at) = message else {
                    return;
                };

                *expires_at = requested_at + LEASE_DURATION;
                // Give the other clients time to acquire the lock.
                *next_request_at = *expires_at + 3 * RETRY_INTERVAL;
            }
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        if let Role::Client {
            next_request_at, ..
        } = &mut self.role
            && now >= *next_request_at
        {
            *next_request_at = now + RETRY_INTERVAL;
            self.outgoing = Some((SERVER, Message::Acquire(now)));
        }
    }

    fn poll_output(&mut self) -> Option<(NodeId, Message)> {
        self.outgoing.take()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        match self.role {
            Role::Client {
                next_request_at, ..
            } => Some(next_request_at),
            Role::Server { .. } => None,
        }
    }
}

impl Node for LockNode {
    type Message = Message;
    type Event = ();
    type Record = ();

    fn received(received: Received<Message>) -> Received<Message> {
        received
    }

    fn effect((to, message): (NodeId, Message)) -> Effect<Message, ()> {
        Effect::Send { to, message }
    }
}

/// Simulates one server and three clients for 10 s with faults and then 10 s without.
fn run(seed: u64, faults: &Schedule, new_server: fn(&Boot<()>) -> LockNode) -> Coverage {
    let delay = Duration::from_millis(1)..Duration::from_millis(100);
    let mut world = World::new(seed, Link::datagram(delay).loss(0.05).duplicates(0.05));
    world.add(move |boot| new_server(&boot));
    for _ in 0..3 {
        world.add(|boot| LockNode::client(&boot));
    }
    world.apply_schedule(faults);

    let mut grants = 0;
    for _ in 0..2 {
        let grants_before = grants;
        let mut previous_holder = None;
        world.run_with_check(Duration::from_secs(10), |world, _| {
            let now = world.now();
            let mut holders = world
                .nodes()
                .filter(|(_, lock_node)| lock_node.has_lock(now))
                .map(|(node, _)| node);

            let holder = holders.next();
            if let Some(first) = holder
                && let Some(second) = holders.next()
            {
                panic!("at {now:?} {first} and {second} both hold the lock");
            }

            if holder.is_some() && holder != previous_holder {
                grants += 1;
            }
            previous_holder = holder;
        });

        assert!(
            grants > grants_before,
            "expected at least one grant in 10 s"
        );
    }

    let mut coverage = world.coverage();
    coverage.add("lock granted", grants);
    coverage
}

fn main() {
    let mix = || {
        FaultMix::new(4, Duration::from_secs(10))
            .with(3, |sampler| Fault::Crash(sampler.node()))
            .with(3, |sampler| Fault::Pause(sampler.node()))
            .with(3, |sampler| Fault::Partition(sampler.partition_side()))
    };

    let buggy_server = |_: &Boot<()>| LockNode::server(Duration::ZERO);
    let result = catch_unwind(|| {
        for_schedules(0..1_000, &mix(), |seed, faults| {
            run(seed, faults, buggy_server)
        })
    });
    assert!(result.is_err(), "expected the simulator to find the bug");

    // Any lease granted before a crash expires within `LEASE_DURATION` of the restart.
    let fixed_server = |boot: &Boot<()>| LockNode::server(boot.now + LEASE_DURATION);
    let coverage = for_schedules(0..1_000, &mix(), |seed, faults| {
        run(seed, faults, fixed_server)
    });
    coverage.require([("crash", 1_000), ("pause", 1_000), ("lock granted", 10_000)]);
    println!("the fixed server passes 1000 seeds:\n{coverage}");
}
