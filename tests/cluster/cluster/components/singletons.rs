//! The reference to a singleton, across crashes, shutdowns and failures of the actor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, Leadership};
use greenroom::testkit::ClusterFault::{Crash, Partition, Stop};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::two_phase::{ParticipantKey, TransactionalTable};
use greenroom_support::logs::{Filter, Logs};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tracing::Level;

use crate::components::transactions::Deposit;
use crate::shop::{
    Deployment, VOTERS, counters, number, simulation, stop, three_slow_voters, wait_until_ready,
};

const SECOND: Duration = Duration::from_secs(1);

/// What the instances on all nodes share with the test.
#[derive(Default)]
struct World {
    starts: Mutex<Vec<Instant>>,
    jobs: Mutex<Vec<u32>>,
    is_database_down: AtomicBool,
}

struct Scheduler {
    node: usize,
    world: Arc<World>,
}

#[actor(remote = "shop/scheduler@1")]
impl Scheduler {
    #[started]
    fn record_start(&mut self) {
        self.world.starts.lock().push(Instant::now());
    }

    #[message]
    fn host(&mut self) -> usize {
        self.node
    }

    #[message]
    async fn submit(&mut self, job: u32) -> ActorResult {
        sleep(Duration::from_millis(20)).await;
        if self.world.is_database_down.load(Ordering::Relaxed) {
            return Err(Failure::message("the database is unreachable"));
        }

        self.world.jobs.lock().push(job);
        Ok(())
    }
}

async fn start_scheduler(cluster: &Cluster, world: &Arc<World>) -> ActorRef<SchedulerMsg> {
    let node = number(cluster.node().name());
    let world = Arc::clone(world);
    let factory = move |_| Scheduler {
        node,
        world: Arc::clone(&world),
    };

    let scheduler = cluster.singleton("scheduler", factory).await;
    scheduler.expect("the name is free")
}

/// Returns a simulation of three voters and a learner.
fn with_scheduler(world: &Arc<World>) -> Simulation<ActorRef<SchedulerMsg>> {
    let world = Arc::clone(world);
    let setup = async move |cluster| start_scheduler(&cluster, &world).await;
    simulation(4, setup).configure(three_slow_voters)
}

