//! Crashes a node with all kinds of work in flight, and continues with another number of shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use greenroom::Failure;
use greenroom::durable::{
    Change, DurableConfig, FeedItem, Projection, ProjectionAction, Schedule, StepError, Task,
    TaskOutcome,
};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaName, SagaSignal, Sagas};
use greenroom::testkit::{self, for_seeds};
use greenroom::unstable::backup::transfer::{Export, Import};
use greenroom::unstable::cluster::{ClusterBuilderExt, ClusterExt};
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom_durable::backup::token_floor;
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::entities::state_projections::{Log, Values};
use crate::ledger::{Note, NoteCalls as _, ms};

const KEYS: u64 = 8;
const MOVES: u8 = 3;
const JOBS_PER_RUN: u64 = 10;
const LONG: Duration = Duration::from_secs(120);
const PROJECTIONS: [&str; 2] = ["paused", "failing"];
const ORDERS: SagaName<u64> = SagaName::new("orders");
const PAID: SagaSignal<()> = SagaSignal::new("paid");

/// Each happens once for each job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Step {
    Called,
    Sent,
    Received,
    Rung,
    Worked,
    Ordered,
}

type Event = (u64, Step);

/// The entity, the number and the event of each item that a projection has delivered.
type Items = Vec<(u64, u64, Option<Event>)>;

/// What is outside of the cluster.
#[derive(Clone, Default)]
struct World {
    /// Selects the handlers that fail in this run.
    faults: Option<u64>,
    /// The jobs with the idempotency keys of their tasks.
    attempts: Arc<Mutex<BTreeSet<(u64, String)>>>,
}

impl World {
    fn check(&self, number: u64) -> ActorResult {
        match self.faults {
            Some(faults) if faults == number % 7 => Err(Failure::message("it fails in this run")),
            _ => Ok(()),
        }
    }
}

struct Worker(World);

#[entity(name = "workers", key = u64, state = u64, event = Event)]
impl Worker {
    fn apply(count: &mut u64, _: &Event) {
        *count += 1;
    }

    #[message]
    fn begin(&self, job: u64, ctx: &mut EntityContext<Self>) {
        let name = job.to_string();
        ctx.persist((job, Step::Called));
        ctx.persist((job, Step::Sent));
        ctx.send::<Self>(&((job + 1) % KEYS))
            .note(job, Step::Received);
        ctx.send::<Self>(&KEYS).erase(job);

        let delay = Duration::from_millis(job % 5 * 700);
        ctx.set_timer(&name, Schedule::after(delay))
            .note(job, Step::Rung);
        ctx.run_named(&name).work(job).then().end(job, Step::Worked);
        ctx.start_saga(ORDERS, &name, &job)
            .then()
            .end(job, Step::Ordered);
    }

    #[message]
    fn note(&self, job: u64, step: Step, ctx: &mut EntityContext<Self>) {
        self.0.check(job).expect("a failure is retried");
        ctx.persist((job, step));
    }

    #[message]
    fn erase(&self, job: u64, ctx: &mut EntityContext<Self>) {
        ctx.persist((job, Step::Called));
        ctx.delete();
    }

    #[task]
    async fn work(&self, job: u64, task: Task) -> Result<(), StepError> {
        self.0.attempts.lock().insert((job, task.idempotency_key));
        sleep(Duration::from_millis(300)).await;
        self.0.check(job + 1).map_err(StepError::unknown)
    }

    #[message]
    fn end(&self, job: u64, step: Step, result: TaskOutcome<()>, ctx: &mut EntityContext<Self>) {
        if result == TaskOutcome::Done(()) {
            ctx.persist((job, step));
        }
    }
}

struct Mirror(World);

#[entity(name = "mirrors", state = Items)]
impl Mirror {
    #[message]
    fn add(&self, key: u64, number: u64, event: Option<Event>, ctx: &mut EntityContext<Self>) {
        if key == 0 {
            self.0.check(number).expect("a failure is retried");
        }
        ctx.state_mut().push((key, number, event));
    }

