//! Each read model ends equal to its entities, whatever has happened to its projection.
//!
//! A run has four projections: at least once and into entities, of events and of states. Its seed
//! decides when they are deployed, whether entities are deleted, and whether there is a rebuild and
//! a restore. The exactly-once mode needs a server, so the integration tests have its counterpart.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, join3};
use greenroom::cluster::ClusterError;
use greenroom::durable::ProjectionAction::{Pause, Rebuild, Resume};
use greenroom::durable::{
    Change, CommandError, DurableConfig, DurableEntity, FeedItem, Outbox, Projection,
    ProjectionAction,
};
use greenroom::prelude::*;
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom_support::effort;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::ledger::{Ledger, LedgerCalls as _, Note, NoteCalls as _, ms, shards};

const NODES: usize = 3;

/// The keys below this one are written in each phase.
const KEYS: u32 = 16;

/// It is deleted before any projection runs.
const DELETED_KEY: u32 = 100;

/// It is created after the backup.
const LATE_KEY: u32 = 101;

/// The key, the number, and the event or the state of an item. A deletion has neither.
type Row = (u32, u64, Option<u64>);

/// A read model that keeps its messages in their order.
struct Journal;

#[entity(name = "journals", state = Vec<Row>)]
impl Journal {
    #[message]
    fn enter(&self, row: Row, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().push(row);
    }

    #[message]
    fn tear_out(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().clear();
    }

    #[message]
    fn entered(&self, ctx: &mut EntityContext<Self>) -> Vec<Row> {
        ctx.state().clone()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Events,
    States,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    AtLeastOnce,
    ToEntities,
}

#[derive(Debug, Clone, Copy)]
struct Model {
    name: &'static str,
    kind: Kind,
    mode: Mode,
}

const MODELS: [Model; 4] = [
    Model::new("event-table", Kind::Events, Mode::AtLeastOnce),
    Model::new("state-table", Kind::States, Mode::AtLeastOnce),
    Model::new("event-journal", Kind::Events, Mode::ToEntities),
    Model::new("state-journal", Kind::States, Mode::ToEntities),
];

/// What outlasts the nodes.
#[derive(Default)]
struct World {
    /// Set once the projections are deployed. It says whether they may go without erased events.
    starts_at_oldest: Option<bool>,
    /// The read models outside the cluster.
    tables: BTreeMap<Kind, Vec<Row>>,
}

/// Resets the world even after a failure, because the nodes of a run start before its scenario.
struct ResetOnDrop<'a>(&'a Mutex<World>);

impl Drop for ResetOnDrop<'_> {
    fn drop(&mut self) {
        *self.0.lock() = World::default();
    }
}

struct Node {
    cluster: Cluster,
    ledgers: DurableEntities<Ledger>,
    notes: DurableEntities<Note>,
    journals: DurableEntities<Journal>,
    world: Arc<Mutex<World>>,
}

type Sim = SimulatedCluster<Node>;

fn row_of<E: DurableEntity<Key = u32>>(item: FeedItem<E>, value: Value<E>) -> Row {
    (item.key, item.number, value(item.change))
}

type Value<E> =
    fn(Change<<E as DurableEntity>::Event, <E as DurableEntity>::ProjectedState>) -> Option<u64>;

impl Node {
    async fn start(cluster: Cluster, world: Arc<Mutex<World>>) -> Result<Self, ClusterError> {
        // Without a buffer, a projection reads later states than those of its items.
        let config = match cluster.node().name() {
            "n0" => DurableConfig::default(),
            _ => DurableConfig::default().projection_buffer_size(1),
        };

        let new_ledger = |_: &u32| Ledger(String::new());
        let node = Self {
            ledgers: cluster.durable_with(config.clone(), new_ledger).await?,
            notes: cluster.durable_with(config, |_| Note).await?,
            journals: cluster.durable(|_| Journal).await?,
            cluster,
            world,
        };
        node.project_all().await;
        Ok(node)
    }

    /// Starts the projections that are deployed and do not run yet.
    async fn project_all(&self) {
        for model in MODELS {
            match model.kind {
                Kind::Events => {
                    let event: Value<Ledger> = |change| match change {
                        Change::Event(amount) => Some(amount),
                        Change::Deleted => None,
                    };
                    self.project::<Ledger>(model, event).await;
                }
                Kind::States => {
                    let state: Value<Note> = |change| match change {
                        Change::State(value) => Some(value),
                        Change::Deleted => None,
                    };
                    self.project::<Note>(model, state).await;
                }
            }
        }
    }

