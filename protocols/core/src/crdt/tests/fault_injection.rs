//! Convergence, quorums, durability and pruning of the replicator under random faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng};
use greenroom_sim::{
    Boot, Coverage, Effect, Fault, FaultMix, Link, Node, NodeId, Received, Schedule, World,
    for_schedules,
};
use greenroom_support::effort;
use serde::{Deserialize, Serialize};

use super::super::replicator::{
    CrdtConsistency, Input, Message, Output, Replicator, ReplicatorConfig, ValueStorage,
};
use super::*;
use crate::test_support::ms;

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
/// The node that is cut off for longer than `prune_after`.
const ABSENT: NodeId = NodeId(2);
const BOOT_MILLIS: u64 = 1_000;
const COUNTER_KEY: u8 = 0;
const SET_KEY: u8 = 1;

/// An operation. Each increment and add has a unique number. That number modulo 3 is the ID of the
/// node that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Op {
    Increment(u64),
    Add(u64),
    Remove(u64),
}

/// A counter and a set, with the operations that they should reflect. The history has no metadata
/// to prune or to reuse, so it is the model for the other two.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Probe {
    counter: GCounter,
    set: OrSet<u64>,
    history: GSet<Op>,
}

impl Crdt for Probe {
    type Op = Op;

    fn kind() -> String {
        "Probe".to_owned()
    }

    fn delta(&self, op: Op, writer: &Writer) -> Result<Self, CounterOverflow> {
        let mut delta = Self::default();
        match op {
            Op::Increment(_) => delta.counter = self.counter.delta(1, writer)?,
            Op::Add(id) => delta.set = self.set.delta(SetOp::Add(id), writer)?,
            Op::Remove(id) if !self.set.contains(&id) => return Ok(delta),
            Op::Remove(id) => delta.set = self.set.delta(SetOp::Remove(id), writer)?,
        }

        delta.history = self.history.delta(op, writer)?;
        Ok(delta)
    }

    fn merge(&mut self, other: &Self) -> bool {
        self.counter.merge(&other.counter)
            | self.set.merge(&other.set)
            | self.history.merge(&other.history)
    }

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        [self.counter.replicas(), self.set.replicas()].concat()
    }

    fn prune(&mut self, pruned: &Pruned) {
        self.counter.prune(pruned);
        self.set.prune(pruned);
    }
}

impl Probe {
    /// Checks that nothing was counted twice or restored, and that the updates of the nodes that
    /// satisfy `is_complete` are all present.
    fn check(&self, is_complete: impl Fn(NodeId) -> bool) {
        let is_required = |id: u64| is_complete(NodeId(id as u32 % 3));
        let mut least = 0;
        let mut most = 0;
        for op in self.history.iter() {
            match *op {
                Op::Increment(id) => (least, most) = (least + u64::from(is_required(id)), most + 1),
                Op::Add(id) if is_required(id) && !self.history.contains(&Op::Remove(id)) => {
                    assert!(self.set.contains(&id), "element {id} was lost");
                }
                Op::Add(_) => {}
                Op::Remove(id) => assert!(!self.set.contains(&id), "element {id} was restored"),
            }
        }

        let value = self.counter.value();
        assert!(value <= most, "an increment was counted twice: {self:?}");
        assert!(value >= least, "an increment was lost: {self:?}");
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Durable,
    Volatile,
    /// Durable, and the absent node is removed although it is only partitioned.
    Removal,
}

struct SimNode(Replicator<u8, Probe>);

/// A successful request, with the operations that its node had at that moment.
type Done = Option<(u64, Vec<Op>)>;

impl SimNode {
    fn boot(boot: &Boot<Vec<u8>>, mode: Mode) -> Self {
        let config = ReplicatorConfig {
            storage: match mode {
                Mode::Volatile => ValueStorage::Memory,
                _ => ValueStorage::Journal,
            },
            initial_nodes: (0..3).map(node_name).collect(),
            request_timeout: ms(300),
            retransmit_interval: ms(40),
            prune_after: ms(160),
            max_log_bytes: 250,
            chunk_bytes: 120,
            ..ReplicatorConfig::default()
        };

        let codec = postcard_codec();
        let started = BOOT_MILLIS + boot.now.as_millis() as u64;
        let generation = NodeGeneration::new(started, 0, boot.seed % 1_000_000);
        let replica = CrdtReplicaId::new(node_name(boot.node.index()), generation);
        let members = Input::Members(config.initial_nodes.iter().cloned().collect());

        let mut machine = Replicator::new(replica, BOOT_MILLIS, config, codec).expect("valid");
        for stored in &boot.disk {
            let bytes = stored.record.as_ref().expect("no fault corrupts the disk");
            machine.recover(stored.index, bytes).expect("recover");
        }

        machine.handle(boot.now, members);
        Self(machine)
    }

