//! Runs a [`SagaBucket`] against a model of the store and of the receivers, in any order of events.

mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use greenroom::codec;
use greenroom_machine::SeededRng;
use greenroom_protocols_core::sharding::Pause;
use greenroom_sim::{Coverage, for_seeds};
use greenroom_support::effort;

use self::model::{KEYS, Mood, Receivers, Store};
use super::{Home, Opened, SagaBucket};
use crate::config::DurableConfig;
use crate::losses::Losses;
use crate::memory::WorkShare;
use crate::partitions::Partitions;
use crate::saga::hosted::catalog::Catalog;
use crate::saga::hosted::events::{
    Attempt, Attempted, Caller, CallerId, Effect, Event, Expected, Gate, Handler, Load, Moment,
};
use crate::saga::hosted::stored::Head;
use crate::saga::hosted::wire::{Action, Answer, Denial};
use crate::saga::{SagaConfig, SagaDefinition, SagaSignal, StepConfig, StepContext, StepError};
use crate::shard::settings::Settings;
use crate::shard::state::Ownership;
use crate::store::records::{decode, encode};
use crate::tests::faulty_store::{FaultyStore, SHARDS};
use crate::wall_time::{Now, WallTime};
use crate::wire::not_owned;

const STEPS: usize = 1_500;
const START: WallTime = WallTime::from_millis(1_000_000);
const APPROVED: SagaSignal<()> = SagaSignal::new("approved");

/// The steps that call a receiver. Step 2 waits for the signal.
const CALLS: [usize; 4] = [0, 1, 3, 4];

fn catalog(max_running: usize) -> Catalog {
    let unused = async |_: StepContext<u8>| Ok::<_, StepError>(());
    let steps = StepConfig::default().max_attempts(3);
    let config = SagaConfig::default().steps(steps).max_running(max_running);
    let definition = SagaDefinition::builder("trip")
        .config(config.deadline(Duration::from_secs(60)))
        .compensatable("flight", [], unused, unused)
        .compensatable("hotel", [], unused, unused)
        .wait_for_optional(APPROVED, ["flight", "hotel"], Duration::from_secs(2))
        .pivot("pay", ["approved"], unused, unused)
        .retriable("mail", ["pay"], unused);

    Catalog {
        name: "trips".into(),
        executor: "trip-0".to_owned(),
        definitions: definition.build().unwrap().inner.into_all_versions(),
        stand_ins: BTreeMap::new(),
    }
}

/// All that outlasts one owner of the bucket.
struct World {
    rng: SeededRng,
    catalog: Arc<Catalog>,
    settings: Arc<Settings>,
    memory: Arc<WorkShare>,
    store: Store,
    receivers: Receivers,
    time: WallTime,
    generation: u64,
    /// The steps that need no further execution, for as long as no owner has crashed: one has
    /// succeeded, or the first one was refused.
    decided: BTreeSet<(Arc<str>, usize)>,
    /// The steps of which an attempt has had an unknown outcome since then.
    unknown: BTreeSet<(Arc<str>, usize)>,
    coverage: Coverage,
}

impl World {
    fn moment(&self) -> Moment {
        let now = Now {
            uptime: self.time.since(START),
            wall: self.time,
        };
        Moment {
            now,
            losses: Losses(Some(Pause::default())),
            cluster_id: 0,
        }
    }

    fn pick(&mut self, len: usize) -> usize {
        self.rng.random_below(len as u64) as usize
    }

    fn open(&mut self) -> SagaBucket {
        let stored = self.store.records.get(&KEYS.head());
        let new = || Head::new(self.catalog.executor.clone());
        let mut head = stored.map_or_else(new, |head| decode(head).unwrap());
        let next_run = head.begin_epoch(0, self.time);
        self.store.records.insert(KEYS.head(), encode(&head));
        assert_eq!(head.waiting, self.store.waiting().len() as u64);

        self.generation += 1;
        let home = Home {
            keys: KEYS,
            ownership: Ownership {
                generation: self.generation,
                ..Ownership::default()
            },
            settings: Arc::clone(&self.settings),
            ids: Arc::default(),
            memory: self.memory.open_account(),
        };
        let opened = Opened {
            catalog: Arc::clone(&self.catalog),
            head,
            next_run,
            running: self.store.running(),
        };
        SagaBucket::new(home, opened, self.moment(), self.rng.next_u64())
    }
}