    async fn project<E: DurableEntity<Key = u32>>(&self, model: Model, value: Value<E>) {
        let Some(starts_at_oldest) = self.world.lock().starts_at_oldest else {
            return;
        };

        let world = Arc::clone(&self.world);
        let insert = move |item: FeedItem<E>| {
            let row = row_of(item, value);
            world.lock().tables.entry(model.kind).or_default().push(row);
            async {
                sleep(ms(10)).await;
                Ok(())
            }
        };
        let send = move |item: FeedItem<E>, outbox: &Outbox| {
            outbox
                .send::<Journal>(model.name)
                .enter(row_of(item, value));
            Ok(())
        };

        let mut projection = match model.mode {
            Mode::AtLeastOnce => Projection::at_least_once(model.name, insert),
            Mode::ToEntities => Projection::to_entities(model.name, send),
        };
        if starts_at_oldest {
            projection = projection.start_at_oldest();
        }
        if let Err(error) = self.cluster.project(projection.batch_size(3)).await {
            assert!(error.to_string().contains("already runs"), "{error}");
        }
    }

    async fn control(&self, model: Model, action: ProjectionAction) -> Result<(), CommandError> {
        match model.kind {
            Kind::Events => self.ledgers.projection(model.name).control(action).await,
            Kind::States => self.notes.projection(model.name).control(action).await,
        }
    }

    async fn wait_for(&self, model: Model, key: u32) -> Result<(), CommandError> {
        let limit = ms(4_000);
        match model.kind {
            Kind::Events => {
                self.ledgers
                    .projection(model.name)
                    .wait_for(&key, limit)
                    .await
            }
            Kind::States => {
                self.notes
                    .projection(model.name)
                    .wait_for(&key, limit)
                    .await
            }
        }
    }
}

impl Model {
    const fn new(name: &'static str, kind: Kind, mode: Mode) -> Self {
        Self { name, kind, mode }
    }

    async fn control(self, sim: &Sim, action: ProjectionAction) {
        sim.retry(async |node: &Node| node.control(self, action).await)
            .await;
    }

    /// Follows the runbook. `label` is unique to this rebuild.
    async fn rebuild(self, sim: &Sim, world: &Mutex<World>, label: &str) {
        for attempt in 0.. {
            self.control(sim, Pause).await;

            let id = format!("{label}-{attempt}");
            let clear = async |node: &Node| {
                let call = node.journals.get(self.name).tear_out();
                call.request_id(&id).await
            };
            match self.mode {
                Mode::AtLeastOnce => drop(world.lock().tables.remove(&self.kind)),
                Mode::ToEntities => sim.retry(clear).await,
            }

            let rebuild = async |node: &Node| node.control(self, Rebuild).await;
            if sim.call(attempt % NODES, rebuild).await == Some(Ok(())) {
                return;
            }
        }
    }

    /// Returns the rows in the order in which they take effect.
    async fn rows(self, sim: &Sim, world: &Mutex<World>) -> Vec<Row> {
        if self.mode == Mode::ToEntities {
            let entered = async |node: &Node| node.journals.get(self.name).entered().await;
            return sim.retry(entered).await;
        }

        // Like a handler that ignores repeats and late writes by their numbers.
        let tables = &world.lock().tables;
        let mut rows = tables.get(&self.kind).cloned().unwrap_or_default();
        rows.sort_unstable();
        rows.dedup();
        rows
    }

    async fn check(self, sim: &Sim, world: &Mutex<World>, has_deletions: bool) {
        let keys = (0..KEYS).chain([DELETED_KEY, LATE_KEY]);
        for key in keys.clone() {
            sim.retry(async |node: &Node| node.wait_for(self, key).await)
                .await;
        }

        let rows = self.rows(sim, world).await;
        let mut numbers = BTreeMap::new();
        let mut values = BTreeMap::<u32, Option<u64>>::new();
        for &(key, number, change) in &rows {
            let previous = numbers.insert(key, number);
            assert!(previous < Some(number), "{self:?} repeats {key}: {rows:?}");

            let value = values.entry(key).or_default();
            *value = match self.kind {
                Kind::Events => change.map(|amount| value.unwrap_or(0) + amount),
                Kind::States => change,
            };
        }

        for key in keys {
            let read = async |node: &Node| match self.kind {
                Kind::Events => node.ledgers.get(&key).total().await.map(|total| total.0),
                Kind::States => node.notes.get(&key).recall().await,
            };
            let projected = values.get(&key).copied().flatten().unwrap_or(0);
            assert_eq!(
                projected,
                sim.retry(read).await,
                "{self:?}, {key}: {rows:?}"
            );
        }

        let has_tombstone = values.get(&DELETED_KEY) == Some(&None);
        assert_eq!(has_tombstone, has_deletions, "{self:?}: {rows:?}");
    }
}