    fn values(&self) -> [Option<&Probe>; 2] {
        [COUNTER_KEY, SET_KEY].map(|key| self.0.get(&key))
    }

    fn history(&self) -> Vec<Op> {
        let values = self.values().into_iter().flatten();
        values.flat_map(|v| v.history.iter().copied()).collect()
    }
}

impl Machine for SimNode {
    type Input = Input<u8, Op>;
    type Output = Effect<Message, Done, Vec<u8>>;

    fn handle(&mut self, now: Duration, input: Self::Input) {
        self.0.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.0.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        Some(match self.0.poll_output()? {
            Output::Send(to, message) => {
                let to = NodeId(to.as_str()[1..].parse().expect("a node number"));
                Effect::Send { to, message }
            }
            Output::Persist(index, record) => Effect::Persist { index, record },
            Output::Discard(index) => Effect::Discard(index),
            Output::Done(id, result) => Effect::Event(result.ok().map(|()| (id, self.history()))),
            Output::Changed(key) => {
                self.0.get(&key).expect("it has changed").check(|_| false);
                Effect::Event(None)
            }
            Output::Error(error) => panic!("{error}"),
        })
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.0.poll_timeout()
    }
}

impl Node for SimNode {
    type Message = Message;
    type Event = Done;
    type Record = Vec<u8>;

    fn received(received: Received<Message>) -> Self::Input {
        match received {
            Received::Message { from, message } => Input::Message(node_name(from.index()), message),
            Received::Persisted(index) => Input::Persisted(index),
            _ => unreachable!("there are no streams and no failing disks"),
        }
    }

    fn effect(output: Self::Output) -> Self::Output {
        output
    }
}

struct Scenario {
    world: World<SimNode>,
    mode: Mode,
    rng: SeededRng,
    last_id: u64,
    /// The increments and adds in progress.
    writes: BTreeMap<u64, (Op, CrdtConsistency)>,
    /// The majority reads in progress, and the operations that each must observe.
    reads: BTreeMap<u64, Vec<Op>>,
    acknowledged: Vec<Op>,
    acknowledged_by_quorum: Vec<Op>,
    coverage: Coverage,
}

impl Scenario {
    fn update(&mut self, node: NodeId, op: impl Fn(u64) -> Op, consistency: CrdtConsistency) {
        self.last_id += 3;
        let id = self.last_id + u64::from(node.0);
        let op = op(id);
        let is_increment = matches!(op, Op::Increment(_));
        let key = if is_increment { COUNTER_KEY } else { SET_KEY };

        if !matches!(op, Op::Remove(_)) {
            self.writes.insert(id, (op, consistency));
        }

        let update = Input::Update {
            id,
            key,
            op,
            consistency,
        };
        self.world.input(node, update);
    }

    fn random_request(&mut self) {
        use CrdtConsistency::{All, Local, Majority};

        let node = NODES[self.rng.random_below(3) as usize];
        let consistency = [Local, Majority, Majority, All][self.rng.random_below(4) as usize];
        let set = self.world.node(node).0.get(&SET_KEY);
        let element = set.and_then(|probe| probe.set.iter().next().copied());
        match (self.rng.random_below(7), element) {
            (0..3, _) => self.update(node, Op::Increment, consistency),
            (3, _) => {
                self.last_id += 3;
                let id = self.last_id;
                let consistency = Majority;
                self.reads.insert(id, self.acknowledged_by_quorum.clone());
                self.world.input(node, Input::Read { id, consistency });
            }
            (4 | 5, Some(element)) => self.update(node, |_| Op::Remove(element), consistency),
            _ => self.update(node, Op::Add, consistency),
        }
    }

    fn run(&mut self, duration: Duration) {
        self.world.run(duration);
        for (id, seen) in self.world.take_events().into_iter().filter_map(|e| e.2) {
            if let Some((op, consistency)) = self.writes.remove(&id) {
                self.acknowledged.push(op);
                if consistency != CrdtConsistency::Local {
                    self.acknowledged_by_quorum.push(op);
                }
            } else if let Some(expected) = self.reads.remove(&id)
                && self.mode == Mode::Durable
            {
                let missed = expected.iter().find(|op| !seen.contains(op));
                assert_eq!(missed, None, "a majority read missed a majority write");
                self.coverage.add("majority read", 1);
            }
        }
    }

