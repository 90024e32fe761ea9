//! The inbox, while the cluster and the application's database are restored independently.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::cluster::ClusterError;
use greenroom::durable::{Inbox, InboxMessage, StepError, Task};
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::LateAttempts;
use greenroom::testkit::{ExternalService, MemoryInbox, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::machine::SeededRng;
use greenroom_support::wait::{Wait, eventually};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::ledger::{HOUR, SHARDS, ms, shards};
use crate::shop::assert_contains;

const RETENTION: Duration = Duration::from_hours(7 * 24);

const ACCOUNTS: u64 = 3;

/// What is outside of the cluster. Each run has a new one.
#[derive(Debug, Clone, Default)]
struct World {
    table: MemoryInbox,
    /// The rows that have been charged under each idempotency key.
    charges: Arc<Mutex<BTreeMap<String, BTreeSet<u64>>>>,
    /// The rows whose task has run with `may_be_repeat`.
    doubted: Arc<Mutex<BTreeSet<u64>>>,
}

impl World {
    fn commit(&self, row: u64) {
        let mut transaction = self.table.begin();
        transaction.send(&pay(0, row));
        transaction.commit();
    }

    fn assert_one_key_for_each_row(&self) {
        let mut charged = BTreeSet::new();
        for (key, rows) in &*self.charges.lock() {
            assert_eq!(rows.len(), 1, "the rows {rows:?} share the key {key}");
            assert!(charged.insert(rows.clone()), "{rows:?} has a second key");
        }
    }
}

struct Account(World);

#[entity(name = "accounts", key = u64, state = Vec<u64>)]
impl Account {
    #[message]
    fn pay(&self, row: u64, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().push(row);
        ctx.run().charge(row);
    }

    /// Raises the revision.
    #[message]
    fn touch(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut();
    }

    #[message]
    fn rows(&self, ctx: &mut EntityContext<Self>) -> Vec<u64> {
        ctx.state().clone()
    }

    #[task]
    async fn charge(&self, row: u64, task: Task) -> Result<(), StepError> {
        sleep(ms(5)).await;
        if task.may_be_repeat {
            self.0.doubted.lock().insert(row);
        }

        let mut charges = self.0.charges.lock();
        charges.entry(task.idempotency_key).or_default().insert(row);
        Ok(())
    }
}

type Accounts = DurableEntities<Account>;
type Sim = SimulatedCluster<Accounts>;

fn simulate(nodes: usize, test: impl AsyncFn(&Sim, &World)) {
    let service = ExternalService::<World>::new("application");
    let shared = service.clone();
    let setup = async move |cluster: Cluster| {
        let world = shared.inspect(World::clone);
        // The recipients are often full.
        let inbox = Inbox::memory(&world.table).configure(|config| config.max_backlog(60));
        let accounts = cluster.durable(move |_| Account(world.clone())).await?;

        cluster.inbox(inbox).await?;
        Ok::<_, ClusterError>(accounts)
    };

    let simulation = Simulation::new(nodes, setup).service(&service);
    let simulation = simulation.configure(shards(SHARDS)).repeat_every(0);
    simulation.run(0..1, async |sim| {
        test(sim, &service.inspect(World::clone)).await;
    });
}

fn pay(account: u64, row: u64) -> InboxMessage {
    let message = InboxMessage::entity::<Account>(&account).pay(row);
    message.expect("it is small")
}

async fn restore(sim: &Sim, backup: &[u8]) {
    sim.restore(backup).await;
    let resume = async || sim.cluster(0).await.resume_tasks().await;
    Wait::DEFAULT.until_ok(resume).await;
}

/// Waits until the relay has noticed any restore, and all rows have taken effect.
async fn drain(sim: &Sim, world: &World) {
    sim.settle().await;
    sleep(ms(2_000)).await;
    eventually("the table is empty", async || world.table.backlog() == 0).await;
    sim.settle().await;
}

async fn rows(sim: &Sim, account: u64) -> Vec<u64> {
    sim.retry(async |accounts: &Accounts| accounts.get(&account).rows().await)
        .await
}

async fn gap(sim: &Sim) -> Option<String> {
    let runtime = sim.cluster(0).await.entity_runtime().await;
    let runtime = runtime.expect("the runtime runs");
    Wait::DEFAULT
        .until_ok(async || runtime.inbox_gap().await)
        .await
}

/// Runs the transaction `id`, whose rows have that number and one more digit. Returns them.
async fn write(world: &World, seed: u64, id: u64) -> Vec<u64> {
    let mut rng = SeededRng::new(seed << 16 | id);
    sleep(ms(rng.random_below(300))).await;

    let mut transaction = world.table.begin();
    let rows = Vec::from_iter(id * 10..=id * 10 + rng.random_below(5));
    for &row in &rows {
        transaction.send(&pay(id % ACCOUNTS, row));
        sleep(ms(rng.random_below(100))).await;
    }

    transaction.commit();
    rows
}

/// Returns one of `backups`, which can be from a time that an earlier restore has undone.
fn choose<'a, T>(rng: &mut SeededRng, backups: &'a [T]) -> &'a T {
    let index = rng.random_below(backups.len() as u64);
    &backups[usize::try_from(index).expect("it is small")]
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn rows_take_effect_once_and_keep_their_keys_across_restores_under_random_faults() {
    simulate(3, async |sim, world| {
        let mut rng = SeededRng::new(sim.seed());
        // The rows that the database has committed, and has not lost in a restore.
        let mut committed = BTreeSet::new();
        let mut backups = vec![sim.backup().await];
        let mut dumps = vec![(world.table.backup(), committed.clone())];

        for round in 0..8 {
            let ids = round * 6..(round + 1) * 6;
            let load = join_all(ids.map(|id| write(world, sim.seed(), id)));
            let written = if rng.random_bool(0.3) {
                join(load, sim.inject_random_faults(ms(1_500))).await.0
            } else {
                load.await
            };
            committed.extend(written.concat());

            // The last rows still wait, or are on their way.
            dumps.push((world.table.backup(), committed.clone()));
            if rng.random_bool(0.5) {
                sim.settle().await;
                backups.push(sim.backup().await);
            }

            if rng.random_bool(0.5) {
                let (dump, rows) = choose(&mut rng, &dumps);
                world.table.restore(dump);
                committed.clone_from(rows);
            }
            if rng.random_bool(0.5) {
                restore(sim, choose(&mut rng, &backups)).await;
                sim.retry(async |accounts: &Accounts| accounts.get(&0).touch().await)
                    .await;
                dumps.push((world.table.backup(), committed.clone()));
            }
        }
        drain(sim, world).await;

        let mut applied = BTreeSet::new();
        for account in 0..ACCOUNTS {
            // The sort is stable, so the rows of each transaction keep their order.
            let mut rows = rows(sim, account).await;
            rows.sort_by_key(|row| row / 10);
            assert!(
                rows.is_sorted_by(|a, b| a < b),
                "repeated or late: {rows:?}"
            );
            applied.extend(rows);
        }

        let lost = Vec::from_iter(committed.difference(&applied));
        assert!(lost.is_empty(), "the rows {lost:?} are lost");
        world.assert_one_key_for_each_row();
    });
}

