//! Safety and liveness of a [`Register`] whose nodes lose their disks and change their voters.

use greenroom_sim::{
    Boot, Coverage, Effect, Fault, FaultMix, FaultSampler, Link, Node, NodeId, Received, Schedule,
    World, for_schedules,
};
use greenroom_support::effort;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::Quorum;

const NODES: u32 = 4;

/// A node starts with the first list, and restarts with any. Node 0 never loses its disk.
const VOTER_LISTS: [&[u32]; 4] = [&[0, 1, 2], &[0, 1, 3], &[0, 2, 3], &[0, 1, 2, 3]];

type Record = RegisterState<NodeId, u64>;

struct Peer {
    register: Register<NodeId, u64>,
    id: AcceptorId<NodeId>,
    last_index: u64,
    is_writing: bool,
    acceptors: Option<Acceptors<NodeId>>,
    chosen: Option<u64>,
}

enum PeerInput {
    Propose(u64),
    Sim(Received<Packet<NodeId, u64>>),
}

impl Peer {
    fn open(boot: &Boot<Record>) -> Self {
        let records = boot.disk.iter().rev();
        let mut records = records.filter_map(|stored| Some((stored.index, stored.record.clone()?)));
        let empty = || (0, RegisterState::new(boot.seed));
        let (last_index, state) = records.next().unwrap_or_else(empty);
        let list = match boot.boot_count {
            1 => VOTER_LISTS[0],
            _ => VOTER_LISTS[boot.seed as usize % VOTER_LISTS.len()],
        };
        let voters = list.iter().copied().map(NodeId).collect();

        let node = boot.node;
        let journal_id = state.journal_id();
        let rng = ChaCha8Rng::seed_from_u64(boot.seed);
        Self {
            register: Register::open(boot.now, node, voters, state, rng),
            id: AcceptorId { node, journal_id },
            last_index,
            is_writing: false,
            acceptors: None,
            chosen: None,
        }
    }
}

impl Machine for Peer {
    type Input = PeerInput;
    type Output = Effect<Packet<NodeId, u64>, u64, Record>;

    fn handle(&mut self, now: Duration, input: PeerInput) {
        match input {
            PeerInput::Propose(value) => self.register.handle(now, RegisterInput::Propose(value)),
            PeerInput::Sim(Received::Message { message, .. }) => {
                self.register.handle(now, RegisterInput::Received(message));
            }
            PeerInput::Sim(Received::Persisted(_)) => self.is_writing = false,
            PeerInput::Sim(_) => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.register.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        while !self.is_writing {
            match self.register.poll_output()? {
                RegisterOutput::Send(to, message) => return Some(Effect::Send { to, message }),
                RegisterOutput::Persist(record) => {
                    (self.is_writing, self.last_index) = (true, self.last_index + 1);
                    let index = self.last_index;
                    return Some(Effect::Persist { index, record });
                }
                RegisterOutput::Joined(acceptors) => self.acceptors = Some(acceptors),
                RegisterOutput::Chosen(value) => self.chosen = Some(value),
            }
        }

        None
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.register.poll_timeout()
    }
}

impl Node for Peer {
    type Message = Packet<NodeId, u64>;
    type Event = u64;
    type Record = Record;

    fn received(received: Received<Self::Message>) -> PeerInput {
        PeerInput::Sim(received)
    }

    fn effect(effect: Self::Output) -> Self::Output {
        effect
    }
}

/// A simulated cluster, and the first acceptors and value that any of its nodes reported.
struct Run {
    world: World<Peer>,
    /// The proposed values are `1..=proposed`.
    proposed: u64,
    acceptors: Option<Acceptors<NodeId>>,
    chosen: Option<u64>,
}

impl Run {
    fn new(seed: u64, link: Link) -> Self {
        let mut world = World::new(seed, link);
        for _ in 0..NODES {
            world.add(|boot| Peer::open(&boot));
        }

        Self {
            world,
            proposed: 0,
            acceptors: None,
            chosen: None,
        }
    }

    fn propose(&mut self, node: u32) {
        self.proposed += 1;
        let input = PeerInput::Propose(self.proposed);
        self.world.input(NodeId(node), input);
    }

    /// Runs the simulation for `duration`, checking agreement and validity after every step.
    fn advance(&mut self, duration: Duration) {
        self.world.run_with_check(duration, |world, node| {
            let peer = world.node(node);
            if let Some(acceptors) = &peer.acceptors {
                let first = self.acceptors.get_or_insert_with(|| acceptors.clone());
                assert_eq!(first, acceptors, "nodes must agree on the acceptors");
            }

            if let Some(value) = peer.chosen {
                let first = *self.chosen.get_or_insert(value);
                assert_eq!(first, value, "nodes must agree on the value");
                assert!(value <= self.proposed, "expected a proposed value");
            }
        });
    }

