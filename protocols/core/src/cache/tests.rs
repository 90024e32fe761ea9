//! A simulation that checks the staleness of every value that a cache serves under random faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng, Timers};
use greenroom_sim::{
    Coverage, Effect, Fault, FaultMix, Link, Node, NodeId, Received, Schedule, World, for_schedules,
};
use greenroom_support::effort;

use super::{CacheNode, DistributedCacheConfig, Entry, Input, LoadError, Message, Output, Store};
use crate::test_support::ms;

const NODES: [NodeId; 4] = [NodeId(0), NodeId(1), NodeId(2), NodeId(3)];
const KEYS: [&str; 4] = ["a", "b", "c", "never written"];
const TTL: Duration = ms(1_500);
const HEARTBEAT_INTERVAL: Duration = ms(150);
const FAULT_DURATION: Duration = ms(6_000);
const STEP: Duration = ms(25);

/// The version of each key in the source of truth. The cached values are these versions.
type Source = Rc<RefCell<[usize; KEYS.len()]>>;

/// A key, and a version of it.
type Version = (usize, usize);

/// A get, with the oldest versions that the TTL and the invalidations allow it to return.
#[derive(Debug, Clone, Copy, Hash)]
struct Get {
    key: usize,
    unexpired: usize,
    not_invalidated: usize,
}

#[derive(Hash)]
enum Event {
    Served(Get, usize),
    /// A finished invalidation, the nodes that confirmed it, and whether it succeeded.
    Invalidated(Version, Vec<NodeId>, bool),
}

#[derive(Default)]
struct MapStore(BTreeMap<String, Entry<usize>>);

impl Store for MapStore {
    type Value = usize;

    fn entry(&self, key: &str) -> Option<Entry<usize>> {
        self.0.get(key).cloned()
    }

    fn insert(&mut self, key: String, entry: Entry<usize>) {
        self.0.insert(key, entry);
    }

    fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// A cache node with a loader that reads the source at once, and returns after a random delay.
struct Host {
    cache: CacheNode<NodeId, MapStore, Get, Version>,
    source: Source,
    rng: SeededRng,
    /// The IDs of the running loads, with the versions that they have read.
    loads: Timers<(u64, usize)>,
    /// For each key, the versions of this generation's last started and last successful
    /// invalidation.
    invalidated: [(usize, usize); KEYS.len()],
    effects: VecDeque<Effect<Message<usize>, Event>>,
}

impl Host {
    fn execute_outputs(&mut self, now: Duration) {
        while let Some(output) = self.cache.poll_output() {
            match output {
                Output::Send(to, message) => self.effects.push_back(Effect::Send { to, message }),
                Output::Load(id, key) => {
                    let key = KEYS.iter().position(|known| *known == key);
                    let version = self.source.borrow()[key.expect("a known key")];
                    let is_slow = version > 0 && self.rng.random_bool(0.05);
                    let delay = self
                        .rng
                        .duration_up_to(if is_slow { 2 * TTL } else { ms(150) });
                    self.loads.set((id, version), now + delay);
                }
                Output::Respond(get, result) => {
                    let served = result.map(|version| Effect::Event(Event::Served(get, version)));
                    self.effects.extend(served);
                }
                Output::Invalidated {
                    caller: (key, version),
                    confirmed,
                    unconfirmed,
                } => {
                    if unconfirmed.is_empty() {
                        self.invalidated[key].1 = version;
                    }

                    let event =
                        Event::Invalidated((key, version), confirmed, unconfirmed.is_empty());
                    self.effects.push_back(Effect::Event(event));
                }
                Output::Placement(_) => {}
            }
        }
    }
}

impl Machine for Host {
    type Input = Input<NodeId, usize, Get, Version>;
    type Output = Effect<Message<usize>, Event>;

