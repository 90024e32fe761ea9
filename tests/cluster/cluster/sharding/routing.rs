//! Routing by shard: placement, options, limits, and handoffs under load.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join, join_all};
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::prelude::*;
use greenroom::resilience::Deadline;
use greenroom::testkit::ClusterFault::{Delay, Partition, Stop};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::{KeyedActors, SpawnKeyedActors};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::shop::{number, simulation};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

type Workers = KeyedActors<u32, WorkerMsg>;

/// What the workers of all nodes have done.
#[derive(Default)]
struct Ledger {
    /// The number of steps handled, by worker and sender.
    steps: BTreeMap<(u32, usize), u64>,
    /// The handle of each node, through which workers ask each other.
    workers: BTreeMap<String, Workers>,
}

struct Worker {
    key: u32,
    node: String,
    calls: u64,
    partner: Option<ActorRef<WorkerMsg>>,
    ledger: Arc<Mutex<Ledger>>,
}

#[actor(remote = "test/worker@1")]
impl Worker {
    #[message]
    async fn step(&mut self, sender: usize, seq: u64, work: Duration) {
        if !work.is_zero() {
            sleep(work).await;
        }

        let mut ledger = self.ledger.lock();
        let steps = ledger.steps.entry((self.key, sender)).or_default();
        assert_eq!(seq, *steps, "worker {} from sender {sender}", self.key);

        *steps += 1;
    }

    /// Returns the node, and the number of these calls since the activation.
    #[message]
    fn locate(&mut self) -> (String, u64) {
        self.calls += 1;
        (self.node.clone(), self.calls)
    }

    #[message]
    async fn consult(&mut self, other: u32) -> bool {
        sleep(ms(20)).await;
        let other = self.ledger.lock().workers[&self.node].get(&other);
        other.expect("a valid key").locate().await.is_ok()
    }

    #[message]
    fn set_partner(&mut self, partner: ActorRef<WorkerMsg>) {
        self.partner = Some(partner);
    }

    #[message]
    async fn consult_partner(&mut self) -> bool {
        let partner = self.partner.as_ref().expect("it was set");
        partner.locate().await.is_ok()
    }

    #[message]
    async fn time_left(&mut self) -> Option<Duration> {
        sleep(ms(100)).await;
        Deadline::current().map(Deadline::remaining)
    }
}

struct Member {
    cluster: Cluster,
    workers: Workers,
    ledger: Arc<Mutex<Ledger>>,
}

impl Member {
    fn worker(&self, key: u32) -> ActorRef<WorkerMsg> {
        self.workers.get(&key).expect("a valid key")
    }

    async fn node_of(&self, key: u32) -> usize {
        number(&self.worker(key).locate().await.expect("an answer").0)
    }

    async fn key_on(&self, node: usize) -> u32 {
        for key in 0..100 {
            if self.node_of(key).await == node {
                return key;
            }
        }
        panic!("node {node} has no worker");
    }

    async fn statistic(&self, name: &str) -> u64 {
        let samples = &self.cluster.inspect().await.statistics["shards"]["workers"];
        let sample = samples.iter().find(|sample| sample.name == name);
        sample.expect("the metric exists").value
    }
}

