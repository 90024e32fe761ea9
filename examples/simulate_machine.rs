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
    Boot, Counts, Effect, Fault, Link, Mix, Node, NodeId, Received, Schedule, World, for_schedules,
};
use greenroom_support::script::Script;

/// For how long the lock is lent.
const LEASE: Duration = Duration::from_secs(1);

/// How often somebody asks who does not have it.
const RETRY: Duration = Duration::from_millis(150);

/// The first node of each world.
const LENDER: NodeId = NodeId(0);

/// Both carry the time at which the borrower asked, by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Hash)]
enum Message {
    Ask(Duration),
    Lent(Duration),
}

/// A party to the protocol. All it wants done is to send one message at a time.
struct Party {
    role: Role,
    to_send: Option<(NodeId, Message)>,
}

enum Role {
    Lender { to: NodeId, until: Duration },
    Borrower { until: Duration, asks_at: Duration },
}

impl Party {
    /// The lender lends nothing before this time.
    fn lender(opens: Duration) -> Self {
        let (to, until) = (LENDER, opens);
        Self::new(Role::Lender { to, until })
    }

    fn borrower(boot: &Boot<()>) -> Self {
        let (until, asks_at) = (Duration::ZERO, boot.now + RETRY * boot.node.0);
        Self::new(Role::Borrower { until, asks_at })
    }

    fn new(role: Role) -> Self {
        let to_send = None;
        Self { role, to_send }
    }

    fn has_lock(&self, now: Duration) -> bool {
        matches!(self.role, Role::Borrower { until, .. } if now < until)
    }
}

impl Machine for Party {
    type Input = Received<Message>;
    type Output = (NodeId, Message);

    fn handle(&mut self, now: Duration, input: Received<Message>) {
        let Received::Message { from, message } = input else {
            return;
        };
        match (&mut self.role, message) {
            (Role::Lender { to, until }, Message::Ask(asked)) if now >= *until || *to == from => {
                (*to, *until) = (from, now + LEASE);
                self.to_send = Some((from, Message::Lent(asked)));
            }
            (Role::Borrower { until, asks_at }, Message::Lent(asked)) => {
                *until = asked + LEASE;
                // Others want it too.
                *asks_at = *until + 3 * RETRY;
            }
            _ => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        if let Role::Borrower { asks_at, .. } = &mut self.role
            && now >= *asks_at
        {
            *asks_at = now + RETRY;
            self.to_send = Some((LENDER, Message::Ask(now)));
        }
    }

    fn poll_output(&mut self) -> Option<(NodeId, Message)> {
        self.to_send.take()
    }

    fn next_deadline(&self) -> Option<Duration> {
        match self.role {
            Role::Borrower { asks_at, .. } => Some(asks_at),
            Role::Lender { .. } => None,
        }
    }
}

impl Node for Party {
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
fn run(seed: u64, faults: &Schedule, lender: fn(&Boot<()>) -> Party) -> Counts {
    let delay = Duration::from_millis(1)..Duration::from_millis(100);
    let mut world = World::new(seed, Link::datagram(delay).loss(0.05).duplicates(0.05));
    world.add(move |boot| lender(&boot));
    for _ in 0..3 {
        world.add(|boot| Party::borrower(&boot));
    }
    world.follow(faults);
    let mut lent = 0;
    for _ in 0..2 {
        let (before, mut holder) = (lent, None);
        world.watch(Duration::from_secs(10), |world, _| {
            let now = world.now();
            let mut holders = world.nodes().filter(|(_, party)| party.has_lock(now));
            let first = holders.next().map(|(node, _)| node);
            if let (Some(first), Some((second, _))) = (first, holders.next()) {
                panic!("at {now:?} {first} and {second} have the lock");
            }
            lent += u64::from(first.is_some() && first != holder);
            holder = first;
        });
        assert!(lent > before, "nobody gets the lock any more");
    }
    let mut counts = world.counts();
    counts.add("lock lent", lent);
    counts
}

fn main() {
    let mut script = Script::parse();
    while script.goes_on() {
        let mix = || {
            Mix::new(4, Duration::from_secs(10))
                .with(3, |draw| Fault::Crash(draw.node()))
                .with(3, |draw| Fault::Pause(draw.node()))
                .with(3, |draw| Fault::Partition(draw.side()))
        };
        let forgetful = |_: &Boot<()>| Party::lender(Duration::ZERO);
        let found = catch_unwind(|| {
            for_schedules(0..1_000, &mix(), |seed, faults| {
                run(seed, faults, forgetful)
            })
        });
        assert!(found.is_err(), "the lender that forgets gets away with it");

        // Whatever was lent in an earlier life is back after that time.
        let careful = |boot: &Boot<()>| Party::lender(boot.now + LEASE);
        let counts = for_schedules(0..1_000, &mix(), |seed, faults| run(seed, faults, careful));
        counts.require([("crash", 1_000), ("pause", 1_000), ("lock lent", 10_000)]);
        println!("the careful lender passes 1000 seeds:\n{counts}");
    }
}
