//! An application with entities, messages, timers, sagas, a lock and a singleton, under faults.
//!
//! An order is a saga that charges the bank, sets a timer on the customer's account, and writes to
//! a ledger under a lock. The timer sends a bonus to another account.

mod backlog;
mod bank;
mod restore;
#[cfg(tokio_unstable)]
mod seeded_tokio;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use futures::future::{BoxFuture, join, join_all};
use greenroom::FenceGuard;
use greenroom::durable::Schedule;
use greenroom::prelude::*;
use greenroom::replicated_log::KeyValue;
use greenroom::saga::{
    SagaConfig, SagaDefinition, SagaOutcome, Sagas, StepConfig, StepContext, StepError,
};
use greenroom::testkit::{ClusterFault, ExternalService, SimulatedCluster, Simulation};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const ORDERS: u32 = 12;
const ACCOUNTS: u32 = 4;

/// Keeps the orders whose bonus it has received in a list, so that a second delivery shows.
struct Account;

#[entity(name = "accounts", key = u32, state = Vec<u32>, event = u32)]
impl Account {
    fn apply(received: &mut Vec<u32>, order: &u32) {
        received.push(*order);
    }

    #[message]
    fn promise_bonus(&self, order: u32, delay: Duration, ctx: &mut EntityContext<Self>) {
        let timer = ctx.set_timer(order, Schedule::after(delay));
        timer.send_bonus(order);
    }

    #[message]
    fn send_bonus(&self, order: u32, ctx: &mut EntityContext<Self>) {
        ctx.send::<Self>(&((order + 1) % ACCOUNTS)).receive(order);
    }

    #[message]
    fn receive(&self, order: u32, ctx: &mut EntityContext<Self>) {
        ctx.persist(order);
    }

    #[message]
    fn received(&self, ctx: &mut EntityContext<Self>) -> Vec<u32> {
        ctx.state().clone()
    }
}

struct Auditor;

#[actor(remote = "shop/auditor@1")]
impl Auditor {
    #[message]
    fn audit(&mut self) {}
}

#[derive(Debug, Default)]
struct Bank {
    /// The charged orders, by idempotency key.
    charges: BTreeMap<String, u32>,
    /// Read and written in two calls, so only the lock prevents a lost update.
    ledger: BTreeSet<u32>,
    ledger_guard: Option<FenceGuard<String>>,
}

impl Bank {
    fn ledger(&mut self, fence: greenroom::Fenced<(), String>) -> Option<&mut BTreeSet<u32>> {
        let guard = || FenceGuard::new("ledger".to_owned(), 0);
        let admitted = self.ledger_guard.get_or_insert_with(guard).admit(fence);
        admitted.ok().map(|()| &mut self.ledger)
    }
}

/// What the steps of a saga use.
#[derive(Clone)]
struct Clients {
    cluster: Cluster,
    bank: ExternalService<Bank>,
}

type StepResult = Result<(), Box<dyn Error + Send + Sync>>;

impl Clients {
    async fn charge(self, step: StepContext<u32>) -> StepResult {
        let key = step.idempotency_key().to_string();
        let order = *step.input();
        let charge = move |bank: &mut Bank| _ = bank.charges.insert(key, order);
        Ok(self.bank.call(charge).await?)
    }

    async fn book(self, step: StepContext<u32>) -> StepResult {
        let lock = self.cluster.lock("ledger").await?;
        let bank = self.bank;
        let order = *step.input();
        let book = async move |lease: greenroom::lock::LockLease| -> StepResult {
            let fence = lease.fence(()).ok_or("the lock was lost")?;
            let read_fence = fence.clone();
            let read = |bank: &mut Bank| bank.ledger(read_fence).cloned();
            let mut ledger = bank.call(read).await?.ok_or("the read was fenced")?;
            ledger.insert(order);

            let write = move |bank: &mut Bank| bank.ledger(fence).map(|stored| *stored = ledger);
            Ok(bank.call(write).await?.ok_or("the write was fenced")?)
        };

        lock.run(2 * SECOND, book).await?
    }

    fn step<F: Future<Output = StepResult> + Send + 'static>(
        &self,
        step: fn(Self, StepContext<u32>) -> F,
    ) -> impl Fn(StepContext<u32>) -> BoxFuture<'static, Result<(), StepError>> + Clone + use<F>
    {
        let clients = self.clone();
        move |context| {
            let step = step(clients.clone(), context);
            Box::pin(async {
                step.await
                    .map_err(|error| StepError::Unknown(error.to_string()))
            })
        }
    }
}

struct Shop {
    accounts: DurableEntities<Account>,
    orders: Sagas<u32>,
}

async fn setup(
    cluster: Cluster,
    bank: ExternalService<Bank>,
    bonus_delay: Duration,
) -> Result<Shop, Box<dyn Error>> {
    let accounts = cluster.durable::<Account>(|_| Account).await?;
    cluster.singleton("auditor", |_| Auditor).await?;
    let clients = Clients {
        cluster: cluster.clone(),
        bank,
    };

    let order = SagaDefinition::builder("order")
        .retriable("charge", [], clients.step(Clients::charge))
        .retriable_on(
            "bonus",
            ["charge"],
            &accounts,
            |step| step.input() % ACCOUNTS,
            move |account, step| account.promise_bonus(*step.input(), bonus_delay),
        )
        .retriable("book", ["charge"], clients.step(Clients::book));

    let orders = cluster.sagas("orders", order.build()?).await?;
    Ok(Shop { accounts, orders })
}