    #[message]
    fn items(&self, ctx: &mut EntityContext<Self>) -> Items {
        ctx.state().clone()
    }
}

struct Service {
    cluster: Cluster,
    workers: DurableEntities<Worker>,
    mirrors: DurableEntities<Mirror>,
    orders: Sagas<u64>,
}

/// A stopped node.
struct Stored {
    disk: MemoryDisk,
    cluster_id: u8,
    shard_count: u32,
    time: SystemTime,
    retention: Option<Duration>,
}

impl Stored {
    async fn start(&self, world: &World, seed: u64) -> Service {
        let time = self.time;
        let started = Instant::now();
        let system = System::builder("node").seed([seed as u8 ^ self.cluster_id; 32]);
        let system = system.wall_clock(move || time + started.elapsed()).build();
        self.disk.set_latency(Duration::from_millis(10));

        let cluster = Cluster::builder()
            .cluster_id(self.cluster_id)
            .toml(&format!("sharding.shard_count = {}", self.shard_count))
            .storage(
                MemoryStorage::with_disk(&self.disk),
                MemoryStorage::default(),
            );

        let cluster = cluster.start(&system).await.expect("the node starts");
        cluster.resume_tasks().await.expect("it has a leader");

        let order = SagaDefinition::builder("order").wait_for(PAID, [], 10 * LONG);
        let orders = cluster
            .sagas(ORDERS, order.build().expect("a valid definition"))
            .await;
        let config = DurableConfig::default()
            .snapshot_interval(3)
            .event_retention(self.retention)
            .max_attempts(3);

        let [first, second] = [world.clone(), world.clone()];
        let mirrors = cluster.durable(move |_| Mirror(first.clone())).await;
        let workers = cluster
            .durable_with(config, move |_| Worker(second.clone()))
            .await;

        for name in PROJECTIONS {
            let world = world.clone();
            let mut projection =
                Projection::to_entities(name, move |item: FeedItem<Worker>, outbox| {
                    if name == "failing" && item.key % 3 == 1 {
                        world.check(item.number)?;
                    }

                    let event = match item.change {
                        Change::Event(event) => Some(event),
                        Change::Deleted => None,
                    };
                    outbox
                        .send::<Mirror>(name)
                        .add(item.key, item.number, event);

                    Ok(())
                });

            // Its rebuild lacks the events of the deleted entity.
            if name == "paused" && self.retention.is_none() {
                projection = projection.start_at_oldest();
            }
            cluster
                .project(projection)
                .await
                .expect("the projection starts");
        }

        Service {
            cluster,
            workers: workers.expect("the workers start"),
            mirrors: mirrors.expect("the mirrors start"),
            orders: orders.expect("the sagas start"),
        }
    }

    /// Exports the disk as it is at this moment, and replaces it by the import.
    fn reshard(&mut self, shard_count: u32) {
        let entity_log = "greenroom.events";
        let mut file = Vec::new();

        let export = Export {
            cluster_id: self.cluster_id,
            entity_log,
            omitted: vec![
                "greenroom.shards",
                "greenroom.location",
                "greenroom/cluster-id",
                "greenroom/shard-count",
            ],
            scratch: std::env::temp_dir(),
            ..Export::default()
        };

        let source = MemoryStorage::with_disk(&std::mem::take(&mut self.disk));
        export
            .run(&mut [source], &mut file, &|_| {})
            .expect("the export succeeds");
        self.cluster_id += 1;
        self.shard_count = shard_count;

        let import = Import {
            cluster_id: self.cluster_id,
            shard_count,
            entity_log,
            logs: vec!["greenroom.shards"],
            scratch: std::env::temp_dir(),
            ..Import::default()
        };

        let node = "local".parse().expect("a valid name");
        let mut storage = MemoryStorage::with_disk(&self.disk);
        import
            .run(&mut &file[..], &node, &mut storage, &|_| {})
            .expect("the import succeeds");
    }
}

