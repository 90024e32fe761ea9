//! What becomes of the entities and the attempts of a node whose shard lease lapses.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::durable::{StepError, Task};
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{Partition, Pause};
use greenroom::testkit::SimulatedCluster;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::shop::simulation;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: u32 = 24;
const SHARDS: usize = 12;
const TASK_DURATION: Duration = Duration::from_secs(15);

/// What the tests see of all nodes.
#[derive(Default)]
struct World {
    /// The calls of the factory, which each load of an entity makes.
    instances: u32,
    attempts: Vec<Attempt>,
}

#[derive(Debug)]
struct Attempt {
    key: u32,
    began_at: Instant,
    polled_at: Instant,
    has_finished: bool,
    /// The future of the attempt has the other reference.
    alive: Arc<()>,
}

struct Exporter(Arc<Mutex<World>>);

#[entity(name = "exporters", key = u32, state = u64, event = u64)]
impl Exporter {
    fn apply(count: &mut u64, added: &u64) {
        *count += added;
    }

    #[message]
    fn start(&self, ctx: &mut EntityContext<Self>) {
        let key = *ctx.key();
        ctx.persist(1);
        ctx.run().export(key);
    }

    #[message]
    async fn count(&self, ctx: &mut EntityContext<Self>) -> u64 {
        sleep(SECOND / 10).await;
        *ctx.state()
    }

    #[task]
    async fn export(&self, key: u32, _task: Task) -> Result<(), StepError> {
        let began_at = Instant::now();
        let alive = Arc::new(());
        let index = self.0.lock().attempts.len();
        self.0.lock().attempts.push(Attempt {
            key,
            began_at,
            polled_at: began_at,
            has_finished: false,
            alive: Arc::clone(&alive),
        });

        while began_at.elapsed() < TASK_DURATION {
            sleep(SECOND / 20).await;
            self.0.lock().attempts[index].polled_at = Instant::now();
        }

        self.0.lock().attempts[index].has_finished = true;
        Ok(())
    }
}

type Nodes = SimulatedCluster<DurableEntities<Exporter>>;

/// Runs `test` once each entity is in memory, and has an attempt running.
fn run(nodes: usize, test: impl AsyncFn(&Nodes, &Mutex<World>)) {
    let world = Arc::<Mutex<World>>::default();
    let shared = Arc::clone(&world);
    let setup = async move |cluster: Cluster| {
        let world = Arc::clone(&shared);
        let exporters = cluster.durable(move |_: &u32| {
            world.lock().instances += 1;
            Exporter(Arc::clone(&world))
        });
        exporters.await.expect("start the exporters")
    };

    let shard_count = format!("sharding.shard_count = {SHARDS}");
    let sim = simulation(nodes, setup).configure(move |_, builder| builder.toml(&shard_count));
    sim.run(0..1, async |sim| {
        *world.lock() = World::default();
        for node in 0..nodes {
            let has_shards = async || shards(sim, node).await > 0;
            eventually("the node has shards", has_shards).await;
        }

        let exporters = sim.node(0).await;
        for key in 0..KEYS {
            exporters.get(&key).start().await.expect("start a task");
        }
        sleep(SECOND).await;

        test(sim, &world).await;
    });
}

async fn shards(sim: &Nodes, node: usize) -> usize {
    sim.cluster(node).await.inspect().await.local_shards["exporters"]
}

#[test]
fn paused_node_keeps_its_entities_and_attempts_if_no_other_takes_its_shards() {
    for (nodes, pause) in [(1, 2 * SECOND), (1, 10 * SECOND), (3, 2 * SECOND)] {
        run(nodes, async |sim, world| {
            let instances = world.lock().instances;

            join_all((0..nodes).map(|node| sim.inject_for(Pause(node), pause))).await;
            sleep(TASK_DURATION).await;

            let exporters = sim.node(0).await;
            for key in 0..KEYS {
                assert_eq!(exporters.get(&key).count().await.unwrap(), 1);
            }

            let world = world.lock();
            assert_eq!(world.instances, instances, "{nodes} {pause:?}");
            assert_eq!(world.attempts.len(), KEYS as usize, "{nodes} {pause:?}");
            assert!(world.attempts.iter().all(|attempt| attempt.has_finished));
        });
    }
}

#[test]
fn attempts_stand_still_without_a_lease_and_are_dropped_unless_it_returns() {
    for fault in [Pause(1), Partition(vec![1])] {
        run(3, async |sim, world| {
            sim.inject(fault.clone());
            sleep(6 * SECOND).await;

            // A paused node can drop nothing. The partition lasts, so its node learns of no move.
            if fault == Pause(1) {
                sim.heal(&fault);
                sleep(2 * SECOND).await;
            }

            let world = world.lock();
            let (firsts, repeats) = world.attempts.split_at(KEYS as usize);
            assert!(!repeats.is_empty(), "{fault}");

            for repeat in repeats {
                let first = firsts.iter().find(|first| first.key == repeat.key).unwrap();
                assert!(first.polled_at < repeat.began_at, "{fault}: {first:?}");
                assert_eq!(Arc::strong_count(&first.alive), 1, "{fault}: {first:?}");
            }
        });
    }
}

#[test]
fn frozen_node_with_a_backlog_of_calls_loses_its_shards() {
    // One of them is the coordinator.
    for frozen in 0..3 {
        run(3, async |sim, _| {
            let others = [(frozen + 1) % 3, (frozen + 2) % 3];
            let exporters = sim.node(others[0]).await;
            let call = async |number: u32| {
                let count = exporters.get(&(number % KEYS)).count();
                count.timeout(30 * SECOND).await
            };

            let freeze = async {
                sleep(SECOND / 4).await;
                sim.inject(Pause(frozen));
                sleep(5 * SECOND).await;

                let taken = join_all(others.map(|node| shards(sim, node))).await;
                assert_eq!(taken.iter().sum::<usize>(), SHARDS, "n{frozen}");
            };
            let (counts, ()) = join(join_all((0..10 * KEYS).map(call)), freeze).await;

            for count in counts {
                assert_eq!(count.unwrap(), 1);
            }
        });
    }
}
