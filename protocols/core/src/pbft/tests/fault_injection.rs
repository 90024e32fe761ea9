//! Safety and liveness with Byzantine replicas, crashes and network faults.

use std::cell::RefCell;
use std::rc::Rc;

use greenroom_sim::{Coverage, Fault, FaultMix, Link, NodeId, Schedule, World, for_schedules};
use greenroom_support::effort;

use super::adversary::Attack;
use super::checker::Checker;
use super::peer::{Group, Peer, PeerInput};
use super::*;

/// The clients invoke one operation in each round, while the faults last.
const ROUNDS: u32 = 10;
const ROUND: Duration = ms(60);

struct Simulation {
    world: World<Peer>,
    checker: Rc<RefCell<Checker>>,
    replicas: u16,
}

impl Simulation {
    fn new(seed: u64, group: &Group) -> Self {
        let link = Link::datagram(ms(1)..ms(10)).loss(0.04).duplicates(0.02);
        let mut world = World::new(seed, link);
        let checker = Rc::default();
        for _ in 0..config(group.replicas).members {
            let group = group.clone();
            let checker = Rc::clone(&checker);
            world.add(move |boot| Peer::open(boot, &group, &checker));
        }

        Self {
            world,
            checker,
            replicas: group.replicas,
        }
    }

    /// Invokes a new operation on one of the two clients, in turn.
    fn invoke(&mut self) -> u64 {
        self.checker.borrow_mut().invoked += 1;
        let operation = self.checker.borrow().invoked;
        let client = NodeId(u32::from(self.replicas) + operation as u32 % 2);
        self.world.input(client, PeerInput::Invoke(operation));
        operation
    }

    fn run_workload(&mut self) {
        for _ in 0..ROUNDS {
            self.invoke();
            self.world.run(ROUND);
        }
    }

    fn assert_safe(&self) {
        let mut checker = self.checker.borrow_mut();
        checker.check_views(config(self.replicas).max_faulty());
        assert_eq!(checker.violations, [""; 0], "expected no violation");
    }

    fn run_until(&mut self, duration: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.world.now() + duration;
        while !condition(self) && self.world.now() < deadline {
            self.world.run(ms(10));
        }
        condition(self)
    }

    fn correct_replicas(&self) -> impl Iterator<Item = PbftStatus> {
        let peers = self.world.nodes().map(|(_, peer)| peer);
        let correct = peers.filter(|peer| peer.adversary.is_none());
        correct.flat_map(|peer| &peer.replica).map(Replica::status)
    }

    /// Expects that a new operation completes, and that all correct replicas execute it.
    fn expect_progress(&mut self) {
        let has_completed = (0..100).any(|_| {
            let operation = self.invoke();
            let is_done = |run: &Self| run.checker.borrow().completed.contains(&operation);
            self.run_until(ms(400), is_done)
        });
        let executed = self.correct_replicas().map(|status| status.executed).max();
        let has_converged = self.run_until(ms(20_000), |run| {
            let mut replicas = run.correct_replicas();
            replicas.all(|status| Some(status.executed) >= executed)
        });

        self.assert_safe();
        let replicas: Vec<_> = self.correct_replicas().collect();
        assert!(has_completed, "expected a result: {replicas:#?}");
        assert!(has_converged, "expected all to catch up: {replicas:#?}");
    }
}

/// Runs a group of 4 or 7 replicas, of which f are faulty, through `faults`.
fn run_with_faults(seed: u64, faults: &Schedule) -> Coverage {
    use Attack::*;

    let (attack, name) = [
        (Equivocate, "equivocating"),
        (Mixed, "mixed attacks"),
        (Silent, "silent"),
        (Replay, "replaying"),
        (Forge, "forging"),
    ][seed as usize % 5];

    // The replicas with the lowest IDs are the first primaries.
    let first = [0, 1, 0, 2][seed as usize % 4];
    let (replicas, faulty) = match seed % 23 {
        7 => (7, vec![first, first + 1]),
        _ => (4, vec![first]),
    };

    let group = Group {
        replicas,
        faulty,
        attack,
    };
    let mut simulation = Simulation::new(seed, &group);
    simulation.world.apply_schedule(faults);
    simulation.run_workload();
    simulation.assert_safe();

    simulation.world.heal();
    simulation.expect_progress();

    let mut coverage = simulation.world.coverage();
    coverage += simulation.checker.take().coverage;
    coverage.add(name, 1);
    coverage
}

#[test]
fn f_byzantine_replicas_are_tolerated_under_random_faults() {
    let mix = FaultMix::new(4, ROUND * ROUNDS)
        .with(5, |sampler| Fault::Crash(sampler.node()))
        .with(2, |sampler| Fault::TornWrite(sampler.node()))
        .with(1, |sampler| Fault::Pause(sampler.node()))
        .with(1, |sampler| Fault::SlowDisk(sampler.node(), ms(30)))
        .with(4, |sampler| Fault::Clog(sampler.node(), sampler.node()))
        .with(2, |sampler| Fault::Partition(sampler.partition_side()))
        .with(1, |sampler| Fault::OneWay(sampler.partition_side()))
        .with(1, |sampler| Fault::ClockJump(sampler.node(), ms(200)));

    let coverage = for_schedules(effort::seeds(0..200), &mix, run_with_faults);

    if effort::IS_FULL {
        // `GREENROOM_SEEDS` overrides the number of seeds.
        let runs = coverage["run"];
        coverage.require([
            ("crash", runs),
            ("partition", runs / 2),
            ("equivocating", runs / 6),
            ("silent", runs / 6),
            ("replaying", runs / 6),
            ("new view", runs),
            ("null request", runs / 20),
            ("fetched request", runs / 200),
            ("stable checkpoint", 3 * runs),
            ("state transfer", runs / 20),
            ("the primary has equivocated", runs / 200),
            ("the pre-prepare contradicts the new view", runs / 200),
            ("the signature is invalid", runs / 5),
            ("the signers are not a quorum", runs / 5),
            ("the chunk does not match the stable checkpoint", runs / 200),
        ]);
    }
}

#[test]
fn checker_finds_disagreement_with_f_plus_one_byzantine_replicas() {
    let count_disagreements = |faulty: &[u16]| {
        let group = Group {
            replicas: 4,
            faulty: faulty.to_vec(),
            attack: Attack::Equivocate,
        };

        let disagrees = |seed: &u64| {
            let mut simulation = Simulation::new(*seed, &group);
            simulation.run_workload();
            let violations = simulation.checker.take().violations;
            let mut violations = violations.iter();
            violations.any(|violation| violation.starts_with("different requests executed"))
        };
        (0..10).filter(disagrees).count()
    };
    assert_eq!(count_disagreements(&[0]), 0);
    assert!(count_disagreements(&[0, 1]) >= 5, "expected disagreement");
}
