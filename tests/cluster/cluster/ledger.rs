//! The entities and the projection that the tests of history and projections share.

use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::cluster::{ClusterBuilder, ClusterError};
use greenroom::codec::{CodecError, Stored};
use greenroom::durable::{
    Change, DurableConfig, FeedItem, Projection, ProjectionAction, ProjectionStatus, Schedule,
};
use greenroom::prelude::*;
use greenroom::resilience::Backoff;
use greenroom::testkit::ClusterFault::Crash;
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use parking_lot::Mutex;
use tokio::time::sleep;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const HOUR: Duration = Duration::from_hours(1);

pub(crate) const SHARDS: u32 = 6;

/// Adds up its events. Its field is the name of its node.
pub(crate) struct Ledger(pub(crate) String);

#[entity(pub(crate), name = "ledgers", key = u32, state = u64, event = u64)]
impl Ledger {
    fn apply(sum: &mut u64, amount: &u64) {
        *sum += amount;
    }

    #[message]
    fn append(&self, amounts: Vec<u64>, ctx: &mut EntityContext<Self>) {
        for amount in amounts {
            ctx.persist(amount);
        }
    }

    #[message]
    fn append_after(&self, delay: Duration, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("later", Schedule::after(delay))
            .append(vec![99]);
    }

    #[message]
    fn close(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn close_and_append(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
        ctx.persist(99);
    }

    /// Returns the state, and whether the timer of `append_after` is set.
    #[message]
    fn total(&self, ctx: &mut EntityContext<Self>) -> (u64, bool) {
        (*ctx.state(), ctx.has_timer("later"))
    }

    #[message]
    fn locate(&self) -> String {
        self.0.clone()
    }
}

/// A later release of [`Ledger`], whose events are texts.
pub(crate) struct TextLedger;

#[entity(pub(crate), name = "ledgers", key = u32, state = String, event = String)]
impl TextLedger {
    const EVENT_VERSION: u32 = 2;

    fn apply(text: &mut String, event: &Self::Event) {
        text.push_str(event);
    }

    fn migrate_event(event: Stored<'_>) -> Result<String, CodecError> {
        event.decode().map(|amount: u64| format!("{amount} cents"))
    }

    #[message]
    fn text(&self, ctx: &mut EntityContext<Self>) -> String {
        ctx.state().clone()
    }
}

/// An entity without events.
pub(crate) struct Note;

#[entity(pub(crate), name = "notes", key = u32, state = u64)]
impl Note {
    /// Changes the state, and sets `timers` timers that no test waits for.
    #[message]
    fn jot(&self, value: u64, timers: u32, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = value;
        for name in 0..timers {
            ctx.set_timer(name, Schedule::after(HOUR)).tear();
        }
    }