type Options = fn(SpawnKeyedActors<'_, u32, Worker>) -> SpawnKeyedActors<'_, u32, Worker>;

/// Returns a setup function. The nodes that `hosts` rejects only send to the workers.
fn setup(
    hosts: fn(usize) -> bool,
    options: Options,
    ledger: Arc<Mutex<Ledger>>,
) -> impl AsyncFn(Cluster) -> Member {
    async move |cluster| {
        let node = cluster.node().name().to_owned();
        let shared = Arc::clone(&ledger);
        let name = node.clone();
        let factory = move |key: &u32, _| Worker {
            key: *key,
            node: name.clone(),
            calls: 0,
            partner: None,
            ledger: Arc::clone(&shared),
        };

        let workers = match hosts(number(&node)) {
            true => {
                cluster
                    .sharded_actors_with("workers", factory, options)
                    .await
            }
            false => cluster.sharded_client("workers").await,
        };

        let workers = workers.expect("the workers start");
        ledger.lock().workers.insert(node, workers.clone());

        let ledger = Arc::clone(&ledger);
        Member {
            cluster,
            workers,
            ledger,
        }
    }
}

fn workers(nodes: usize, shards: u32, options: Options) -> Simulation<Member> {
    let toml = format!("sharding.shard_count = {shards}");
    simulation(nodes, setup(|_| true, options, Arc::default()))
        .configure(move |_, builder: ClusterBuilder| builder.toml(&toml))
}

/// Waits until the shards are spread over the nodes, and forgets the steps of earlier seeds.
async fn settled(sim: &SimulatedCluster<Member>) -> std::rc::Rc<Member> {
    let client = sim.node(0).await;
    sleep(ms(3_000)).await;
    client.ledger.lock().steps.clear();
    client
}

/// Shuts a node down, and returns how long that took.
async fn shut_down(sim: &SimulatedCluster<Member>, node: usize) -> Duration {
    let system = sim.cluster(node).await.system().clone();
    let started_at = Instant::now();
    sim.inject(Stop(node));
    system.terminated().await;
    started_at.elapsed()
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn actors_that_ask_each_other_keep_working_during_a_handoff() {
    // With few shards, most asks are within a moving shard or between two of them.
    for shards in [3, 6, 64] {
        workers(3, shards, |options| options).run(0..2, async |sim| {
            let client = settled(sim).await;
            let callers = join_all((0..30).map(async |key| {
                for _ in 0..30 {
                    let started_at = Instant::now();
                    let result = client.worker(key).consult(key + 100).await;
                    assert!(matches!(result, Ok(true)), "{shards} shards: {result:?}");
                    assert!(started_at.elapsed() < ms(500), "{:?}", started_at.elapsed());
                }
            }));

            let leave = async {
                sleep(ms(100)).await;
                shut_down(sim, 1).await
            };
            let (_, elapsed) = join(callers, leave).await;
            assert!(elapsed < ms(1_000), "{shards} shards: {elapsed:?}");
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn backlog_moves_with_its_actor_and_a_slow_handler_delays_no_other() {
    workers(3, 3, |options| options).run(0..2, async |sim| {
        let client = settled(sim).await;
        let slow = client.key_on(1).await;

        // The backlog would outlast the shutdown, and its first step the stop grace period.
        for seq in 0..500 {
            let work = if seq == 0 { ms(6_000) } else { ms(100) };
            client
                .worker(slow)
                .step(0, seq, work)
                .await
                .expect("the step is accepted");
        }

        let others = async {
            for key in (0..350).map(|turn| 1_000 + turn % 20) {
                let started_at = Instant::now();
                client.node_of(key).await;
                assert!(started_at.elapsed() < ms(150), "{:?}", started_at.elapsed());
                sleep(ms(20)).await;
            }
        };

        let (elapsed, ()) = join(shut_down(sim, 1), others).await;
        assert!(elapsed < ms(7_000), "{elapsed:?}");

        let last = client.worker(slow);
        last.locate().timeout(ms(80_000)).await.expect("an answer");
        assert_eq!(client.ledger.lock().steps[&(slow, 0)], 500);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn ask_that_is_forwarded_gets_its_reply_before_the_old_owner_stops() {
    let lanes: Options = |options| options.mailbox(|mailbox| mailbox.priority(2, |_| 0));
    let fifo: Options = |options| options;
    for options in [fifo, lanes] {
        workers(3, 4, options).run(0..1, async |sim| {
            let client = settled(sim).await;
            let worker = client.worker(client.key_on(1).await);

            // The reply takes longer than the 10 s that peers wait for a member that has left.
            for seq in 0..130 {
                worker
                    .step(0, seq, ms(100))
                    .await
                    .expect("the step is accepted");
            }

            let (answer, _) = join(worker.locate().timeout(ms(60_000)), shut_down(sim, 1)).await;
            assert_ne!(answer.expect("an answer").0, "n1");
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn order_is_kept_while_backlogs_move_again_and_again_under_random_faults() {
    workers(5, 8, |options| {
        options.mailbox(|mailbox| mailbox.capacity(4))
    })
    .run(0..3, async |sim| {
        let client = settled(sim).await;
        sim.inject(Delay(sim.seed() as usize % 5, ms(40)));

        let senders = join_all((0..2).map(async |sender| {
            let member = sim.node(sender).await;
            for seq in 0..400 {
                for key in 0..10 {
                    let worker = member.worker(key);
                    worker
                        .step(sender, seq, ms(15))
                        .await
                        .expect("the step is accepted");
                }
                sleep(ms(20)).await;
            }
        }));

        let restarts = async {
            for node in [2, 3, 4, 2] {
                shut_down(sim, node).await;
                sim.heal(&Stop(node));

                let cluster = sim.cluster(node).await;
                while cluster.readiness().await.is_err() {
                    sleep(ms(50)).await;
                }
                sleep(ms(100 + sim.seed() % 10 * 150)).await;
            }
        };

        join(senders, restarts).await;
        sleep(ms(6_000)).await;
        let steps = client.ledger.lock().steps.clone();
        assert!(
            steps.len() == 20 && steps.values().all(|count| *count == 400),
            "{steps:?}"
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn type_runs_only_on_the_nodes_that_host_it() {
    let ledger = Arc::<Mutex<Ledger>>::default();
    simulation(
        3,
        setup(|node| node == 2, |options| options, Arc::clone(&ledger)),
    )
    .run(0..1, async |sim| {
        let nodes = async || {
            let client = sim.node(0).await;
            let nodes = join_all((0..30).map(|key| client.node_of(key))).await;
            BTreeSet::from_iter(nodes)
        };
        assert_eq!(nodes().await, BTreeSet::from([2]));

        let release = setup(|node| node < 2, |options| options, Arc::clone(&ledger));
        sim.rolling_restart(async move |cluster| Ok::<_, !>(release(cluster).await))
            .await;
        sleep(ms(3_000)).await;
        assert_eq!(nodes().await, BTreeSet::from([0, 1]));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn handler_runs_under_the_deadline_of_its_caller_on_any_node() {
    workers(3, 8, |options| options).run(0..1, async |sim| {
        let client = settled(sim).await;
        for node in 0..3 {
            let worker = client.worker(client.key_on(node).await);
            let left = worker.time_left().timeout(ms(3_000)).await;
            assert!(
                matches!(left, Ok(None)),
                "a timeout is no deadline: {left:?}"
            );

            let left = Deadline::after(ms(3_000))
                .scope(worker.time_left())
                .await
                .expect("an answer");
            assert!(
                left.is_some_and(|left| (ms(2_800)..=ms(2_901)).contains(&left)),
                "{left:?}"
            );
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn options_apply_and_references_outlive_their_actor() {
    let options: Options = |options| options.passivate_after(ms(1_000)).max_active(10);
    workers(3, 8, options).run(0..1, async |sim| {
        let client = settled(sim).await;
        for node in 0..2 {
            let worker = client.worker(client.key_on(node).await);
            let calls = async || worker.locate().await.expect("an answer").1;
            assert!(calls().await > 1);

            sleep(ms(2_000)).await;
            assert_eq!((calls().await, calls().await), (1, 2));

            worker.kill();
            assert_eq!(calls().await, 1);
        }

        for key in 0..3_000 {
            client.node_of(key).await;
        }

        assert!(client.workers.active_count() <= 12);

        // No node keeps anything for a key that it has only sent to, or has evicted.
        let actors = client.cluster.system().inspect().actors;
        let workers = actors
            .iter()
            .filter(|actor| actor.path.as_str().contains("/workers/"));
        assert!(workers.count() < 30);
        assert_eq!(client.worker(7), client.worker(7));
        assert_ne!(client.worker(7), client.worker(8));
    });
}

#[test]
fn flooded_actor_applies_backpressure_and_leaves_room_for_the_others() {
    let simulation = workers(1, 1, |options| {
        options.mailbox(|mailbox| mailbox.capacity(4))
    });
    let simulation = simulation.configure(|_, builder| builder.toml("sharding.buffer_size = 20"));
    simulation.run(0..1, async |sim| {
        let client = settled(sim).await;
        let worker = client.worker(0);
        let mut accepted = 0;
        while worker
            .try_tell(WorkerMsg::Step(0, accepted, ms(100)))
            .is_ok()
        {
            accepted += 1;
        }

        assert_eq!(accepted, 4 + 10);
        assert_eq!(
            client.statistic("greenroom_shard_buffer_full_total").await,
            1
        );
        assert!(client.statistic("greenroom_shard_buffered_messages").await >= 9);

        let started_at = Instant::now();
        client.node_of(1).await;
        assert!(started_at.elapsed() < ms(10));

        for seq in accepted..50 {
            worker
                .step(0, seq, ms(100))
                .await
                .expect("the sender waits for room");
        }

        worker.locate().await.expect("an answer");
        assert_eq!(client.ledger.lock().steps[&(0, 0)], 50);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn queued_messages_outlive_a_lapse_of_the_lease() {
    workers(3, 3, |options| options).run(0..1, async |sim| {
        let client = settled(sim).await;
        let worker = client.worker(client.key_on(0).await);

        // Only the message that is being handled is lost with the actor.
        let endless = worker.step(0, 0, ms(60_000));
        endless.await.expect("the step is accepted");

        for seq in 0..10 {
            worker
                .step(0, seq, ms(0))
                .await
                .expect("the step is accepted");
        }

        // Without a quorum, no shard can move.
        let isolate = |node| sim.inject_for(Partition(vec![node]), ms(3_000));
        join(isolate(0), isolate(1)).await;

        worker
            .locate()
            .timeout(ms(20_000))
            .await
            .expect("an answer");
        assert!(client.ledger.lock().steps.values().eq(&[10]));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn overlapping_slow_handlers_do_not_delay_a_fast_actor() {
    workers(3, 3, |options| options).run(0..1, async |sim| {
        let client = settled(sim).await;
        let mut keys = Vec::new();
        for key in 0..40 {
            if client.node_of(key).await == 1 {
                keys.push(key);
            }
        }

        for (index, key) in (0..).zip(&keys[1..7]) {
            for seq in 0..10 {
                let step = client
                    .worker(*key)
                    .step(0, seq, ms(1_000 + 170 * index))
                    .await;
                step.expect("the step is accepted");
            }
        }

        let fast = async {
            for _ in 0..150 {
                let started_at = Instant::now();
                client.node_of(keys[0]).await;
                assert!(started_at.elapsed() < ms(150), "{:?}", started_at.elapsed());
                sleep(ms(20)).await;
            }
        };

        let (elapsed, ()) = join(shut_down(sim, 1), fast).await;
        assert!(elapsed < ms(3_000), "{elapsed:?}");
    });
}

mod old {
    use greenroom::prelude::*;

    pub(super) struct Meter;

    #[actor(pub(super), remote = "test/meter@1")]
    impl Meter {
        #[message]
        fn add(&mut self, amount: u32) -> (u32, u64) {
            (1, amount.into())
        }
    }
}

struct Meter;

#[actor(
    remote = "test/meter@2",
    upgrade_from(old::MeterMsg),
    downgrade_to(old::MeterMsg)
)]
impl Meter {
    #[message]
    fn add(&mut self, amount: u64) -> (u32, u64) {
        (2, amount)
    }
}

impl From<old::MeterMsg> for MeterMsg {
    fn from(old::MeterMsg::Add(amount, reply): old::MeterMsg) -> Self {
        Self::Add(amount.into(), reply)
    }
}

impl TryFrom<MeterMsg> for old::MeterMsg {
    type Error = std::num::TryFromIntError;

    fn try_from(MeterMsg::Add(amount, reply): MeterMsg) -> Result<Self, Self::Error> {
        Ok(Self::Add(amount.try_into()?, reply))
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn releases_with_different_message_versions_share_a_type() {
    let setup = async |cluster: Cluster| {
        if cluster.node().name() != "n0" {
            let meters = cluster.sharded_actors("meters", |_: &u32, _| Meter).await;
            return Either::Right(meters.expect("the meters start"));
        }

        let meters = cluster
            .sharded_actors("meters", |_: &u32, _| old::Meter)
            .await;
        Either::Left(meters.expect("the meters start"))
    };

    simulation(3, setup).run(0..1, async |sim| {
        sim.node(0).await;
        sleep(ms(3_000)).await;

        for node in 0..2 {
            let meters = sim.node(node).await;
            let add = async |key| match &*meters {
                Either::Left(old) => {
                    old::MeterCalls::add(&old.get(&key).expect("a valid key"), 7).await
                }
                Either::Right(new) => new.get(&key).expect("a valid key").add(7).await,
            };

            let answers = join_all((0..30).map(add)).await.into_iter();
            let answers: BTreeSet<_> = answers.map(|answer| answer.expect("an answer")).collect();
            assert_eq!(answers, BTreeSet::from([(1, 7), (2, 7)]));
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn nodes_that_stop_together_do_not_wait_for_each_other() {
    workers(3, 16, |options| options).run(0..3, async |sim| {
        settled(sim).await;
        for sender in 0..3 {
            let member = sim.node(sender).await;
            for (key, seq) in (0..30).flat_map(|key| (0..5).map(move |seq| (key, seq))) {
                let step = member.worker(key).step(sender, seq, ms(100)).await;
                step.expect("the step is accepted");
            }
        }

        // The later nodes stop while shards are moving to them.
        let stops = (0..3).map(async |node| {
            sleep(ms(node as u64 * (100 + sim.seed() % 3 * 60))).await;
            shut_down(sim, node).await
        });
        let longest = join_all(stops).await.into_iter().max();
        assert!(longest < Some(ms(6_000)), "{longest:?}");

        (0..3).for_each(|node| sim.heal(&Stop(node)));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn reference_in_a_message_outlives_the_node_that_sent_it() {
    workers(3, 12, |spawn| spawn).run(0..1, async |sim| {
        let client = settled(sim).await;
        let holder = client.key_on(0).await;
        let partner = client.key_on(1).await;

        let sender = sim.node(2).await;
        let worker = sender.worker(holder);
        worker.set_partner(sender.worker(partner)).await.unwrap();
        assert!(worker.consult_partner().await.unwrap());

        shut_down(sim, 2).await;
        assert!(client.worker(holder).consult_partner().await.unwrap());
    });
}