fn simulation(bank: &ExternalService<Bank>, bonus_delay: Duration) -> Simulation<Shop> {
    let client = bank.clone();
    let setup = move |cluster| setup(cluster, client.clone(), bonus_delay);
    Simulation::new(3, setup).service(bank)
}

async fn place_orders(sim: &SimulatedCluster<Shop>, count: u32, interval: Duration) {
    let place = async |order: u32| {
        sleep(interval * order).await;
        let id = order.to_string();
        sim.retry(async |shop| shop.orders.start(&id, order).await)
            .await;
    };
    join_all((0..count).map(place)).await;
}

async fn received_bonuses(sim: &SimulatedCluster<Shop>) -> Vec<u32> {
    let mut bonuses = Vec::new();
    for account in 0..ACCOUNTS {
        let received = async |shop: &Shop| shop.accounts.get(&account).received().await;
        bonuses.extend(sim.retry(received).await);
    }

    bonuses.sort_unstable();
    bonuses
}

#[test]
fn orders_take_effect_once_under_all_faults() {
    let bank = ExternalService::new("bank");
    let client = bank.clone();
    let next_release = async move |cluster: Cluster| {
        cluster.log::<KeyValue>("prices").await?;
        setup(cluster, client.clone(), SECOND).await
    };

    let simulation = simulation(&bank, SECOND).next_release(next_release.clone());
    simulation.repeat_every(25).run(0..2, async |sim| {
        // The faults of a long run outlast more timeouts, and those of a short one overlap more.
        let count = if sim.seed() % 4 == 0 { ORDERS } else { 4 };
        let faults = sim.inject_random_faults(count * SECOND);
        join(faults, place_orders(sim, count, SECOND)).await;
        sim.settle().await;

        // A timer may have been set by a clock that was up to 10 s ahead.
        sim.fast_forward(11 * SECOND).await;
        if count == ORDERS {
            // What the rollbacks have left on the disks must not keep an upgraded node unready.
            sim.rolling_restart(next_release.clone()).await;
        }

        sim.settle().await;

        let orders = Vec::from_iter(0..count);
        assert_eq!(received_bonuses(sim).await, orders, "bonuses");

        bank.inspect(|bank| {
            let mut charges = Vec::from_iter(bank.charges.values().copied());
            charges.sort_unstable();
            assert_eq!(charges, orders, "charges");
            assert_eq!(Vec::from_iter(bank.ledger.clone()), orders, "ledger");
        });
    });
}

#[test]
fn timer_fires_after_a_day() {
    let bank = ExternalService::new("bank");
    let day = Duration::from_hours(24);
    simulation(&bank, day)
        .repeat_every(0)
        .run(0..1, async |sim| {
            place_orders(sim, ORDERS, Duration::ZERO).await;
            sim.settle().await;
            sim.fast_forward(day - 120 * SECOND).await;
            sim.settle().await;
            assert_eq!(received_bonuses(sim).await, [0; 0]);

            sim.fast_forward(120 * SECOND).await;
            sim.settle().await;
            assert_eq!(received_bonuses(sim).await, Vec::from_iter(0..ORDERS));
        });
}

#[test]
fn saga_is_compensated_after_a_week() {
    let week = Duration::from_hours(7 * 24);
    let setup = async move |cluster: Cluster| {
        let config = SagaConfig::default()
            .steps(StepConfig::default().max_attempts(u32::MAX))
            .deadline(week);
        let wait = async |_| Err::<(), _>(StepError::Unknown("not approved yet".to_owned()));
        let loan = SagaDefinition::<()>::builder("loan").config(config);
        let loan = loan.compensatable("approve", [], wait, async |_| Ok(()));
        cluster.sagas("loans", loan.build().unwrap()).await
    };

    Simulation::new(3, setup)
        .repeat_every(0)
        .run(0..1, async |sim| {
            sim.retry(async |loans| loans.start("a", ()).await).await;
            sim.fast_forward(week - 120 * SECOND).await;
            sleep(5 * SECOND).await;
            assert_eq!(
                sim.retry(async |shop| shop.in_flight().await).await.len(),
                1
            );

            sim.fast_forward(120 * SECOND).await;
            let outcome = sim.retry(async |loans| loans.outcome("a").await).await;
            assert_eq!(outcome, Some(SagaOutcome::Compensated));
        });
}

#[test]
fn last_node_of_a_stopping_cluster_exits_without_a_quorum() {
    let bank = ExternalService::new("bank");
    simulation(&bank, SECOND)
        .repeat_every(0)
        .run(0..1, async |sim| {
            place_orders(sim, ORDERS, Duration::ZERO).await;
            sleep(2 * SECOND).await;

            let stop = async |node: usize| {
                let system = sim.cluster(node).await.system().clone();
                sleep(Duration::from_millis(
                    system.random() % (20 << (sim.seed() % 6)),
                ))
                .await;

                let start = Instant::now();
                sim.inject(ClusterFault::Stop(node));
                system.terminated().await;
                start.elapsed()
            };

            let times = join_all((0..3).map(stop)).await;
            assert!(times.iter().all(|time| *time < 15 * SECOND), "{times:?}");
        });
}