struct Run {
    world: World,
    bucket: SagaBucket,
    gate: Gate,
    loads: Vec<Load>,
    attempts: Vec<Attempt>,
    /// The requests that have no answer yet.
    callers: BTreeMap<CallerId, (String, Action)>,
    next_caller: usize,
    /// The number of IDs that have been started. The latest ones get the requests.
    sagas: usize,
    has_faults: bool,
}

impl Run {
    fn new(seed: u64) -> Self {
        let store = FaultyStore::with_seed(seed);
        let partitions = Partitions::new(&store, SHARDS);
        let settings = Settings::new("trips", DurableConfig::default(), &store, &partitions);

        // Room for two new sagas, by their number or by their size, or for all.
        let (max_running, memory) =
            [(32, 1 << 30), (65_536, 8_000), (65_536, 1 << 30)][seed as usize % 3];
        let mut world = World {
            rng: SeededRng::new(seed),
            catalog: Arc::new(catalog(max_running)),
            settings: Arc::new(settings),
            memory: WorkShare::new(memory),
            store: Store::default(),
            receivers: Receivers::default(),
            time: START,
            generation: 0,
            decided: BTreeSet::new(),
            unknown: BTreeSet::new(),
            coverage: Coverage::default(),
        };

        Self {
            bucket: world.open(),
            world,
            gate: Gate::Held,
            loads: Vec::new(),
            attempts: Vec::new(),
            callers: BTreeMap::new(),
            next_caller: 0,
            sagas: 0,
            has_faults: true,
        }
    }

    fn handle(&mut self, event: Event) {
        self.bucket.handle(self.world.moment(), event);
        self.bucket.check_invariants().unwrap();

        for effect in self.bucket.take_effects(Vec::new()) {
            match effect {
                Effect::Commit(commit) => self.world.store.unwritten.push_back((commit, true)),
                Effect::Store(commit) => self.world.store.unwritten.push_back((commit, false)),
                Effect::Load(load) => self.loads.push(load),
                Effect::Attempt(attempt) => self.on_attempt(attempt),
                Effect::Interrupt(attempt) => attempt.abort(),
                Effect::Reply(caller, answer) => {
                    let (id, action) = self.callers.remove(&caller).expect("one answer each");
                    if let Ok(answer) = answer {
                        self.check_answer(&id, &action, &answer);
                    }
                }
                Effect::Forget(caller) => {
                    self.callers.remove(&caller).expect("one answer each");
                    self.world.coverage.add("caller that gives up", 1);
                }
                Effect::Report(_) => {}
            }
        }
    }

    fn on_attempt(&mut self, attempt: Attempt) {
        let id = &attempt.id;
        assert_eq!(self.gate, Gate::Open, "{id:?} has passed the gate");
        self.world.store.check_attempt(id);

        let is_decided = self
            .world
            .decided
            .contains(&(Arc::clone(&id.saga), id.step));
        assert!(
            !is_decided || id.handler != Handler::Execute,
            "{id:?} is repeated"
        );
        self.attempts.push(attempt);
    }

    /// Checks that `answer` reveals only what is durable.
    fn check_answer(&mut self, id: &str, action: &Action, answer: &Answer) {
        let stored = self.world.store.saga(id);
        match (action, answer) {
            (_, Answer::Finished(result)) => assert_eq!(stored.outcome.unwrap().result, *result),
            (Action::Signal(..), Answer::Done) => {
                assert!(stored.log.iter().any(|entry| entry.signal(2).is_some()));
                self.world.coverage.add("signal", 1);
            }
            (_, Answer::Done) => assert!(!stored.log.is_empty()),
            (_, Answer::Denied(Denial::Overloaded)) => self.world.coverage.add("refusal", 1),
            _ => {}
        }
    }