/// One seed of the law.
struct Run<'a> {
    sim: &'a Sim,
    world: &'a Mutex<World>,
    has_deletions: bool,
}

impl Run<'_> {
    /// Changes both entities `key` by `value`, or deletes them if that is a multiple of 5.
    async fn write(&self, key: u32, value: u64) {
        let id = value.to_string();
        let is_deletion = self.has_deletions && value.is_multiple_of(5);
        let write = async |node: &Node| {
            let ledger = node.ledgers.get(&key);
            let note = node.notes.get(&key);
            if is_deletion {
                ledger.close().request_id(&id).await?;
                note.tear().request_id(&id).await
            } else {
                ledger.append(vec![value]).request_id(&id).await?;
                note.jot(value, 0).request_id(&id).await
            }
        };
        self.sim.retry(write).await;
    }

    /// Writes more often to the higher keys, so that some are quiet and others busy.
    async fn load(&self, phase: u64) {
        join_all((0..KEYS).map(async |key| {
            for step in 1..=u64::from(key) {
                self.write(key, 100 * phase + step).await;
                sleep(ms(60)).await;
            }
        }))
        .await;
    }

    async fn deploy(&self) {
        self.world.lock().starts_at_oldest = Some(self.has_deletions);
        for node in 0..NODES {
            self.sim.call(node, Node::project_all).await;
        }
    }

    /// Runs `operation` after `delay`, during load and faults.
    async fn phase(&self, phase: u64, delay: Duration, operation: impl Future<Output = ()>) {
        let operation = async {
            sleep(delay).await;
            operation.await;
        };
        let faults = self.sim.inject_random_faults(ms(2_000));
        join3(faults, self.load(phase), operation).await;
        self.sim.settle().await;
    }

    async fn restore(&self, backup: &[u8]) {
        self.sim.restore(backup).await;
        for node in 0..NODES {
            self.sim.node(node).await;
        }
        self.sim.cluster(0).await.resume_tasks().await.unwrap();
        self.write(1, 301).await;

        for model in MODELS {
            if model.mode == Mode::AtLeastOnce {
                let reported = async |node: &Node| match node.wait_for(model, 1).await {
                    Err(error) if error.to_string().contains("was restored") => Ok(()),
                    Ok(()) => panic!("{model:?} has not noticed the restore"),
                    Err(error) => Err(error),
                };
                self.sim.retry(reported).await;
                model.rebuild(self.sim, self.world, "restore").await;
            }
        }
    }

    async fn check(&self) {
        for model in MODELS {
            model.check(self.sim, self.world, self.has_deletions).await;
        }
    }
}

async fn scenario(sim: &Sim, world: &Mutex<World>) {
    let [has_deletions, has_rebuild, has_restore] =
        [0, 1, 2].map(|bit| (sim.seed() >> bit).is_multiple_of(2));
    let is_late = sim.seed().is_multiple_of(3);
    let delay = ms(sim.seed() % 7 * 150);
    let run = Run {
        sim,
        world,
        has_deletions,
    };

    run.write(0, 1).await;
    if has_deletions {
        run.write(DELETED_KEY, 4).await;
        run.write(DELETED_KEY, 5).await;
    }

    // A late projection is missing from the backup.
    let deploy_early = async {
        if !is_late {
            run.deploy().await;
        }
    };
    run.phase(1, delay, deploy_early).await;
    let backup = sim.backup().await;
    run.write(LATE_KEY, 1).await;

    let deploy_and_rebuild = async {
        run.deploy().await;
        if has_rebuild {
            join_all(MODELS.map(|model| model.rebuild(sim, world, "first"))).await;
        }
    };
    run.phase(2, delay, deploy_and_rebuild).await;

    // A node may have been starting during the deployment, and a pause may have arrived late.
    run.deploy().await;
    join_all(MODELS.map(|model| model.control(sim, Resume))).await;
    run.check().await;

    if has_restore {
        run.restore(&backup).await;
        run.check().await;
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn read_models_equal_their_entities_in_each_mode_under_random_faults() {
    let world = Arc::<Mutex<World>>::default();
    let shared = Arc::clone(&world);
    let setup = move |cluster| Node::start(cluster, Arc::clone(&shared));

    let simulation = Simulation::new(NODES, setup).configure(shards(3));
    simulation
        .repeat_every(0)
        .run(effort::seeds(0..8), async |sim| {
            let _reset = ResetOnDrop(&world);
            scenario(sim, &world).await;
        });
}