    #[message]
    fn tear(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn recall(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

/// A way in which the handler of a projection fails.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Flaw {
    Error,
    Panic,
    Hang,
}

/// The number and the change of a [`FeedItem`].
pub(crate) type Item = (u64, Change<u64>);

/// An item whose handler has started without a flaw.
pub(crate) struct Seen {
    projection: &'static str,
    pub(crate) node: String,
    pub(crate) key: u32,
    item: Item,
}

/// What the projections of all nodes share with the test. It outlasts crashes.
#[derive(Default)]
pub(crate) struct World {
    pub(crate) seen: Vec<Seen>,
    /// The number of handlers that have succeeded.
    pub(crate) finished: usize,
    /// How long a handler takes.
    pub(crate) work: Duration,
    /// The key and the number of an item whose handler fails.
    pub(crate) broken: Option<((u32, u64), Flaw)>,
}

pub(crate) struct Member {
    pub(crate) cluster: Cluster,
    pub(crate) ledgers: DurableEntities<Ledger>,
    pub(crate) world: Arc<Mutex<World>>,
}

pub(crate) type Sim = SimulatedCluster<Member>;

impl Member {
    pub(crate) async fn start(
        cluster: Cluster,
        config: DurableConfig,
        projections: &[&'static str],
        world: Arc<Mutex<World>>,
    ) -> Result<Self, ClusterError> {
        let node = cluster.node().name().to_owned();
        let factory = move |_: &u32| Ledger(node.clone());
        let ledgers: DurableEntities<Ledger> = cluster.durable_with(config, factory).await?;
        let member = Self {
            cluster,
            ledgers,
            world,
        };

        for &name in projections {
            member.cluster.project(member.recorder(name)).await?;
        }

        Ok(member)
    }

    /// Returns a projection that records its items in the world.
    pub(crate) fn recorder(&self, projection: &'static str) -> Projection<Ledger> {
        let node = self.cluster.node().name().to_owned();
        let shared = Arc::clone(&self.world);
        let handler = move |item: FeedItem<Ledger>| {
            // Not in the future, which a paused node could poll after it has lost its lease.
            let mut world = shared.lock();
            let broken = world
                .broken
                .filter(|fault| fault.0 == (item.key, item.number));
            if broken.is_none() {
                world.seen.push(Seen {
                    projection,
                    node: node.clone(),
                    key: item.key,
                    item: (item.number, item.change),
                });
            }

            handle(Arc::clone(&shared), world.work, broken.map(|fault| fault.1))
        };

        Projection::at_least_once(projection, handler)
            .attempt_timeout(ms(500))
            .backoff(Backoff::exponential(ms(10)..=ms(100)))
    }

    /// Returns the items of the entity `key` that `projection` has got, including repeats.
    pub(crate) fn items(&self, projection: &str, key: u32) -> Vec<Item> {
        let world = self.world.lock();
        let is_wanted = |seen: &&Seen| seen.projection == projection && seen.key == key;
        let seen = world.seen.iter().filter(is_wanted);
        seen.map(|seen| seen.item.clone()).collect()
    }

    /// Persists `amounts` in one command.
    pub(crate) async fn book(&self, key: u32, amounts: impl IntoIterator<Item = u64>) {
        let call = self.ledgers.get(&key).append(Vec::from_iter(amounts));
        call.timeout(ms(30_000))
            .await
            .expect("the events are stored");
    }

    /// Returns the whole history of the entity `key`.
    pub(crate) async fn history(&self, key: u32) -> Vec<Item> {
        let history = self.ledgers.history(&key, 0, usize::MAX).await;
        let history = history.expect("the store is available").into_iter();
        history
            .map(|entry| (entry.number, Change::Event(entry.event)))
            .collect()
    }

    pub(crate) async fn control(&self, projection: &str, action: ProjectionAction) {
        let result = self.ledgers.projection(projection).control(action).await;
        result.expect("the action is applied");
    }

    pub(crate) async fn status(&self, projection: &str) -> Option<ProjectionStatus> {
        let status = self.ledgers.projection(projection).status().await;
        status.expect("the store is available")
    }

    pub(crate) async fn statistic(&self, kind: &str, component: &str, name: &str) -> u64 {
        let samples = &self.cluster.inspect().await.statistics[kind][component];
        let sample = samples.iter().find(|sample| sample.name == name);
        sample.expect("the metric exists").value
    }
}

async fn handle(world: Arc<Mutex<World>>, work: Duration, flaw: Option<Flaw>) -> ActorResult {
    if !work.is_zero() {
        sleep(work).await;
    }

    match flaw {
        Some(Flaw::Error) => Err(Failure::message("out of ink")),
        Some(Flaw::Panic) => panic!("out of paper"),
        Some(Flaw::Hang) => pending().await,
        None => {
            world.lock().finished += 1;
            Ok(())
        }
    }
}

pub(crate) fn shards(count: u32) -> impl Fn(usize, ClusterBuilder) -> ClusterBuilder + 'static {
    move |_, builder| builder.toml(&format!("sharding.shard_count = {count}"))
}

/// Returns nodes that host the ledgers, and run a recorder for each name in `projections`.
pub(crate) fn ledgers(
    nodes: usize,
    config: DurableConfig,
    projections: &'static [&'static str],
) -> Simulation<Member> {
    let world = Arc::<Mutex<World>>::default();
    let setup = move |cluster: Cluster| {
        Member::start(cluster, config.clone(), projections, Arc::clone(&world))
    };
    let simulation = Simulation::new(nodes, setup);
    simulation.configure(shards(SHARDS)).repeat_every(0)
}

/// Returns the first node, and forgets the world of earlier seeds.
pub(crate) async fn begin(sim: &Sim) -> Rc<Member> {
    let node = sim.node(0).await;
    *node.world.lock() = World::default();
    node
}

/// Kills the only node, and returns its handles after the restart.
pub(crate) async fn restart<T: 'static>(sim: &SimulatedCluster<T>) -> Rc<T> {
    sim.inject_for(Crash(0), ms(100)).await;
    sim.settle().await;
    sim.node(0).await
}

/// Lets `duration` pass, and then the nodes do what has become due.
pub(crate) async fn skip(sim: &Sim, duration: Duration) {
    sim.fast_forward(duration).await;
    sim.settle().await;
    sleep(ms(2_000)).await;
}

/// Runs `projection` on the first node, until that restarts.
pub(crate) async fn add_projection(sim: &Sim, projection: Projection<Ledger>) {
    let start = async move |member: &Member| member.cluster.project(projection).await;
    let started = sim.call(0, start).await.expect("the node is up");
    started.expect("the projection starts");
}

/// Waits until `projection` has caught up with the entity `key`, and returns what it has got.
pub(crate) async fn projected(sim: &Sim, projection: &str, key: u32) -> Vec<Item> {
    let wait = async |member: &Member| {
        let projection = member.ledgers.projection(projection);
        projection.wait_for(&key, ms(4_000)).await
    };
    sim.retry(wait).await;

    sim.node(0).await.items(projection, key)
}

/// Returns events whose amounts are their numbers.
pub(crate) fn events(numbers: impl IntoIterator<Item = u64>) -> Vec<Item> {
    let numbers = numbers.into_iter();
    numbers
        .map(|number| (number, Change::Event(number)))
        .collect()
}

#[track_caller]
pub(crate) fn assert_error<T: std::fmt::Debug>(result: Result<T, impl ToString>, reason: &str) {
    let result = result.map_err(|error| error.to_string());
    assert!(
        result.as_ref().is_err_and(|text| text.contains(reason)),
        "expected {reason:?}, got {result:?}"
    );
}
