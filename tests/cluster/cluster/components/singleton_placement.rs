//! Where singletons and leaders' tasks run, and what a lapse of their lease does to them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, pending};
use greenroom::prelude::*;
use greenroom::replicated_log::Leadership;
use greenroom::testkit::ClusterFault::{Crash, Delay};
use greenroom::testkit::SimulatedCluster;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::shop::{Deployment, VOTERS, number, simulation, stop, wait_until_ready};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(20);

/// What the instances of one singleton share with the test.
#[derive(Default)]
struct World {
    /// The node and the token of each instance.
    instances: Mutex<Vec<(usize, u64)>>,
    /// The nodes on which `started` fails.
    broken: Mutex<BTreeSet<usize>>,
    /// The nodes on which it never returns.
    hanging: Mutex<BTreeSet<usize>>,
    /// Each time that some of its code has run, and whether the lease was valid then.
    steps: Mutex<Vec<(Instant, bool)>>,
}

#[derive(Clone)]
struct Exporter {
    node: usize,
    leadership: Leadership,
    world: Arc<World>,
}

impl Exporter {
    async fn keep_working(self) {
        loop {
            let is_valid = self.leadership.epoch().is_some();
            self.world.steps.lock().push((Instant::now(), is_valid));
            sleep(STEP).await;
        }
    }
}

/// A child whose start never ends.
struct Helper(Exporter);

impl Actor for Helper {
    type Msg = ();