    /// Tells each node whether the absent node is reachable, as the membership does.
    fn set_members(&mut self, is_split: bool) {
        for node in NODES {
            let is_member = |other: &&NodeId| !is_split || (**other == ABSENT) == (node == ABSENT);
            let members = NODES.iter().filter(is_member);
            let members = members.map(|member| node_name(member.index())).collect();
            self.world.input(node, Input::Members(members));
        }
    }

    /// Waits until the nodes are equal and stay so for a round of pruning. Returns the counter.
    fn converge(&mut self) -> u64 {
        let mut equal_rounds = 0;
        for _ in 0..100 {
            self.run(ms(100));
            let values = NODES.map(|node| self.world.node(node).values());
            let is_equal = values[0] == values[1] && values[1] == values[2];
            equal_rounds = if is_equal { equal_rounds + 1 } else { 0 };

            if equal_rounds == 3 {
                for probe in values[0].into_iter().flatten() {
                    probe.check(|node| node != ABSENT || self.mode != Mode::Removal);
                }
                return values[0][0].map_or(0, |probe| probe.counter.value());
            }
        }

        panic!("the nodes did not converge");
    }
}

fn run_with_faults(seed: u64, faults: &Schedule) -> Coverage {
    let mode = [Mode::Durable, Mode::Volatile, Mode::Removal][seed as usize % 3];
    let link = Link::datagram(ms(1)..ms(10)).loss(0.1).duplicates(0.05);
    let mut scenario = Scenario {
        world: World::new(seed, link),
        mode,
        rng: SeededRng::new(seed),
        last_id: 0,
        writes: BTreeMap::new(),
        reads: BTreeMap::new(),
        acknowledged: Vec::new(),
        acknowledged_by_quorum: Vec::new(),
        coverage: Coverage::default(),
    };

    for _ in NODES {
        scenario.world.add(move |boot| SimNode::boot(&boot, mode));
    }

    scenario.world.apply_schedule(faults);
    for step in 0..24 {
        if step == 10 && (mode == Mode::Removal || seed.is_multiple_of(2)) {
            let partition = Fault::Partition(BTreeSet::from([ABSENT]));
            scenario.world.inject(partition);
            scenario.set_members(true);
        }

        if step == 12 && mode == Mode::Removal {
            let removal = Input::Remove(node_name(ABSENT.index()));
            scenario.world.input(NODES[0], removal);
        }

        scenario.random_request();
        scenario.run(ms(50));
    }

    scenario.world.heal();
    scenario.set_members(false);
    let before = scenario.converge();

    // Every node can write again, including one whose identity was pruned.
    for node in NODES {
        scenario.update(node, Op::Increment, CrdtConsistency::Local);
    }

    assert_eq!(scenario.converge(), before + 3);
    let history = scenario.world.node(ABSENT).history();
    let lost = scenario
        .acknowledged
        .iter()
        .find(|op| !history.contains(op));
    assert!(mode == Mode::Volatile || lost.is_none(), "lost {lost:?}");

    let mut coverage = scenario.coverage;
    coverage += scenario.world.coverage();

    for (_, node) in scenario.world.nodes() {
        let stats = node.0.stats();
        coverage.add("timeout", stats.timeouts);
        coverage.add("full state", stats.full_states_sent);
        coverage.add("rejoin", stats.rejoins);

        match mode {
            Mode::Removal => coverage.add("pruned with removal", stats.pruned),
            Mode::Durable | Mode::Volatile => coverage.add("pruned", stats.pruned),
        }
    }

    coverage
}

#[test]
fn replicas_converge_to_the_model_under_random_faults() {
    let mix = FaultMix::new(3, ms(1_200))
        .with(5, |sampler| Fault::Crash(sampler.node()))
        .with(1, |sampler| Fault::Pause(sampler.node()))
        .with(2, |sampler| Fault::Partition(sampler.partition_side()))
        .with(3, |sampler| Fault::Clog(sampler.node(), sampler.node()))
        .with(2, |sampler| Fault::SlowDisk(sampler.node(), ms(60)));

    let coverage = for_schedules(effort::seeds(0..150), &mix, run_with_faults);
    let runs = coverage["run"];
    if runs >= 100 {
        coverage.require([
            ("crash", runs),
            ("partition", runs / 2),
            ("timeout", runs),
            ("full state", runs),
            ("majority read", runs / 4),
            ("pruned", runs / 2),
            ("pruned with removal", runs / 2),
            ("rejoin", runs / 10),
        ]);
    }
}