impl Service {
    async fn begin(&self, job: u64) {
        let call = self.workers.get(&(job % KEYS)).begin(job);
        call.request_id(job.to_string())
            .timeout(LONG)
            .await
            .expect("a reply");
    }

    async fn control(&self, action: ProjectionAction) -> bool {
        self.workers
            .projection("paused")
            .control(action)
            .await
            .is_ok()
    }

    /// Waits until the mirror `name` has `len` items of lasting entities, and returns all of its.
    async fn items(&self, name: &str, len: usize) -> Items {
        let runtime = self
            .cluster
            .entity_runtime()
            .await
            .expect("the runtime runs");

        let read = async || {
            self.mirrors
                .get(name)
                .items()
                .timeout(LONG)
                .await
                .expect("a reply")
        };

        let deadline = Instant::now() + LONG;
        while read().await.iter().filter(|entry| entry.0 < KEYS).count() < len
            && Instant::now() < deadline
        {
            sleep(Duration::from_secs(1)).await;
            for parked in runtime.parked(100).await.expect("a list") {
                runtime.retry_parked(&parked.id).await.expect("a retry");
            }
        }

        // A duplicate would follow.
        sleep(Duration::from_secs(2)).await;
        read().await
    }
}

/// Returns whether `number` is the next one after `previous`, in the same cluster or a later one.
fn follows(previous: u64, number: u64) -> bool {
    let is_first = (1..=MOVES).any(|cluster_id| number == token_floor(cluster_id) + 1);
    number == previous + 1 || is_first && number > previous
}

/// Checks that `items` have each step of each job once, in the order of each entity and sender.
fn check(items: &[(u64, u64, Option<Event>)], jobs: u64) {
    let mut numbers = BTreeMap::new();
    let mut events = Vec::new();
    for &(key, number, event) in items.iter().filter(|item| item.0 < KEYS) {
        let previous = numbers.insert(key, number).unwrap_or(0);
        assert!(
            follows(previous, number),
            "the items of {key} must be consecutive"
        );

        events.extend(event);
    }

    assert_eq!(events.len() as u64, 6 * jobs, "each step must happen");
    assert_eq!(
        BTreeSet::from_iter(&events).len(),
        events.len(),
        "no step may repeat"
    );

    for key in 0..KEYS {
        let jobs = |step| {
            events
                .iter()
                .filter(move |event| event.0 % KEYS == key && event.1 == step)
                .map(|event| event.0)
        };
        assert!(
            jobs(Step::Sent).eq(jobs(Step::Received)),
            "messages must keep their order"
        );
    }
}

/// Starts some jobs, and reshards at a random moment.
async fn crash(stored: &mut Stored, world: &World, random: impl Fn(u64) -> u64) {
    let world = World {
        faults: Some(random(9)),
        ..world.clone()
    };

    let service = stored.start(&world, random(256)).await;
    service
        .workers
        .get(&KEYS)
        .erase(0)
        .timeout(LONG)
        .await
        .expect("a reply");

    let first = u64::from(stored.cluster_id) * JOBS_PER_RUN;
    let jobs = join_all((first..first + JOBS_PER_RUN).map(async |job| {
        sleep(Duration::from_millis(random(1_500))).await;
        service.begin(job).await;
    }));

    let operator = async {
        service.control(ProjectionAction::Resume).await;
        sleep(Duration::from_millis(random(2_000))).await;
        service.control(ProjectionAction::Pause).await;
        sleep(LONG).await;
    };

    let work = futures::future::join(jobs, operator);
    drop(timeout(Duration::from_millis(random(2_500)), work).await);
    stored.time = service.cluster.system().wall_time();
    stored.reshard(1 + random(7) as u32);
}