    async fn started(&mut self, _: &mut Context<Self>) -> ActorResult {
        self.0.clone().keep_working().await;
        Ok(())
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

#[actor(remote = "shop/exporter@1")]
impl Exporter {
    #[started]
    async fn open(&mut self) -> ActorResult {
        if self.world.hanging.lock().contains(&self.node) {
            pending::<()>().await;
        }

        if self.world.broken.lock().contains(&self.node) {
            return Err(Failure::message("no such volume"));
        }
        Ok(())
    }

    #[message]
    fn host(&mut self) -> usize {
        self.node
    }

    /// Works in a task, in a child, and in this handler.
    #[message]
    async fn work_for(&mut self, duration: Duration, ctx: &mut Context<Self>) -> ActorResult {
        let task = ctx.spawn_task(self.clone().keep_working())?;
        let helper = ctx.spawn_value(Helper(self.clone())).start()?;
        let _ = timeout(duration, self.clone().keep_working()).await;

        task.abort();
        helper.kill();
        Ok(())
    }
}

async fn start(cluster: &Cluster, name: &str, world: &Arc<World>) -> ActorRef<ExporterMsg> {
    let node = number(cluster.node().name());
    let world = Arc::clone(world);
    let factory = move |leadership: Leadership| {
        let token = leadership.epoch().expect("an instance starts with a lease");
        world.instances.lock().push((node, token.number()));
        Exporter {
            node,
            leadership,
            world: Arc::clone(&world),
        }
    };

    let exporter = cluster.singleton(name, factory).await;
    exporter.expect("the name is free")
}

impl World {
    /// Returns the successive hosts, and checks that each has had a higher token.
    fn hosts(&self) -> Vec<usize> {
        let mut instances = self.instances.lock().clone();
        instances.dedup();
        assert!(instances.is_sorted_by(|a, b| a.1 < b.1), "{instances:?}");
        instances.into_iter().map(|(node, _)| node).collect()
    }
}

async fn leader_of(cluster: &Cluster) -> usize {
    let election = cluster.election().await.expect("the node runs");
    number(&election.leader().await.expect("there is a leader").node)
}

/// Returns three ready nodes, the leader first.
async fn start_nodes() -> Vec<Cluster> {
    let mut nodes = Deployment::default().start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;
    let leader = leader_of(&nodes[0]).await;
    nodes.rotate_left(leader - 1);
    nodes
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn lapses_suspend_a_singleton_and_a_task_without_restarting_them() {
    let [world, task_world] = [(); 2].map(|()| Arc::<World>::default());
    let shared = (Arc::clone(&world), Arc::clone(&task_world));
    let setup = async move |cluster: Cluster| {
        let election = cluster.election().await.expect("the node runs");
        let world = Arc::clone(&shared.1);
        let task = async move |leadership| {
            world.instances.lock().push((0, 0));
            let exporter = Exporter {
                node: 0,
                leadership,
                world,
            };
            let stopping = exporter.leadership.clone();
            tokio::select! {
                biased;
                () = exporter.keep_working() => {}
                () = stopping.stopping() => {}
            }
        };
        tokio::spawn(async move { election.while_leading(task).await });
        start(&cluster, "exporter", &shared.0).await
    };

    simulation(3, setup).repeat_every(0).run(0..1, async |sim| {
        let exporter = sim.node(0).await;
        let host = exporter.host().await.unwrap();
        exporter.work_for(30 * SECOND).await.unwrap();
        sim.inject_for(Delay(host, Duration::from_millis(300)), 30 * SECOND)
            .await;
        sleep(5 * SECOND).await;

        for world in [&world, &task_world] {
            assert_eq!(world.instances.lock().len(), 1);
            let steps = world.steps.lock();
            assert!(steps.iter().all(|(_, is_valid)| *is_valid));

            let gaps: Vec<_> = steps
                .array_windows()
                .map(|[one, next]| next.0 - one.0)
                .collect();
            let pauses = gaps.iter().filter(|gap| **gap > 2 * STEP).count();
            let duration: Duration = gaps.iter().sum();
            assert!(
                pauses > 1 && duration > 29 * SECOND,
                "{pauses} in {duration:?}"
            );
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn singletons_run_although_no_node_has_all_and_outlive_their_hosts() {
    /// Node `i` lacks singleton `i`.
    const NAMES: [&str; 3] = ["a", "b", "c"];

    async fn host(sim: &SimulatedCluster<Vec<Option<ActorRef<ExporterMsg>>>>, of: usize) -> usize {
        let ask = async |exporters: &Vec<Option<ActorRef<ExporterMsg>>>| match &exporters[of] {
            Some(exporter) => exporter.host().await.map_err(Failure::from),
            None => Err(Failure::message("this node lacks the singleton")),
        };
        let host = timeout(30 * SECOND, sim.retry(ask)).await;
        host.expect("a node runs the singleton")
    }

    for victim in 0..3 {
        let worlds = NAMES.map(|_| Arc::<World>::default());
        let shared = worlds.clone();
        let setup = async move |cluster: Cluster| {
            let mut exporters = Vec::new();
            for (index, name) in NAMES.into_iter().enumerate() {
                exporters.push(match index == number(cluster.node().name()) {
                    true => None,
                    false => Some(start(&cluster, name, &shared[index]).await),
                });
            }
            exporters
        };

        simulation(3, setup).repeat_every(0).run(0..1, async |sim| {
            join_all((0..3).map(|singleton| host(sim, singleton))).await;
            sim.inject(Crash(victim));
            for (singleton, world) in worlds.iter().enumerate() {
                let host = host(sim, singleton).await;
                assert!(host != victim && host != singleton);
                assert_eq!(world.hosts().last(), Some(&host));
            }
        });
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn singleton_that_cannot_start_moves_on_and_disturbs_no_other() {
    let nodes = start_nodes().await;
    let leader = leader_of(&nodes[0]).await;
    let [steady, choosy, hopeless] = [(); 3].map(|()| Arc::<World>::default());
    choosy.broken.lock().insert(leader);
    hopeless.broken.lock().extend(1..=3);

    let mut exporter = None;
    for node in &nodes {
        start(node, "steady", &steady).await;
        start(node, "hopeless", &hopeless).await;
        exporter = Some(start(node, "choosy", &choosy).await);
    }

    sleep(30 * SECOND).await;
    let host = exporter.unwrap().host().await.unwrap();
    sleep(200 * SECOND).await;
    assert_eq!(choosy.hosts(), [leader, host]);
    assert_eq!(steady.instances.lock().len(), 1);
    assert_eq!(leader_of(&nodes[0]).await, leader);
    assert_eq!(BTreeSet::from_iter(hopeless.hosts()).len(), 3);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn singleton_apart_from_the_leader_moves_without_waiting_for_its_lease() {
    let nodes = start_nodes().await;
    let world = Arc::<World>::default();
    let exporters = [
        start(&nodes[1], "exporter", &world).await,
        start(&nodes[2], "exporter", &world).await,
    ];

    let host = exporters[0].host().await.unwrap();
    let first = usize::from(number(nodes[1].node().name()) != host);
    stop(&nodes[1 + first]).await;

    let next = exporters[1 - first].host().timeout(3 * SECOND).await;
    assert_eq!(world.hosts(), [host, next.unwrap()]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn node_that_resigns_hands_its_work_over_and_stays_ready() {
    let nodes = start_nodes().await;
    let world = Arc::<World>::default();
    let exporters = join_all(nodes.iter().map(|node| start(node, "exporter", &world))).await;
    let first = exporters[0].host().await.unwrap();

    let election = nodes[0].election().await.unwrap();
    let candidate = election.clone();
    let task = async |leadership: Leadership| leadership.stopping().await;
    let task = tokio::spawn(async move { candidate.while_leading(task).await });
    sleep(SECOND).await;
    election.resign().await;

    let next = exporters[0].host().await.unwrap();
    assert_eq!(world.hosts(), [first, next]);
    assert_eq!(leader_of(&nodes[0]).await, next);
    assert!(task.is_finished());
    wait_until_ready(&nodes).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn singleton_whose_start_hangs_moves_on() {
    let nodes = start_nodes().await;
    let leader = leader_of(&nodes[0]).await;
    let world = Arc::<World>::default();
    world.hanging.lock().insert(leader);
    let exporters = join_all(nodes.iter().map(|node| start(node, "exporter", &world))).await;

    sleep(70 * SECOND).await;
    let host = exporters[0].host().await.unwrap();
    assert_eq!(world.hosts(), [leader, host]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn task_can_resign_for_its_node() {
    let nodes = start_nodes().await;
    let leader = leader_of(&nodes[0]).await;
    let election = nodes[0].election().await.unwrap();
    let own = election.clone();
    election
        .while_leading(async move |_| own.resign().await)
        .await;

    sleep(5 * SECOND).await;
    assert_ne!(leader_of(&nodes[0]).await, leader);
}
