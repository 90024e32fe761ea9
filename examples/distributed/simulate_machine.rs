//! A protocol of one's own in the simulator, which finds what is wrong with it and what it takes.
//!
//! A lender lends a lock for a second at a time. Whoever has it counts that second from when it
//! *asked*, the lender from when it was asked, which is later: so the lender never lends it to
//! somebody else too early, however long messages take. That is right, and still two can have the
//! lock at once: a lender that crashes forgets that it has lent it.
//!
//! The simulator runs the lock with a thousand seeds, each with faults of its own, and looks after
//! each step whether two have it. It finds such a run, takes away the faults that don't matter, and
//! prints what is left. The lender that lends nothing in its first second passes the same seeds.
//!
//! ```sh
//! cargo run --example simulate_machine
//! ```
//!
//! ```text
//! at 8.438301375s node 1 and node 2 have the lock
//! it failed with seed 0, and does with 1 of its 4 faults:
//!   at 7.897s for 314ms: node 0 is down
//! ```

use std::panic::catch_unwind;
use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_sim::{
    Boot, Coverage, Effect, Fault, FaultMix, Link, Node, NodeId, Received, Schedule, World,
    for_schedules,
};
use greenroom_support::script::ScenarioRunner;

/// For how long the lock is lent.
const LEASE_DURATION: Duration = Duration::from_secs(1);

/// How often somebody asks who does not have it.
const RETRY_INTERVAL: Duration = Duration::from_millis(150);

/// The first node of each world.
const SERVER: NodeId = NodeId(0);

/// Both carry the time at which the borrower asked, by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Hash)]
enum Message {
    Acquire(Duration),
    Granted(Duration),
}

/// A party to the protocol. All it wants done is to send one message at a time.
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
    /// The lender lends nothing before this time.
    fn server(available_at: Duration) -> Self {
        let (holder, expires_at) = (SERVER, available_at);
        Self::new(Role::Server { holder, expires_at })
    }

    fn client(boot: &Boot<()>) -> Self {
        let (expires_at, next_request_at) =
            (Duration::ZERO, boot.now + RETRY_INTERVAL * boot.node.0);
        Self::new(Role::Client {
            expires_at,
            next_request_at,
        })
    }

    fn new(role: Role) -> Self {
        let outgoing = None;
        Self { role, outgoing }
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
        match (&mut self.role, message) {
            (
                Role::Server {
                    holder,
                    expires_at: until,
                },
                Message::Acquire(requested_at),
            ) if now >= *until || *holder == from => {
                (*holder, *until) = (from, now + LEASE_DURATION);
                self.outgoing = Some((from, Message::Granted(requested_at)));
            }
            (
                Role::Client {
                    expires_at: until,
                    next_request_at: asks_at,
                },
                Message::Granted(requested_at),
            ) => {
                *until = requested_at + LEASE_DURATION;
                // Others want it too.
                *asks_at = *until + 3 * RETRY_INTERVAL;
            }
            _ => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        if let Role::Client {
            next_request_at: asks_at,
            ..
        } = &mut self.role
            && now >= *asks_at
        {
            *asks_at = now + RETRY_INTERVAL;
            self.outgoing = Some((SERVER, Message::Acquire(now)));
        }
    }

    fn poll_output(&mut self) -> Option<(NodeId, Message)> {
        self.outgoing.take()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        match self.role {
            Role::Client {
                next_request_at: asks_at,
                ..
            } => Some(asks_at),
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

/// One run: three borrowers, ten seconds of faults, and ten without.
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
        let (before, mut holder) = (grants, None);
        world.run_with_check(Duration::from_secs(10), |world, _| {
            let now = world.now();
            let mut holders = world
                .nodes()
                .filter(|(_, lock_node)| lock_node.has_lock(now));
            let first = holders.next().map(|(node, _)| node);
            if let (Some(first), Some((second, _))) = (first, holders.next()) {
                panic!("at {now:?} {first} and {second} have the lock");
            }
            grants += u64::from(first.is_some() && first != holder);
            holder = first;
        });
        assert!(grants > before, "nobody gets the lock any more");
    }
    let mut coverage = world.coverage();
    coverage.add("lock lent", grants);
    coverage
}

fn main() {
    let mut script = ScenarioRunner::from_args();
    while script.next_round() {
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
        assert!(result.is_err(), "the lender that forgets gets away with it");

        // Whatever was lent in an earlier life is back after that time.
        let fixed_server = |boot: &Boot<()>| LockNode::server(boot.now + LEASE_DURATION);
        let coverage = for_schedules(0..1_000, &mix(), |seed, faults| {
            run(seed, faults, fixed_server)
        });
        coverage.require([("crash", 1_000), ("pause", 1_000), ("lock lent", 10_000)]);
        println!("the careful lender passes 1000 seeds:\n{coverage}");
    }
}