    fn request(&mut self, id: String, action: Action) {
        let caller = Caller {
            id: CallerId(self.next_caller),
            deadline: self.world.moment().now.uptime + Duration::from_secs(2),
            cause: None,
            starter: None,
            lacks_space: false,
        };
        self.next_caller += 1;
        self.callers.insert(caller.id, (id.clone(), action.clone()));
        self.handle(Event::Request(id, action, caller));
    }

    fn request_anything(&mut self) {
        self.sagas += usize::from(self.world.pick(6) == 0);
        let id = self.sagas.saturating_sub(self.world.pick(5));
        let input = codec::encode(1, &7_u8).unwrap().into();

        let action = match self.world.pick(16) {
            0..3 => Action::Start(input),
            3..6 => Action::Run(input),
            6..9 => Action::Signal("approved".to_owned(), codec::encode(1, &()).unwrap().into()),
            9 => Action::Cancel,
            10 => Action::Resume,
            11 => Action::Result,
            12 => Action::Settled,
            13 => Action::InFlight,
            _ => Action::Status,
        };
        self.request(id.to_string(), action);
    }

    fn end_load(&mut self) {
        let load = self.loads.swap_remove(self.world.pick(self.loads.len()));
        let can_fail = self.has_faults && load.expected != Expected::Running;

        let loaded = match self.world.pick(10) {
            0 if can_fail => Err(not_owned()),
            _ => Ok(self.world.store.load(&load)),
        };
        self.handle(Event::Loaded(load.id, loaded));
    }

    fn end_attempt(&mut self) {
        let world = &mut self.world;
        let attempt = self.attempts.swap_remove(world.pick(self.attempts.len()));
        let fate = if self.has_faults { world.pick(12) } else { 3 };
        let id = attempt.id;

        // An interrupted attempt can still reach its receiver.
        let lost = || Err(StepError::unknown("no answer"));
        let result = match fate {
            0 => lost(),
            1 => world
                .receivers
                .handle(&id, Mood::Accepts)
                .and_then(|_| lost()),
            2 => world.receivers.handle(&id, Mood::Refuses),
            _ => world.receivers.handle(&id, Mood::Accepts),
        };
        if attempt.stop.handle().is_aborted() {
            return world.coverage.add("interrupted attempt", 1);
        }

        let step = (Arc::clone(&id.saga), id.step);
        let is_retriable = id.step == 4;
        match &result {
            Ok(_) => _ = world.decided.insert(step),
            Err(StepError::Refused(_)) if !is_retriable && !world.unknown.contains(&step) => {
                world.decided.insert(step);
            }
            Err(_) => _ = world.unknown.insert(step),
        }

        let writes = attempt.writes;
        self.handle(Event::Attempted(Attempted { id, result, writes }));
    }

    fn write(&mut self) {
        let count = 1 + self.world.pick(self.world.store.unwritten.len());
        let awaited = self.world.store.write(count);
        self.handle(Event::Written(awaited));
    }

    /// Ends one load, attempt or write. Returns `false` if there is none.
    fn progress(&mut self) -> bool {
        let lens = [
            self.loads.len(),
            self.attempts.len(),
            self.world.store.unwritten.len(),
        ];
        let ready: Vec<_> = (0..3).filter(|kind| lens[*kind] > 0).collect();
        if ready.is_empty() {
            return false;
        }

        match ready[self.world.pick(ready.len())] {
            0 => self.end_load(),
            1 => self.end_attempt(),
            _ => self.write(),
        }
        true
    }

    fn pass(&mut self, time: Duration) {
        self.world.time += time;
        if self
            .bucket
            .wake_at()
            .is_some_and(|at| at <= self.world.moment().now.uptime)
        {
            self.handle(Event::Tick);
        }

        for (id, timer) in self.world.store.waiting() {
            if timer.due() <= self.world.time {
                self.request(id, Action::Wake(timer));
            }
        }
    }

    fn set_gate(&mut self, gate: Gate) {
        self.gate = gate;
        self.handle(Event::Gate(gate));
    }

    fn change_owner(&mut self) {
        self.world.store.unwritten.clear();
        self.loads.clear();
        self.callers.clear();

        self.bucket = self.world.open();
        self.set_gate(Gate::Open);
    }

