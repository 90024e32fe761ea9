//! [`TestNode`]: the only node of its group, which hosts [`Recorder`]s on a [`FaultyStore`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::remote::Node;
use greenroom::testkit::{self, MemoryNetwork};
use greenroom::{Failure, System};
use greenroom_machine::SeededRng;
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog, ReplicatedLogExt};
use greenroom_protocols::sharding::{MemberId, ShardMap, Sharding, ShardingConfig};
use greenroom_sim::{Coverage, for_seeds};
use greenroom_support::wait::Wait;
use tokio::time::sleep;

use super::faulty_store::{Faults, FaultyStore, SHARDS};
use super::recorder::{Action, Entry, POISON, Recorder};
use crate::config::DurableConfig;
use crate::engine::Engine;
use crate::entity::definition::{CommandTarget, DurableEntity};
use crate::runtime::EntityRuntime;
use crate::store::records::EntityKeys;
use crate::wall_time::WallTime;

/// The number of entities.
pub(super) const KEYS: u32 = 6;

/// Far longer than any series of faults, so that each call gets its reply.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// One call of a script.
pub(super) struct Step {
    /// The time since the start of the script.
    pub(super) delay: Duration,
    pub(super) key: u32,
    pub(super) action: Action,
    pub(super) request_id: Option<String>,
}

impl Step {
    /// Creates a call to a random entity within the first 3 s, perhaps with a request ID.
    pub(super) fn random(rng: &mut SeededRng, action: Action) -> Self {
        Self {
            delay: ms(rng.random_below(3_000)),
            key: random_key(rng),
            action,
            request_id: rng.random_bool(0.3).then(|| rng.next_u64().to_string()),
        }
    }
}

pub(super) fn random_key(rng: &mut SeededRng) -> u32 {
    rng.random_below(u64::from(KEYS)) as u32
}

/// Runs `scenario` on a new node for each of `seeds`, and returns what has happened in total.
pub(super) fn for_nodes(
    seeds: Range<u64>,
    config: &DurableConfig,
    scenario: &impl AsyncFn(&TestNode, &mut SeededRng),
) -> Coverage {
    let mut total = Coverage::default();
    for_seeds(seeds, |seed| {
        total += testkit::run(seed, async |system: System| {
            let node = TestNode::start(&system, seed, config.clone()).await;
            let mut rng = SeededRng::new(!seed);
            scenario(&node, &mut rng).await;

            let mut coverage = node.coverage.take();
            coverage += node.store.coverage();
            coverage
        });
    });
    total
}

pub(super) struct TestNode {
    pub(super) runtime: EntityRuntime,
    /// Whether the node loses shards. Only odd seeds do, because some rules allow more then.
    pub(super) is_fenced: bool,
    pub(super) store: Arc<FaultyStore>,
    /// The calls that have got a reply, by their entity and their number in its log.
    acknowledged: RefCell<BTreeMap<(u32, u64), Action>>,
    coverage: RefCell<Coverage>,
}

/// Starts a runtime on `store`. If it breaks an invariant, the node fails, and so does the test.
pub(super) async fn start_runtime(system: &System, store: &Arc<FaultyStore>) -> EntityRuntime {
    let sharding = start_sharding(system).await;
    let runtime = EntityRuntime::new(system, &sharding, Arc::<FaultyStore>::clone(store));

    let system = system.clone();
    runtime.check_invariants(move |violation| {
        eprintln!("{violation}");
        system.fail(Failure::message(violation));
    });
    runtime
}

async fn start_sharding(system: &System) -> Sharding {
    let network = MemoryNetwork::default();
    let node = Node::builder("shards", "shards").with_network(&network);
    let node = node.start(system).await.expect("the node starts");

    let storage = MemoryStorage::with_disk(&MemoryDisk::default());
    let journals = JournalStore::open(system, "journals", storage).await;
    let journal = journals.expect("the store opens").journal("shards");

    let log = ReplicatedLog::<ShardMap<MemberId>>::builder(&node, "shards");
    let log = log.initial_member("shards".parse().expect("valid name"), MemberKind::Voter, "");
    let log = log.start(system, journal).await.expect("the log starts");

    let config = ShardingConfig::default().shard_count(SHARDS);
    let sharding = Sharding::builder(&node, "region").config(config);
    let sharding = sharding.coordinator_log(&log).start(system).await;
    sharding.expect("sharding starts")
}