    fn has_lost_majority(&self) -> bool {
        let quorum = self
            .acceptors
            .clone()
            .and_then(|acceptor| Quorum::majority(acceptor).ok());
        let journals = self.world.nodes().map(|(_, peer)| &peer.id);
        quorum.is_some_and(|quorum| !quorum.is_reached(journals))
    }
}

fn run_with_faults(seed: u64, faults: &Schedule) -> Coverage {
    let link = Link::datagram(ms(1)..ms(20)).loss(0.1).duplicates(0.1);
    let mut run = Run::new(seed, link);
    run.world.apply_schedule(faults);

    // The first proposal comes before or after the acceptors are chosen, depending on the seed.
    for round in 0..40 {
        // Two majorities that have only node 1 in common, so the value depends on its disk.
        let isolate = |node| Fault::Partition([NodeId(node)].into());
        if seed.is_multiple_of(2) && round == 8 {
            run.world.inject(isolate(2));
        } else if seed.is_multiple_of(2) && round == 20 {
            run.world.inject(isolate(0));
            run.world.clear(&isolate(2));
        }

        if round >= seed % 20 {
            run.propose((seed + round) as u32 % NODES);
        }

        run.advance(ms(50));
    }

    run.world.heal();
    (0..NODES).for_each(|node| run.propose(node));

    let deadline = run.world.now() + ms(60_000);
    while run.world.nodes().any(|(_, peer)| peer.chosen.is_none()) && !run.has_lost_majority() {
        assert!(run.world.now() < deadline, "expected a chosen value");
        run.advance(ms(100));
    }

    let mut coverage = run.world.coverage();
    let acceptors = run.acceptors.iter().flatten();
    let has_new_voter = acceptors.clone().any(|id| id.node == NodeId(3));
    let has_lost_one = acceptors
        .clone()
        .any(|id| run.world.node(id.node).id != *id);
    coverage.add("acceptors from changed voters", has_new_voter.into());
    coverage.add("lost acceptor", has_lost_one.into());
    coverage.add("lost majority", run.has_lost_majority().into());

    coverage
}

/// Node 3 is not a voter, so nobody asks it for the value. Each run cuts it off 1 ms later.
#[test]
fn voters_learn_the_value_of_a_proposer_that_is_cut_off() {
    let mut unannounced = 0;
    for delay in 0..150 {
        let mut run = Run::new(delay, Link::datagram(ms(5)..ms(10)));
        run.advance(ms(3_000));
        run.propose(3);
        run.advance(ms(delay));

        // The proposer loses only its outgoing messages, so it can still see a majority accept.
        (0..3).for_each(|voter| run.world.inject(Fault::Clog(NodeId(3), NodeId(voter))));
        run.advance(ms(2_000));

        let informed = |run: &Run| {
            run.world
                .nodes()
                .filter(|node| node.1.chosen.is_some())
                .count()
        };

        if run.chosen.is_some() {
            unannounced += u32::from(informed(&run) == 1);
            run.advance(ms(30_000));
            assert_eq!(informed(&run), 4, "expected all nodes to learn the value");
        }
    }

    assert!(
        unannounced > 0,
        "expected a run that loses the announcement"
    );
}

#[test]
fn lost_disks_do_not_change_the_value_under_random_faults() {
    let wipe = |sampler: &mut FaultSampler| Fault::Wipe(NodeId(sampler.integer(1..4) as u32));
    let mix = FaultMix::new(NODES, ms(2_000))
        .with(6, wipe)
        .with(6, |sampler| Fault::Crash(sampler.node()))
        .with(2, |sampler| Fault::TornWrite(sampler.node()))
        .with(2, |sampler| Fault::Pause(sampler.node()))
        .with(8, |sampler| Fault::Clog(sampler.node(), sampler.node()))
        .with(6, |sampler| Fault::Partition(sampler.partition_side()));

    let coverage = for_schedules(effort::seeds(0..1_000), &mix, run_with_faults);

    if effort::IS_FULL {
        // `GREENROOM_SEEDS` overrides the number of seeds.
        let runs = coverage["run"];
        coverage.require([
            ("wipe", runs),
            ("partition", runs),
            ("acceptors from changed voters", runs / 50),
            ("lost acceptor", runs / 10),
            ("lost majority", runs / 50),
        ]);
    }
}
