//! The inbox: rows of the application's transactions, which become messages exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::cluster::ClusterError;
use greenroom::durable::{DurableConfig, Inbox, InboxMessage};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaName, SagaSignal, Sagas, StepContext};
use greenroom::testkit::ClusterFault::Crash;
use greenroom::testkit::{ExternalService, MemoryInbox, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::machine::SeededRng;
use greenroom_support::wait::eventually;
use tokio::time::sleep;

use crate::ledger::{HOUR, SHARDS, ms, shards};
use crate::shop::assert_contains;

const ORDERS: SagaName<u32, u64> = SagaName::new("orders");
const PAID: SagaSignal<u64> = SagaSignal::new("paid");

/// What is outside of the cluster. Each run has a new one.
#[derive(Debug, Clone, Default)]
struct World {
    table: MemoryInbox,
    is_repaired: Arc<AtomicBool>,
}

impl World {
    fn commit(&self, messages: impl IntoIterator<Item = InboxMessage>) {
        let mut transaction = self.table.begin();
        for message in messages {
            transaction.send(&message);
        }
        transaction.commit();
    }
}

struct List(World);

#[entity(name = "lists", key = u64, state = Vec<u64>)]
impl List {
    #[message]
    fn push(&self, row: u64, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().push(row);
    }

    /// Keeps only the last row, as long as they count up from 1.
    #[message]
    fn count(&self, row: u64, ctx: &mut EntityContext<Self>) {
        let previous = ctx.state_mut().pop().unwrap_or(0);
        if previous + 1 != row {
            ctx.state_mut().push(previous);
        }
        ctx.state_mut().push(row);
    }

    #[message]
    fn jam(&self) -> Result<(), String> {
        let is_repaired = self.0.is_repaired.load(Ordering::SeqCst);
        is_repaired.then_some(()).ok_or_else(|| "jammed".to_owned())
    }

    #[message]
    async fn work(&self, duration: Duration) {
        sleep(duration).await;
    }

    #[message]
    fn rows(&self, ctx: &mut EntityContext<Self>) -> Vec<u64> {
        ctx.state().clone()
    }
}

struct Node {
    lists: DurableEntities<List>,
    orders: Sagas<u32, u64>,
}

type Sim = SimulatedCluster<Node>;

fn simulate(
    nodes: usize,
    config: fn(DurableConfig) -> DurableConfig,
    test: impl AsyncFn(&Sim, &World),
) {
    let service = ExternalService::<World>::new("application");
    let shared = service.clone();
    let setup = async move |cluster: Cluster| {
        let world = shared.inspect(World::clone);
        let inbox = Inbox::memory(&world.table).configure(config);
        let lists = cluster.durable(move |_| List(world.clone())).await?;

        let ship = |step: StepContext<u32>| async move {
            Ok(step.signal(PAID)?.expect("the signal has arrived"))
        };
        let order = SagaDefinition::builder("order")
            .wait_for(PAID, [], HOUR)
            .retriable("ship", ["paid"], ship);
        let order = order.build().expect("a valid saga");
        let orders = cluster.sagas(ORDERS, order).await?;

        cluster.inbox(inbox).await?;
        Ok::<_, ClusterError>(Node { lists, orders })
    };

    let simulation = Simulation::new(nodes, setup).service(&service);
    let simulation = simulation.configure(shards(SHARDS)).repeat_every(0);
    simulation.run(0..1, async |sim| {
        test(sim, &service.inspect(World::clone)).await
    });
}

fn push(key: u64, row: u64) -> InboxMessage {
    let message = InboxMessage::entity::<List>(&key).push(row);
    message.expect("it is small")
}

/// Returns the start of the order `id`, and its payment.
fn paid_order(id: u64) -> [InboxMessage; 2] {
    let order = || InboxMessage::saga(ORDERS, &id.to_string());
    [order().start(&1), order().signal(PAID, &id)].map(|message| message.expect("it is small"))
}

/// Waits until all committed rows have taken effect.
async fn drain(sim: &Sim, world: &World) {
    eventually("the table is empty", async || world.table.backlog() == 0).await;
    sim.settle().await;
}

async fn rows(sim: &Sim, key: u64) -> Vec<u64> {
    sim.retry(async |node: &Node| node.lists.get(&key).rows().await)
        .await
}

async fn assert_shipped(sim: &Sim, id: u64) {
    let result = async |node: &Node| node.orders.result(id.to_string()).await;
    assert_eq!(sim.retry(result).await, Ok(id));
}

/// Returns the number of waiting rows, and the age of the oldest in seconds.
async fn backlog(sim: &Sim) -> [u64; 2] {
    let info = sim.cluster(0).await.inspect().await;
    let samples = &info.statistics["entities"]["greenroom.inbox"];
    [
        "greenroom_inbox_backlog",
        "greenroom_inbox_backlog_age_seconds",
    ]
    .map(|name| {
        let sample = samples.iter().find(|sample| sample.name == name);
        sample.expect("the metric exists").value
    })
}

/// Runs random transactions, and returns the key and the value of each committed row. A value
/// without its last digit is the ID of its transaction, and of an order.
async fn write(world: &World, seed: u64, writer: u64) -> Vec<(u64, u64)> {
    let mut rng = SeededRng::new(seed << 8 | writer);
    let mut committed = Vec::new();
    for id in writer * 100..writer * 100 + 20 {
        let mut transaction = world.table.begin();
        let mut sent = Vec::new();
        for index in 0..=rng.random_below(5) {
            let (key, row) = (rng.random_below(3), id * 10 + index);
            transaction.send(&push(key, row));
            sent.push((key, row));

            let longest = if rng.random_bool(0.03) { 2_000 } else { 100 };
            sleep(ms(rng.random_below(longest))).await;
        }

        if id.is_multiple_of(10) {
            for message in paid_order(id) {
                transaction.send(&message);
            }
        }
        if rng.random_bool(0.7) {
            transaction.commit();
            committed.append(&mut sent);
        }
    }
    committed
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn committed_rows_take_effect_once_and_in_order_under_random_faults() {
    // The recipients are often full.
    let config = |config: DurableConfig| config.max_backlog(60);
    simulate(3, config, async |sim, world| {
        let load = join_all((0..6).map(|writer| write(world, sim.seed(), writer)));
        let ((), committed) = join(sim.inject_random_faults(ms(5_000)), load).await;
        drain(sim, world).await;

        let mut expected = BTreeMap::<u64, Vec<u64>>::new();
        for (key, row) in committed.concat() {
            expected.entry(key).or_default().push(row);
            if row.is_multiple_of(100) {
                assert_shipped(sim, row / 10).await;
            }
        }

        for (key, expected) in expected {
            // The sort is stable, so the rows of each transaction keep their order.
            let mut rows = rows(sim, key).await;
            rows.sort_by_key(|row| row / 10);
            assert_eq!(rows, expected, "list {key}");
        }
    });
}

#[test]
fn open_transaction_holds_up_nobody_and_rows_outlast_an_outage_of_days() {
    simulate(
        1,
        |config| config,
        async |sim, world| {
            let mut open = world.table.begin();
            open.send(&push(0, 2));
            world.commit([push(0, 1)]);
            drain(sim, world).await;
            assert_eq!(rows(sim, 0).await, [1]);

            // This is too short for the relay to read the table from its start again.
            open.commit();
            sleep(ms(1_000)).await;
            assert_eq!(rows(sim, 0).await, [1, 2]);

            sim.inject(Crash(0));
            world.commit(paid_order(7).into_iter().chain([push(0, 3)]));
            sim.fast_forward(Duration::from_hours(10 * 24)).await;
            assert_eq!(world.table.backlog(), 3);

            sim.heal(&Crash(0));
            drain(sim, world).await;
            assert_eq!(rows(sim, 0).await, [1, 2, 3]);
            assert_shipped(sim, 7).await;
        },
    );
}

/// Sends `len` rows behind a parked one, which are more than their recipient has room for.
async fn park_and_retry(sim: &Sim, world: &World, len: u64) {
    let list = || InboxMessage::entity::<List>(&0);
    let held = (1..=len).map(|row| list().count(row));
    let messages = [list().jam()].into_iter().chain(held);
    world.commit(messages.map(|message| message.expect("it is small")));
    sleep(ms(1_000)).await;

    world.commit([list().count(len + 1).expect("it is small"), push(1, 1)]);
    sleep(ms(11_000)).await;
    assert_eq!(rows(sim, 1).await, [1], "another recipient is held up");
    assert!(rows(sim, 0).await.is_empty());

    let [waiting, age] = backlog(sim).await;
    assert_eq!(waiting, world.table.backlog() as u64);
    assert!(waiting > 0 && (10..=13).contains(&age), "{waiting}, {age}");

    let runtime = sim.cluster(0).await.entity_runtime().await;
    let runtime = runtime.expect("the runtime runs");
    let parked = runtime.parked(10).await.expect("a list");
    assert_eq!((parked.len(), &*parked[0].to), (1, "lists/0"));
    assert_contains(&parked[0].error, &["jammed"]);

    world.is_repaired.store(true, Ordering::SeqCst);
    assert_eq!(runtime.retry_parked(&parked[0].id).await, Ok(true));
    drain(sim, world).await;
    assert_eq!(rows(sim, 0).await, [len + 1]);
    eventually("the metrics fall", async || backlog(sim).await == [0, 0]).await;
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn rows_of_a_full_recipient_wait_in_the_table_and_delay_no_other() {
    let config = |config: DurableConfig| config.max_attempts(1).max_backlog(2_000);
    simulate(1, config, async |sim, world| {
        park_and_retry(sim, world, 2_500).await
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn one_recipient_cannot_fill_a_backlog_that_is_smaller_than_a_page() {
    let config = |config: DurableConfig| config.max_attempts(1).max_backlog(40);
    simulate(1, config, async |sim, world| {
        park_and_retry(sim, world, 200).await
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn many_full_recipients_leave_room_for_the_others_and_then_catch_up_in_order() {
    let config = |config: DurableConfig| config.max_attempts(u32::MAX).max_backlog(400);
    simulate(1, config, async |sim, world| {
        let keys = 1..=50;
        let list = |key| InboxMessage::entity::<List>(&key);
        world.commit(keys.clone().map(|key| list(key).jam().unwrap()));
        for row in 1..=60 {
            world.commit(keys.clone().map(|key| list(key).count(row).unwrap()));
        }

        world.commit([push(0, 1)]);
        sleep(ms(1_000)).await;
        assert_eq!(rows(sim, 0).await, [1], "another recipient is held up");

        world.is_repaired.store(true, Ordering::SeqCst);
        drain(sim, world).await;
        for key in keys {
            assert_eq!(rows(sim, key).await, [60]);
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn recipients_that_get_stuck_one_after_another_leave_room_for_the_others() {
    let config = |config: DurableConfig| config.max_attempts(u32::MAX).max_backlog(400);
    simulate(1, config, async |sim, world| {
        for key in 1..=120 {
            let jam = InboxMessage::entity::<List>(&key).jam().unwrap();
            world.commit(vec![jam; 20]);
        }

        world.commit([push(0, 1)]);
        sleep(ms(1_000)).await;
        assert_eq!(rows(sim, 0).await, [1], "another recipient is held up");

        world.is_repaired.store(true, Ordering::SeqCst);
        drain(sim, world).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn burst_to_a_fast_recipient_does_not_wait_for_the_older_rows_of_slow_ones() {
    let config = |config: DurableConfig| config.max_backlog(2_000);
    simulate(1, config, async |sim, world| {
        // Together, they can take more pages than the relay can read.
        let list = |key| InboxMessage::entity::<List>(&key);
        for key in 1..=40 {
            world.commit(vec![list(key).work(ms(5)).unwrap(); 600]);
        }
        sleep(ms(500)).await;

        world.commit((1..=60).map(|row| list(0).count(row).unwrap()));
        sleep(ms(1_000)).await;
        assert!(world.table.backlog() > 10_000, "the slow ones are too fast");
        assert_eq!(rows(sim, 0).await, [60], "the burst is held up");

        drain(sim, world).await;
    });
}

#[test]
fn early_signal_does_not_hold_up_the_start() {
    simulate(1, std::convert::identity, async |sim, world| {
        let [start, signal] = paid_order(7);
        world.commit([signal]);
        sleep(ms(1_000)).await;

        world.commit([start]);
        drain(sim, world).await;
        assert_shipped(sim, 7).await;
    });
}