async fn finish(service: Service, has_all_events: bool) {
    let jobs = u64::from(MOVES) * JOBS_PER_RUN;
    let len = 6 * jobs as usize;
    assert!(service.control(ProjectionAction::Resume).await);

    for job in 0..jobs {
        service.begin(job).await;
        service
            .orders
            .signal(job.to_string(), PAID, ())
            .await
            .expect("the order waits");
    }

    let mut handled = 0;
    for name in PROJECTIONS.into_iter().rev() {
        let items = service.items(name, len).await;
        check(&items, jobs);
        let erased = items
            .iter()
            .filter(|item| item.0 == KEYS)
            .map(|item| item.1);
        let erased = Vec::from_iter(erased);
        assert!(erased.is_sorted_by(|previous, number| follows(*previous, *number)));
        assert_eq!(
            erased.len() as u64,
            2 * (jobs + u64::from(MOVES)),
            "each deletion must arrive once"
        );

        handled = items.len();
    }

    if has_all_events {
        assert!(service.control(ProjectionAction::Pause).await);
        assert!(service.control(ProjectionAction::Rebuild).await);
        check(&service.items("paused", 2 * len).await[handled..], jobs);
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn work_continues_exactly_once_with_other_shard_counts() {
    for_seeds(1..3, |seed| {
        let world = World::default();
        let mut stored = Stored {
            disk: MemoryDisk::default(),
            cluster_id: 0,
            shard_count: 4,
            time: UNIX_EPOCH + LONG,
            retention: (seed % 2 == 1).then_some(Duration::from_millis(300)),
        };

        for run in 0..MOVES {
            testkit::run(seed << 2 | u64::from(run), async |dice: System| {
                // Some handlers fail on purpose, by a panic, until a later run.
                testkit::allow_panics();
                crash(&mut stored, &world, |bound| dice.random() % bound).await;
            });
        }

        testkit::run(seed, async |_| {
            finish(stored.start(&world, seed).await, stored.retention.is_none()).await
        });

        let keys = world.attempts.lock().len() as u64;
        assert_eq!(
            keys,
            u64::from(MOVES) * JOBS_PER_RUN,
            "a task must keep its idempotency key"
        );
    });
}

#[test]
fn scan_of_states_misses_nothing_if_the_shard_count_changes_meanwhile() {
    let log = Log::default();
    let mut expected = Values::from_iter((0..120).map(|key| (key, 1)));
    let mut stored = Stored {
        disk: MemoryDisk::default(),
        cluster_id: 0,
        shard_count: 4,
        time: UNIX_EPOCH + LONG,
        retention: None,
    };

    testkit::run(0, async |_| {
        let cluster = stored.start(&World::default(), 0).await.cluster;
        let notes = cluster.durable::<Note>(|_| Note).await.unwrap();
        for key in expected.keys() {
            notes.get(key).jot(1, 0).timeout(LONG).await.unwrap();
        }

        let table = cluster.project(log.projection(ms(200)).batch_size(4));
        let table = table.await.unwrap();
        eventually("the scan is under way", async || log.values().len() >= 40).await;

        // The scan has passed it, so only the feed has its deletion.
        let (passed, _) = log.values().pop_first().unwrap();
        notes.get(&passed).tear().timeout(LONG).await.unwrap();
        expected.remove(&passed);
        assert!(table.status().await.unwrap().unwrap().scanning_shards > 0);

        stored.time = cluster.system().wall_time();
        stored.reshard(3);
    });

    testkit::run(1, async |_| {
        let cluster = stored.start(&World::default(), 0).await.cluster;
        cluster.durable::<Note>(|_| Note).await.unwrap();
        let table = cluster.project(log.projection(ms(1))).await.unwrap();
        table.control(ProjectionAction::Resume).await.unwrap();
        for key in 0..120 {
            table.wait_for(&key, LONG).await.unwrap();
        }
        assert_eq!(log.values(), expected);
    });
}
