//! States that are rebuilt from their events, and the deletion of one entity by an operator.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::join;
use greenroom::cluster::ClusterError;
use greenroom::codec::{CodecError, Stored};
use greenroom::durable::{
    Change, CommandError, DurableConfig, DurableEntity, EntityRef, FeedItem, Projection, Schedule,
    StepError, TaskOutcome, TaskState, Update,
};
use greenroom::prelude::*;
use greenroom::testkit::{ClusterFault, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use tokio::time::{Instant, sleep};

use crate::ledger::{HOUR, assert_error, ms, restart, shards};

/// An event that only the first release can decode.
const UNREADABLE: i64 = -1;

/// An event that makes the state too large for one commit.
const LARGE: i64 = 1_100_000;

thread_local! {
    /// The number of events that the second release has applied.
    static APPLIED: Cell<u64> = const { Cell::new(0) };
    /// The numbers of the deletions that a projection has seen.
    static DELETIONS: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
}

/// Each event adds that many letters.
#[derive(Default)]
struct First;

#[entity(name = "texts", state = String, event = i64)]
impl First {
    fn apply(text: &mut String, len: &i64) {
        text.push_str(&"a".repeat(len.unsigned_abs() as usize));
    }

    #[message]
    fn add(&self, len: i64, times: u64, ctx: &mut EntityContext<Self>) {
        (0..times).for_each(|_| _ = ctx.persist(len));
    }

    #[message]
    fn size(&self, ctx: &mut EntityContext<Self>) -> usize {
        ctx.state().len()
    }

    #[message]
    fn close(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn plan(&self, name: String, ctx: &mut EntityContext<Self>) {
        ctx.set_timer(&name, Schedule::after(HOUR)).add(1, 1);
        ctx.run_named(&name).hang().then().ended();
    }

    /// Each task replaces the one before.
    #[message]
    fn wait(&self, times: u64, ctx: &mut EntityContext<Self>) {
        (0..times).for_each(|_| _ = ctx.replace_task("wait").hang());
    }

    #[task]
    async fn hang(&self) -> Result<(), StepError> {
        std::future::pending().await
    }

    #[message]
    fn ended(&self, _outcome: TaskOutcome<()>) {}
}

/// It uses another letter, and also counts the events.
#[derive(Default)]
struct Second;

#[entity(name = "texts", state = (String, u64), event = u32)]
impl Second {
    const STATE_VERSION: u32 = 2;

    fn apply((text, count): &mut (String, u64), len: &u32) {
        text.push_str(&"b".repeat(*len as usize));
        *count += 1;
        APPLIED.set(APPLIED.get() + 1);
    }

    fn migrate_state(state: Stored<'_>) -> Result<(String, u64), CodecError> {
        match state.decode::<String>()?.len() {
            700 => Err(CodecError::new("the migration has a bug")),
            _ => state.unsupported().map(|text| (text, 0)),
        }
    }

    #[message]
    fn add(&self, len: u32, times: u64, ctx: &mut EntityContext<Self>) {
        (0..times).for_each(|_| _ = ctx.persist(len));
    }

    #[message]
    fn count(&self, ctx: &mut EntityContext<Self>) -> u64 {
        assert!(!ctx.state().0.contains('a'), "expected only new letters");
        ctx.state().1
    }
}

/// A release without events.
#[derive(Default)]
struct Plain;

#[entity(name = "texts", state = String)]
impl Plain {
    const STATE_VERSION: u32 = 3;

    #[message]
    fn push(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().push('c');
    }
}

type Sim = SimulatedCluster<Cluster>;

async fn host<E: DurableEntity + Default>(cluster: Cluster) -> Result<Cluster, ClusterError> {
    cluster.durable(|_| E::default()).await?;
    Ok(cluster)
}

fn simulation(nodes: usize) -> Simulation<Cluster> {
    let simulation = Simulation::new(nodes, host::<First>).configure(shards(2));
    simulation.next_release(host::<Second>).repeat_every(0)
}

async fn entity<E: DurableEntity<Key = String>>(sim: &Sim, key: &str) -> EntityRef<E> {
    let texts = sim.cluster(0).await.durable_client::<E>().await;
    texts.expect("the store opens").get(key)
}

async fn add(sim: &Sim, key: &str, len: i64, times: u64) {
    let added = entity::<First>(sim, key).await.add(len, times).await;
    added.expect("the entity is available");
}

async fn count(sim: &Sim, key: &str) -> Result<u64, CommandError> {
    entity::<Second>(sim, key).await.count().await
}

#[test]
fn another_version_is_rebuilt_once_after_an_upgrade_and_after_a_rollback() {
    let cases = [("few", 99), ("even", 100), ("pages", 1_300), ("again", 120)];
    simulation(1).run(0..1, async |sim| {
        add(sim, "again", UNREADABLE, 150).await;
        entity::<First>(sim, "again").await.close().await.unwrap();

        for (key, events) in cases {
            add(sim, key, 1, events - 1).await;
            add(sim, key, 1, 1).await;
        }

        sim.rolling_restart(host::<Second>).await;
        for applied in [1_619, 99] {
            APPLIED.set(0);
            for (key, events) in cases {
                assert_eq!(count(sim, key).await, Ok(events), "{key}");
            }

            assert_eq!(APPLIED.get(), applied);
            restart(sim).await;
        }

        sim.rolling_restart(host::<First>).await;
        for (key, events) in cases {
            let size = entity::<First>(sim, key).await.size().await;
            assert_eq!(size, Ok(events as usize), "{key}");
        }
    });
}

#[test]
fn a_state_that_cannot_be_rebuilt_fails_with_the_reason_and_stays_intact() {
    simulation(1).run(0..1, async |sim| {
        add(sim, "migrated", 7, 100).await;
        add(sim, "unreadable", 1, 99).await;
        add(sim, "unreadable", UNREADABLE, 1).await;
        sim.rolling_restart(host::<Plain>).await;
        entity::<Plain>(sim, "plain").await.push().await.unwrap();
        assert_error(
            entity::<Plain>(sim, "migrated").await.push().await,
            "has no events",
        );

        let retaining = async |cluster: Cluster| {
            let config = DurableConfig::default().event_retention(HOUR);
            cluster
                .durable_with(config, |_| First)
                .await
                .map(|_| cluster)
        };
        sim.rolling_restart(retaining).await;
        add(sim, "trimmed", 1, 100).await;

        sim.fast_forward(2 * HOUR).await;
        sim.settle().await;
        add(sim, "pending", 1, 100).await;

        sim.rolling_restart(host::<Second>).await;
        APPLIED.set(0);

        let cases = [
            ("migrated", "the migration has a bug"),
            ("unreadable", "event 100: cannot decode"),
            ("unreadable", "convert it in `migrate_state`"),
            ("plain", "event 1 is missing"),
            ("trimmed", "`event_retention`"),
            ("pending", "`event_retention`"),
        ];

        for (key, reason) in cases {
            assert_error(count(sim, key).await, reason);
        }

        assert_eq!(APPLIED.get(), 99, "expected no repeat of a failed replay");
        assert_error(
            entity::<Second>(sim, "trimmed")
                .await
                .subscribe()
                .next()
                .await,
            "retention",
        );

        sim.rolling_restart(host::<First>).await;
        for key in ["unreadable", "trimmed", "pending"] {
            assert_eq!(entity::<First>(sim, key).await.size().await, Ok(100));
        }
    });
}

#[test]
fn a_crash_between_the_parts_of_a_snapshot_leaves_no_mixture() {
    simulation(1).run(0..1, async |sim| {
        add(sim, "ann", LARGE, 1).await;
        add(sim, "ann", 0, 99).await;
        sim.rolling_restart(host::<Second>).await;
        sim.settle().await;
        sim.inject(ClusterFault::SlowDisk(0, ms(100)));

        let call = entity::<Second>(sim, "ann").await.count();
        drop(call.timeout(ms(150)).await);

        for _ in 0..2 {
            restart(sim).await;
            APPLIED.set(0);
            assert_eq!(count(sim, "ann").await, Ok(100));
            assert_eq!(APPLIED.get(), 100, "expected no snapshot after the crash");
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn a_long_replay_outlasts_its_callers_and_the_passivation() {
    /// Hosts `E` on the node that reads the store over the network.
    async fn on_learner<E: DurableEntity + Default>(
        cluster: Cluster,
    ) -> Result<Cluster, ClusterError> {
        let config = DurableConfig::default()
            .passivate_after(ms(1_000))
            .call_timeout(ms(1_000));
        if cluster.node().name() == "n1" {
            cluster.durable_with(config, |_| E::default()).await?;
        }

        Ok(cluster)
    }

    let simulation = Simulation::new(2, on_learner::<First>).configure(shards(2));
    let simulation = simulation.configure(|_, builder| {
        // The delay must not end the lease.
        builder
            .voters([("n0", "n0:7000")])
            .toml("sharding.lease_duration = '10s'")
    });

    simulation.repeat_every(0).run(0..1, async |sim| {
        for _ in 0..4 {
            add(sim, "ann", 0, 5_000).await;
        }

        sim.rolling_restart(on_learner::<Second>).await;
        sim.settle().await;
        sim.inject(ClusterFault::Delay(1, ms(400)));
        APPLIED.set(0);

        let started_at = Instant::now();
        assert_error(count(sim, "ann").await, "unknown");
        assert_eq!(count(sim, "bob").await, Ok(0));

        while APPLIED.get() < 20_000 && started_at.elapsed() < ms(60_000) {
            sleep(ms(100)).await;
        }

        assert!(started_at.elapsed() > Duration::from_secs(12));
        assert_eq!(count(sim, "ann").await, Ok(20_000));
        assert_eq!(APPLIED.get(), 20_000);
    });
}

#[test]
fn a_subscriber_of_the_other_release_gets_its_own_version_of_the_state() {
    simulation(1).run(0..1, async |sim| {
        add(sim, "ann", 1, 3).await;
        entity::<First>(sim, "ann").await.close().await.unwrap();
        add(sim, "ann", 0, 300).await;

        let mut subscriber = entity::<Second>(sim, "ann").await.subscribe();
        let state = |count| Ok(Update::State((String::new(), count)));
        assert_eq!(subscriber.next().await, state(300));

        add(sim, "ann", 0, 1).await;
        assert_eq!(subscriber.next().await, Ok(Update::Event(0)));

        let runtime = sim.cluster(0).await.entity_runtime().await.unwrap();
        for expected in [301, 0] {
            let repair = async {
                sleep(ms(100)).await;
                match expected {
                    0 => runtime.delete_entity("texts", "ann", true).await,
                    _ => runtime.rebuild_entity("texts", "ann").await,
                }
            };
            assert_eq!(
                join(subscriber.next(), repair).await,
                (state(expected), Ok(()))
            );
        }
    });
}

#[test]
fn an_operators_deletion_has_the_effects_of_a_handlers() {
    let record = async |item: FeedItem<First>| {
        if item.change == Change::Deleted {
            DELETIONS.with_borrow_mut(|deletions| deletions.push(item.number));
        }
        Ok(())
    };

    simulation(1).run(0..1, async |sim| {
        let cluster = sim.cluster(0).await;
        let runtime = cluster.entity_runtime().await.unwrap();
        let audit = cluster
            .project(Projection::at_least_once("audit", record))
            .await
            .unwrap();

        for key in ["handler", "operator"] {
            add(sim, key, 1, 100).await;
            add(sim, key, 1, 5).await;

            let text = entity::<First>(sim, key).await;
            for name in ["a", "b", "c"] {
                text.plan(name.to_owned()).await.unwrap();
            }

            assert_error(
                runtime.delete_entity("texts", key, false).await,
                "can be loaded",
            );

            match key {
                "handler" => text.close().await.unwrap(),
                _ => runtime.delete_entity("texts", key, true).await.unwrap(),
            }

            let tasks = runtime.pending_tasks(10).await.unwrap();
            assert_eq!(tasks.len(), 3, "the tasks continue");
            for task in tasks {
                assert_eq!(runtime.cancel_task(&task.id).await, Ok(true));
            }

            sleep(Duration::from_secs(5)).await;
            let outcomes = runtime.parked(10).await.unwrap();
            assert_eq!(outcomes.len(), 3, "the tasks may have run");
            for outcome in outcomes {
                assert_eq!(runtime.discard_parked(&outcome.id).await, Ok(true));
            }
            sim.settle().await;

            assert_error(
                runtime.delete_entity("texts", key, true).await,
                "has no state",
            );

            sim.fast_forward(2 * HOUR).await;
            sim.settle().await;
            add(sim, key, 1, 1).await;
            assert_eq!(text.size().await, Ok(1), "{key}");

            let info = runtime.inspect_entity("texts", key, |_| ()).await.unwrap();
            assert_eq!((info.revision, info.timers.len()), (107, 0), "{key}");

            let tasks = Vec::from_iter(info.tasks.iter().map(|task| task.state));
            assert_eq!(tasks, [TaskState::Cancelled; 3], "{key}");

            audit.wait_for(key, HOUR).await.unwrap();
            assert_eq!(DELETIONS.take(), [106], "{key}");
        }
    });
}

#[test]
fn inspection_tells_when_it_leaves_out_tasks() {
    simulation(1).run(0..1, async |sim| {
        let runtime = sim.cluster(0).await.entity_runtime().await.unwrap();
        let text = entity::<First>(sim, "busy").await;
        for (added, is_truncated) in [(1_000, false), (1, true)] {
            text.wait(added).await.unwrap();
            let info = runtime
                .inspect_entity("texts", "busy", |_| ())
                .await
                .unwrap();
            assert_eq!((info.tasks.len(), info.is_truncated), (1_000, is_truncated));
        }

        let last = runtime.pending_tasks(1).await.unwrap().remove(0);
        assert_eq!(runtime.cancel_task(&last.id).await, Ok(true));
    });
}

#[test]
#[ignore = "slow"]
fn rebuilds_lose_no_event_under_faults_and_mixed_releases_slow() {
    simulation(3).run(0..2, async |sim| {
        let load = async {
            for round in 0..20 {
                let add = async |cluster: &Cluster| {
                    let runtime = cluster.entity_runtime().await?;
                    let call = runtime.entities::<First>().get("ann").add(1, 60);
                    call.request_id(round.to_string()).await?;

                    if round % 4 == 0 {
                        runtime.rebuild_entity("texts", "ann").await?;
                    }
                    ActorResult::Ok(())
                };

                sim.retry(add).await;
                sleep(ms(1_000)).await;
            }
        };

        sim.inject(ClusterFault::Upgrade(vec![1]));
        join(load, sim.inject_random_faults(ms(20_000))).await;
        sim.settle().await;
        assert_eq!(entity::<First>(sim, "ann").await.size().await, Ok(1_200));

        sim.rolling_restart(host::<Second>).await;
        assert_eq!(count(sim, "ann").await, Ok(1_200));
    });
}