impl TestNode {
    /// Starts the node, waits until its entities answer, and then turns the faults on.
    async fn start(system: &System, seed: u64, config: DurableConfig) -> Self {
        let store = Arc::new(FaultyStore::with_seed(seed));
        let runtime = start_runtime(system, &store).await;

        let recorder = Recorder::default();
        let started = runtime.start::<Recorder>(config, move |_| recorder.clone());
        started.await.expect("the name is free");

        let node = Self {
            runtime,
            is_fenced: seed % 2 == 1,
            store,
            acknowledged: RefCell::default(),
            coverage: RefCell::default(),
        };
        node.logs().await;

        let faults = if node.is_fenced {
            Faults::ErrorsAndFencing
        } else {
            Faults::Errors
        };
        node.store.set_faults(faults);
        node
    }

    /// Returns the wall time in milliseconds since the Unix epoch.
    pub(super) fn now(&self) -> u64 {
        WallTime::from(self.runtime.system().wall_time()).as_millis()
    }

    /// Counts the case `name` if it has `happened`.
    pub(super) fn count(&self, name: &'static str, happened: bool) {
        self.coverage.borrow_mut().add(name, u64::from(happened));
    }

    /// Makes the call of `step`, checks that its reply is durable, and returns that.
    pub(super) async fn call(&self, step: Step) -> u64 {
        sleep(step.delay).await;

        let entity = self.runtime.entities::<Recorder>().get(&step.key);
        let mut call = entity.call_command::<u64>(step.action.clone());
        if let Some(id) = step.request_id {
            call = call.request_id(id);
        }
        let number = call.timeout(CALL_TIMEOUT).await.expect("a reply");

        let key = step.key;
        let event = EntityKeys(&key.to_string()).event(number);
        assert!(
            self.store.has_written(&event),
            "event {number} of {key} must be stored before its reply"
        );

        let mut acknowledged = self.acknowledged.borrow_mut();
        let earlier = acknowledged.insert((key, number), step.action);
        assert_eq!(earlier, None, "event {number} of {key} must be unique");
        number
    }

    /// After `delay`, sends a call that keeps the entity `key` busy for `duration`.
    pub(super) async fn block(&self, key: u32, delay: Duration, duration: Duration) {
        sleep(delay).await;
        let entity = self.runtime.entities::<Recorder>().get(&key);
        let call = entity.call_command::<()>(Action::Block(duration));
        call.timeout(CALL_TIMEOUT).await.expect("a reply");
    }

    /// Makes the calls of `script`, while an operator resolves what is parked.
    pub(super) async fn play(&self, script: Vec<Step>) {
        let calls = join_all(script.into_iter().map(|step| self.call(step)));
        tokio::select! {
            biased;
            _ = calls => {}
            () = self.operate() => {}
        }
    }

    async fn operate(&self) {
        loop {
            sleep(ms(300)).await;
            self.resolve_parked().await;
        }
    }

    /// Discards the parked messages and timers that are poison, and retries the others.
    async fn resolve_parked(&self) {
        for parked in self.runtime.parked(100).await.unwrap_or_default() {
            if parked.error.contains(POISON) {
                let result = self.runtime.discard_parked(&parked.id).await;
                self.count("discarded", result == Ok(true));
            } else {
                let result = self.runtime.retry_parked(&parked.id).await;
                self.count("retried", result == Ok(true));
            }
        }
    }

    /// Stops the faults, and waits until no message or timer is left in the store or in memory.
    pub(super) async fn settle(&self) {
        self.store.set_faults(Faults::None);

        let is_settled = async || {
            self.resolve_parked().await;
            self.store.undelivered() == 0 && self.is_idle()
        };
        WAIT.until("all messages and timers are delivered", is_settled)
            .await;
    }

    fn is_idle(&self) -> bool {
        let registered = self.runtime.registered(Recorder::NAME);
        let registered = registered.expect("it is hosted");
        registered.engine.read(Engine::is_idle)
    }

    /// Returns the log of each entity, and checks that they have each acknowledged call once.
    pub(super) async fn logs(&self) -> Vec<Vec<Entry>> {
        let mut logs = Vec::new();
        let mut calls = BTreeMap::new();
        for key in 0..KEYS {
            let entity = self.runtime.entities::<Recorder>().get(&key);
            let call = entity.call_command::<Vec<Entry>>(Action::Read);
            let log: Vec<Entry> = call.timeout(CALL_TIMEOUT).await.expect("a reply");

            for (number, entry) in (1_u64..).zip(&log) {
                if !matches!(entry.action, Action::Receive { .. } | Action::Ring(_)) {
                    calls.insert((key, number), entry.action.clone());
                }
            }
            logs.push(log);
        }

        let acknowledged = self.acknowledged.borrow();
        assert_eq!(calls, *acknowledged, "each call must take effect once");
        logs
    }
}

/// The wait for background work to finish.
pub(super) const WAIT: Wait = Wait::up_to(Duration::from_secs(60));