    fn crash(&mut self) {
        let world = &mut self.world;
        let count = world.pick(world.store.unwritten.len() + 1);
        world.store.write(count);
        for attempt in take(&mut self.attempts) {
            if world.rng.random_bool(0.5) {
                drop(world.receivers.handle(&attempt.id, Mood::Accepts));
            }
        }

        world.decided.clear();
        let ids = (0..=self.sagas).map(|id| Arc::<str>::from(id.to_string()));
        let steps = ids.flat_map(|id| CALLS.map(|step| (Arc::clone(&id), step)));
        world.unknown.extend(steps);
        world.coverage.add("crash", 1);
        self.change_owner();
    }

    /// Moves the bucket gracefully, as soon as it says that it may.
    fn hand_over(&mut self) {
        self.set_gate(Gate::Held);
        for round in 0.. {
            assert!(round < 10_000, "a drain must end");
            if !self.bucket.census().is_busy {
                break;
            }
            if !self.progress() {
                self.pass(Duration::from_millis(50));
            }
        }
        self.attempts
            .retain(|attempt| !attempt.stop.handle().is_aborted());
        assert!(self.attempts.is_empty(), "a drain waits for all attempts");

        // The actor of the bucket waits for the last writes.
        while !self.world.store.unwritten.is_empty() {
            self.write();
        }

        let running = self.world.store.running();
        let marked = running
            .iter()
            .filter(|(id, _)| !self.world.store.saga(id).mark.is_empty());
        self.world
            .coverage
            .add("inherited mark", marked.count() as u64);
        self.change_owner();
    }

    fn step(&mut self) {
        match self.world.pick(200) {
            0 => self.crash(),
            1..5 => self.hand_over(),
            5..8 => self.set_gate(Gate::Held),
            8..24 => self.set_gate(Gate::Open),
            24..44 => {
                let time = self.world.rng.duration_up_to(Duration::from_millis(600));
                self.pass(time);
            }
            44..84 => self.request_anything(),
            _ => _ = self.progress(),
        }
    }

    /// Ends the faults, and runs until all sagas have finished and all callers have left.
    fn finish(&mut self) {
        self.has_faults = false;
        self.set_gate(Gate::Open);

        for _ in 0..10_000 {
            while self.progress() {}

            let census = self.bucket.census();
            if census.running == 0 && census.waiting == 0 && self.callers.is_empty() {
                assert_eq!((self.bucket.size(), self.world.memory.used()), (0, 0));
                return;
            }
            self.pass(Duration::from_secs(1));
        }
        panic!("the bucket must come to rest");
    }

    /// Checks that each saga has had all of its effects or none, and has left nothing in flight.
    fn check_effects(&mut self) {
        let world = &mut self.world;
        for id in (0..=self.sagas).map(|id| Arc::<str>::from(id.to_string())) {
            let stored = world.store.saga(&id);
            assert!(
                stored.mark.is_empty() && stored.failures.is_empty(),
                "saga {id}"
            );
            assert_eq!(
                stored.outcome.is_some(),
                !stored.log.is_empty(),
                "saga {id}"
            );

            let is_completed = stored.outcome.is_some_and(|outcome| outcome.result.is_ok());
            let is_done = |step| {
                world.receivers.steps.get(&(Arc::clone(&id), step)) == Some(&model::Effect::Done)
            };
            assert_eq!(CALLS.map(is_done), [is_completed; 4], "saga {id}");

            let case = if is_completed {
                "completed"
            } else {
                "compensated"
            };
            world.coverage.add(case, u64::from(!stored.log.is_empty()));
        }
    }
}

#[test]
fn sagas_are_atomic_and_a_graceful_move_repeats_nothing_under_random_faults() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..60), |seed| {
        let mut run = Run::new(seed);
        run.set_gate(Gate::Open);
        for _ in 0..STEPS {
            run.step();
        }

        run.finish();
        run.check_effects();
        coverage += run.world.coverage;
    });

    if effort::IS_FULL {
        let cases = [
            "completed",
            "compensated",
            "signal",
            "refusal",
            "caller that gives up",
            "interrupted attempt",
            "crash",
            "inherited mark",
        ];
        coverage.require(cases.map(|case| (case, 1)));
    }
}