async fn host(sim: &SimulatedCluster<ActorRef<SchedulerMsg>>) -> usize {
    let host = sim.node(3).await.host().await;
    host.expect("an instance runs")
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn calls_reach_the_new_instance_as_soon_as_it_has_started() {
    for fault in [Crash, |node| Partition(vec![node])] {
        let world = Arc::default();
        with_scheduler(&world).run(0..2, async |sim| {
            let old_host = host(sim).await;
            let callers = (0..4).filter(|node| *node != old_host);
            let callers = join_all(callers.map(|node| sim.node(node))).await;
            for caller in &callers {
                assert_eq!(caller.host().await.unwrap(), old_host);
            }

            world.starts.lock().clear();
            sim.inject(fault(old_host));
            while world.starts.lock().is_empty() {
                sleep(Duration::from_millis(1)).await;
            }

            sleep(Duration::from_millis(100)).await;
            for caller in &callers {
                let answer = caller.host().timeout(Duration::from_millis(30)).await;
                assert_ne!(answer.expect("the new instance answers"), old_host);
            }
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn shutdown_of_the_host_loses_and_repeats_no_message() {
    let world = Arc::default();
    with_scheduler(&world).run(0..3, async |sim| {
        let old_host = host(sim).await;
        let scheduler = sim.node(3).await;
        world.jobs.lock().clear();

        // They arrive faster than they are handled, so the instance stops with a backlog.
        let submit = async {
            for job in 0..150 {
                scheduler.submit(job).await.expect("the message waits");
                sleep(Duration::from_millis(15)).await;
            }
        };
        let stop_host = async {
            sleep(SECOND / 2).await;
            sim.inject(Stop(old_host));
        };
        join(submit, stop_host).await;

        assert_ne!(host(sim).await, old_host);
        assert_eq!(*world.jobs.lock(), Vec::from_iter(0..150));
    });
}

/// Passes each job on to the scheduler.
struct Planner(ActorRef<SchedulerMsg>);

#[actor(remote = "shop/planner@1")]
impl Planner {
    #[message]
    async fn plan(&mut self, job: u32) -> ActorResult {
        self.0.submit(job).await?;
        self.0.host().await?;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_task_and_singleton_can_call_the_singletons_started_before_them() {
    let world = Arc::<World>::default();
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let schedulers = join_all(nodes.iter().map(|node| start_scheduler(node, &world))).await;
    for (node, scheduler) in nodes.iter().zip(schedulers.clone()) {
        let planner = node.singleton("planner", move |_| Planner(scheduler.clone()));
        let planner = planner.await.unwrap();

        let election = node.election().await.unwrap();
        let plan_at_stop = async move |leadership: Leadership| {
            leadership.stopping().await;
            sleep(SECOND).await;
            for job in 0..20 {
                planner.plan(job).await.expect("the planner runs");
            }
        };
        tokio::spawn(async move { election.while_leading(plan_at_stop).await });
    }

    sleep(SECOND).await;
    let host = schedulers[0].host().await.unwrap();
    stop(&nodes[host - 1]).await;
    assert_eq!(*world.jobs.lock(), Vec::from_iter(0..20));
}

#[tokio::test(start_paused = true)]
async fn snapshot_lists_a_singleton_apart_from_the_actors_of_its_node() {
    let world = Arc::<World>::default();
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let schedulers = join_all(nodes.iter().map(|node| start_scheduler(node, &world))).await;
    let host = schedulers[0].host().await.unwrap();

    let snapshot = nodes[host - 1].system().inspect();
    for actor in &snapshot.actors[1..] {
        let is_of_user = actor.path.as_str().starts_with("/user/singleton-scheduler");
        assert_eq!(actor.is_internal, !is_of_user, "{snapshot}");
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn failing_singleton_is_restarted_and_reported_and_stops_no_node() {
    let world = Arc::<World>::default();
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let schedulers = join_all(nodes.iter().map(|node| start_scheduler(node, &world))).await;
    let host = schedulers[0].host().await.unwrap();

    let logs = Logs::capture(Filter::AtLeast(Level::WARN));
    world.is_database_down.store(true, Ordering::Relaxed);
    for job in 0..12 {
        schedulers[0].submit(job).await.unwrap();
        sleep(2 * SECOND).await;
    }
    assert!(logs.count(&["singleton-scheduler", "the database is unreachable"]) > 0);

    sleep(30 * SECOND).await;
    world.is_database_down.store(false, Ordering::Relaxed);
    schedulers[1].submit(99).await.unwrap();
    assert_eq!(schedulers[1].host().await.unwrap(), host);
    assert_eq!(*world.jobs.lock(), [99]);
    wait_until_ready(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn ask_without_an_instance_waits_and_then_says_that_it_had_no_effect() {
    let world = Arc::default();
    let mut deployment = Deployment::default();
    let _voters = deployment.start_all(&VOTERS).await;
    let learner = deployment.start("n4").await;
    let scheduler = start_scheduler(&learner, &world).await;

    // The learner first leaves the singleton to the leader, which lacks it.
    let error = scheduler.host().timeout(SECOND).await.unwrap_err();
    assert!(matches!(error, AskError::Unreachable), "{error:?}");
    assert_eq!(scheduler.host().await.unwrap(), 4);

    stop(&learner).await;
    assert!(scheduler.is_stopped());
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn release_that_adds_components_of_each_kind_does_not_block_its_rollout() {
    let new_release = async |cluster: Cluster| {
        cluster.log::<KeyValue>("prices").await?;
        cluster.lock("import").await?;
        cluster.election().await?;
        cluster.coordinator().await?;
        counters(&cluster).await;
        start_scheduler(&cluster, &Arc::default()).await;

        let node = cluster.node().name();
        let table = Arc::new(TransactionalTable::<Deposit>::new(
            cluster.journal("wallet").expect("the node has a name"),
        ));
        let key = ParticipantKey::new(format!("wallet-{node}"));
        cluster.participant(&key, table).await.map(drop)
    };

    simulation(3, async |_| ()).run(0..1, async |sim| {
        let rollout = timeout(20 * SECOND, sim.rolling_restart(new_release)).await;
        rollout.expect("each node becomes ready");
    });
}