    fn handle(&mut self, now: Duration, input: Self::Input) {
        if let Input::Invalidate(_, (key, version)) = input {
            self.invalidated[key].0 = version;
        }
        self.cache.handle(now, input);
        self.execute_outputs(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some((id, version)) = self.loads.pop_expired(now) {
            let result = match version > 0 && self.rng.random_bool(0.05) {
                true => Err(LoadError::Failed(String::new())),
                false => Ok(version),
            };
            self.cache.handle(now, Input::Loaded(id, result));
        }

        self.cache.handle_timeout(now);
        self.execute_outputs(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let deadlines = [self.cache.poll_timeout(), self.loads.next_deadline()];
        deadlines.into_iter().flatten().min()
    }
}

impl Node for Host {
    type Message = Message<usize>;
    type Event = Event;
    type Record = ();

    fn received(received: Received<Self::Message>) -> Self::Input {
        match received {
            Received::Message { from, message } => Input::Message(from, message),
            other => unreachable!("a cache uses neither streams nor disks: {other:?}"),
        }
    }

    fn effect(effect: Self::Output) -> Self::Output {
        effect
    }
}

struct Scenario {
    world: World<Host>,
    source: Source,
    rng: SeededRng,
    /// For each key, the times at which its versions from 1 were written.
    written_at: [Vec<Duration>; KEYS.len()],
    /// For each node and key, the latest version whose invalidation the node has confirmed.
    confirmed: [[usize; KEYS.len()]; NODES.len()],
    coverage: Coverage,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let link = Link::datagram(ms(0)..ms(60)).loss(0.03).duplicates(0.05);
        let mut world = World::new(seed, link);
        let source = Source::default();

        let config = DistributedCacheConfig {
            ttl: TTL,
            replication_factor: 2 + seed as usize % 2,
            load_timeout: 2 * TTL,
            heartbeat_interval: HEARTBEAT_INTERVAL,
            retained_invalidations: 3,
            shard_count: 8,
            ..DistributedCacheConfig::default()
        };

        for _ in NODES {
            let source = Rc::clone(&source);
            world.add(move |boot| {
                let cache = CacheNode::new(boot.node, boot.seed, config, MapStore::default());
                let mut cache = cache.expect("a valid configuration");
                cache.handle(boot.now, Input::Members(NODES.into()));

                Host {
                    cache,
                    source: Rc::clone(&source),
                    rng: SeededRng::new(boot.seed),
                    loads: Timers::new(),
                    invalidated: Default::default(),
                    effects: VecDeque::new(),
                }
            });
        }

        Self {
            world,
            source,
            rng: SeededRng::new(seed ^ 0xcace),
            written_at: Default::default(),
            confirmed: Default::default(),
            coverage: Coverage::default(),
        }
    }

    fn random_operation(&mut self) {
        let node = NODES[self.rng.random_below(NODES.len() as u64) as usize];
        let key = self.rng.random_below(KEYS.len() as u64 - 1) as usize;
        match self.rng.random_below(100) {
            _ if !self.world.is_up(node) => {}
            0..3 => {
                // The membership is wrong for a while.
                let members = NODES.into_iter().filter(|_| self.rng.random_bool(0.8));
                self.world.input(node, Input::Members(members.collect()));
            }
            3..10 => self.world.input(node, Input::Members(NODES.into())),
            10..22 => {
                self.written_at[key].push(self.world.now());
                let version = self.written_at[key].len();
                self.source.borrow_mut()[key] = version;

                // The last key that is written relies on the TTL alone.
                if key != 2 {
                    let invalidate = Input::Invalidate(KEYS[key].to_owned(), (key, version));
                    self.world.input(node, invalidate);
                }
            }
            choice => {
                // Like a caller that fails over: to any owner, or to its own node.
                let placement = self.world.node(node).cache.placement();
                let owner = placement.owners(KEYS[key]).nth(choice as usize % 4);
                self.get(node, owner.copied().unwrap_or(node), key);
            }
        }
    }

    fn get(&mut self, caller: NodeId, owner: NodeId, key: usize) {
        // Clocks run slow by at most 500 ppm.
        let horizon = self.world.now().saturating_sub(TTL + TTL / 1_000);
        let own = self.world.node(caller).invalidated[key].1;
        let get = Get {
            key,
            unexpired: self.written_at[key].partition_point(|at| *at < horizon),
            not_invalidated: own.max(self.confirmed[owner.index()][key]),
        };
        self.world
            .input(owner, Input::Get(KEYS[key].to_owned(), get));
    }

    /// Runs for `duration` and checks the values that were served. Returns their number.
    fn run(&mut self, duration: Duration) -> usize {
        self.world.run(duration);
        let mut served = 0;
        for (at, node, event) in self.world.take_events() {
            match event {
                Event::Served(get, version) => {
                    assert!(
                        version >= get.unexpired.max(get.not_invalidated),
                        "at {at:?}, {node} served version {version} for {get:?}"
                    );

                    served += 1;
                    if version < self.written_at[get.key].len() {
                        self.coverage.add("stale value within the bound", 1);
                    }
                }
                Event::Invalidated((key, version), nodes, is_complete) => {
                    for node in nodes.into_iter().chain([node]) {
                        let confirmed = &mut self.confirmed[node.index()][key];
                        *confirmed = version.max(*confirmed);
                    }
                    self.coverage
                        .add("complete invalidation", is_complete.into());
                }
            }
        }

        served
    }

    /// Checks that after the faults, missed invalidations arrive well before the TTL.
    fn check_repair(&mut self) {
        for from in NODES {
            for to in NODES {
                self.world.set_link(from, to, Link::datagram(ms(0)..ms(10)));
            }
            self.world.input(from, Input::Members(NODES.into()));
        }

        self.run(3 * HEARTBEAT_INTERVAL);
        for (node, host) in self.world.nodes() {
            assert_eq!(host.cache.placement().hosts(), NODES, "{node}");
            for (key, name) in KEYS.iter().enumerate() {
                let invalidated = self.world.nodes().map(|(_, host)| host.invalidated[key].0);
                let stored = host.cache.store().entry(name).map(|entry| entry.value);
                assert!(stored.is_none() || stored >= invalidated.max(), "{node}");
            }
        }
    }

    /// Checks that concurrent gets on all nodes cause one load, whose value all owners store.
    fn check_single_load(&mut self) {
        let key = 3;
        let name = KEYS[3];

        let loads = |world: &World<Host>| -> u64 {
            world
                .nodes()
                .map(|(_, host)| host.cache.stats().loads)
                .sum()
        };

        let before = loads(&self.world);
        let mut owners = BTreeSet::new();
        for node in NODES {
            let placement = self.world.node(node).cache.placement();
            owners.extend(placement.owners(name).copied());
            let primary = *placement.owners(name).next().expect("a key has an owner");
            self.get(node, primary, key);
        }

        assert!(self.run(ms(250)) >= NODES.len());
        assert_eq!(loads(&self.world) - before, 1);

        for (node, host) in self.world.nodes() {
            let is_stored = host.cache.store().entry(name).is_some();
            assert_eq!(is_stored, owners.contains(&node), "{node}");
        }
    }
}

fn scenario(seed: u64, schedule: &Schedule) -> Coverage {
    let mut scenario = Scenario::new(seed);
    scenario.world.apply_schedule(schedule);

    while scenario.world.now() <= FAULT_DURATION {
        scenario.random_operation();
        scenario.run(STEP);
    }

    scenario.check_repair();
    scenario.check_single_load();
    let mut coverage = scenario.coverage;
    coverage += scenario.world.coverage();

    for (_, host) in scenario.world.nodes() {
        let stats = host.cache.stats();
        coverage.add("coalesced get", stats.coalesced);
        coverage.add("failed load", stats.failed_loads);
        coverage.add("discarded value", stats.discarded);
        coverage.add("unconfirmed invalidation", stats.unconfirmed_invalidations);
        coverage.add("clear", stats.clears);
    }

    coverage
}

#[test]
fn staleness_is_bounded_under_random_faults() {
    let mix = FaultMix::new(NODES.len() as u32, FAULT_DURATION)
        .with(2, |sampler| Fault::Crash(sampler.node()))
        .with(3, |sampler| Fault::Pause(sampler.node()))
        .with(5, |sampler| Fault::Partition(sampler.partition_side()))
        .with(2, |sampler| Fault::OneWay(sampler.partition_side()))
        .with(3, |sampler| Fault::Clog(sampler.node(), sampler.node()))
        .with(1, |sampler| {
            Fault::ClockDrift(sampler.node(), sampler.integer(-500..500))
        });

    let coverage = for_schedules(effort::seeds(0..100), &mix, scenario);

    if effort::IS_FULL {
        coverage.require([
            ("restart", 50),
            ("pause", 50),
            ("partition", 100),
            ("duplicated", 1_000),
            ("coalesced get", 200),
            ("failed load", 50),
            ("discarded value", 100),
            ("complete invalidation", 500),
            ("unconfirmed invalidation", 20),
            ("clear", 5),
            ("stale value within the bound", 500),
        ]);
    }
}

#[test]
fn lost_host_is_unconfirmed_for_a_ttl_unless_it_has_left() {
    let [caller, others @ ..] = NODES;
    let is_confirmed = |scenario: &mut Scenario| {
        let invalidate = Input::Invalidate(KEYS[0].to_owned(), (0, 0));
        scenario.world.input(caller, invalidate);
        scenario.world.run(4 * HEARTBEAT_INTERVAL);

        let events = scenario.world.take_events();
        let [(_, _, Event::Invalidated(_, _, is_complete))] = events[..] else {
            panic!("the invalidation has not ended");
        };
        is_complete
    };

    for has_left in [false, true] {
        let mut scenario = Scenario::new(1);
        scenario.check_repair();
        assert!(is_confirmed(&mut scenario));

        let [lost, remaining @ ..] = others;
        scenario.world.inject(Fault::Partition([lost].into()));
        scenario
            .world
            .input(caller, Input::Members(remaining.into()));
        if has_left {
            scenario.world.input(caller, Input::Left(lost));
        }

        for _ in 0..3 {
            assert_eq!(is_confirmed(&mut scenario), has_left);
        }
        scenario.world.run(2 * TTL);
        assert!(is_confirmed(&mut scenario));
    }
}