#[test]
fn restored_cluster_takes_lost_rows_in_the_same_order_and_doubts_only_those() {
    simulate(1, async |sim, world| {
        world.commit(1);
        drain(sim, world).await;
        let backup = sim.backup().await;

        // The row with the lowest ID commits last.
        let mut early = world.table.begin();
        early.send(&pay(0, 12));
        for row in 2..12 {
            world.commit(row);
        }
        drain(sim, world).await;
        early.commit();
        drain(sim, world).await;

        sim.fast_forward(RETENTION.saturating_sub(HOUR)).await;
        sleep(ms(70_000)).await;
        for _ in 0..2 {
            restore(sim, &backup).await;
            drain(sim, world).await;
            assert_eq!(rows(sim, 0).await, Vec::from_iter(1..=12));
        }

        world.commit(13);
        drain(sim, world).await;
        assert_eq!(rows(sim, 0).await, Vec::from_iter(1..=13));
        assert_eq!(*world.doubted.lock(), BTreeSet::from_iter(2..=12));
        world.assert_one_key_for_each_row();
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn restore_from_beyond_the_retention_waits_for_an_operator_each_time() {
    simulate(1, async |sim, world| {
        let backup = sim.backup().await;
        world.commit(1);
        let dump = world.table.backup();
        drain(sim, world).await;

        sim.fast_forward(RETENTION + HOUR).await;
        sleep(ms(70_000)).await;
        world.commit(2);
        drain(sim, world).await;

        // Without a gap, the consent must not be saved for one.
        world.table.accept_gap();
        sleep(ms(70_000)).await;

        let expect_gap = async |cause: &str, before: &[u64], after: &[u64]| {
            sleep(ms(70_000)).await;
            assert_contains(&gap(sim).await.expect("a gap"), &[cause, "accept_gap"]);
            assert_eq!(rows(sim, 0).await, before);

            world.table.accept_gap();
            drain(sim, world).await;
            assert_eq!(gap(sim).await, None);
            assert_eq!(rows(sim, 0).await, after);
        };

        let recent = sim.backup().await;
        restore(sim, &backup).await;
        world.commit(3);
        expect_gap("this cluster was restored", &[], &[2, 3]).await;

        restore(sim, &recent).await;
        world.table.restore(&dump);
        world.commit(4);
        expect_gap("1 waiting rows", &[1, 2], &[1, 2, 1, 4]).await;
        world.assert_one_key_for_each_row();
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn late_delivery_of_the_lost_cluster_does_not_reach_the_restored_one() {
    simulate(1, async |sim, world| {
        sim.settle().await;
        let backup = sim.backup().await;

        sim.inject(LateAttempts(0, HOUR));
        for row in 1..=10 {
            world.commit(row);
            sleep(ms(200)).await;
        }

        // Each late attempt would arrive before the row is taken again.
        let dump = world.table.backup();
        world.table.restore(&MemoryInbox::new());
        restore(sim, &backup).await;
        sim.settle().await;

        world.table.restore(&dump);
        drain(sim, world).await;
        sleep(ms(70_000)).await;
        assert_eq!(rows(sim, 0).await, Vec::from_iter(1..=10));
    });
}
