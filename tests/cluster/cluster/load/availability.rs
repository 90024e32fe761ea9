//! Requests under a steady load while a node is slow, half connected or being changed, with the
//! default timeouts, in virtual time.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{join, join_all, ready};
use greenroom::cluster::ClusterBuilder;
use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, KvCommand, Leadership, ReplicatedLog};
use greenroom::testkit::ClusterFault::{
    ClockAhead, Crash, LongerTimeouts, PartialPartition, Partition, SlowDisk, Stop,
    StoreUnreachable,
};
use greenroom::testkit::{ClusterFault, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::shop::{
    CounterCalls as _, Counters, add, assert_contains, counters, number, simulation,
};

const KEYS: u64 = 16;
const SECOND: Duration = Duration::from_secs(1);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

struct Member {
    counters: Counters,
    store: ReplicatedLog<KeyValue>,
}

type Nodes = SimulatedCluster<Member>;

/// Keeps its node running after the other actors that were started later have stopped.
struct SlowToStop;

impl Actor for SlowToStop {
    type Msg = ();

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        sleep(2 * SECOND).await;
        Ok(())
    }
}

fn three_nodes() -> Simulation<Member> {
    let start = async |cluster: Cluster| {
        let store = cluster.log("kv").await.expect("start the log");
        let counters = counters(&cluster).await;
        let slow = cluster.system().spawn("slow", || SlowToStop);
        slow.await.expect("spawn the actor");
        Member { counters, store }
    };
    simulation(3, start).configure(|_, builder| builder.toml("sharding.shard_count = 12"))
}

/// An open-loop load, behind a load balancer that leaves out one node.
#[derive(Default)]
struct Load {
    excluded: Cell<Option<usize>>,
    /// Whether each request also writes to the log, which does not repeat a command by itself.
    uses_log: bool,
    /// The start of each request, and its latency or its error.
    results: RefCell<Vec<(Instant, Result<Duration, String>)>>,
}

impl Load {
    /// Sends 25 requests per second during `scenario`, and checks that none had its effect twice.
    async fn during(&self, sim: &Nodes, scenario: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        let before = total(sim).await;
        let numbers = futures::stream::iter(0..).then(async |number| {
            sleep(ms(40)).await;
            number
        });

        let numbers = numbers.take_while(|_| ready(!is_done.get()));
        let requests = numbers.for_each_concurrent(None, |number| self.request(sim, number));
        join(requests, async {
            scenario.await;
            is_done.set(true);
        })
        .await;
        sim.settle().await;

        let added = total(sim).await - before;
        let results = self.results.borrow();
        let acknowledged = results.iter().filter(|(_, result)| result.is_ok()).count();
        assert!((acknowledged..=results.len()).contains(&(added as usize)));
    }

    async fn request(&self, sim: &Nodes, number: u64) {
        let mut nodes = (number as usize..).map(|node| node % 3);
        let node = nodes.find(|node| self.excluded.get() != Some(*node));

        let key = (number % KEYS).to_string();
        let start = Instant::now();
        let request = async |member: &Member| {
            if self.uses_log {
                let put = KvCommand::Put(key.clone(), Vec::new());
                let put = member.store.propose(&put).await;
                put.map_err(|error| error.to_string())?
                    .expect("no conflict");
            }

            let added = member.counters.get(&key).add(1).await;
            added
                .map(|_| start.elapsed())
                .map_err(|error| error.to_string())
        };

        let result = sim.call(node.expect("a node is left"), request).await;
        let result = result.unwrap_or_else(|| Err("the node is down".to_owned()));
        self.results.borrow_mut().push((start, result));
    }

    /// Leaves `node` out, and lets its requests finish.
    async fn exclude(&self, node: usize) {
        self.excluded.set(Some(node));
        sleep(ms(500)).await;
    }

    /// Returns the sorted latencies of the requests that began in `period`. None may have failed.
    fn latencies(&self, period: impl std::ops::RangeBounds<Instant>) -> Vec<Duration> {
        let results = self.results.borrow();
        let results = results.iter().filter(|(start, _)| period.contains(start));
        let latencies = results.map(|(_, result)| result.clone().expect("the request succeeds"));
        let mut latencies: Vec<_> = latencies.collect();
        latencies.sort_unstable();

        latencies
    }
}

async fn total(sim: &Nodes) -> u64 {
    let member = sim.node(0).await;
    let count = async |key: u64| add(&member.counters, &key.to_string(), 0).await;
    join_all((0..KEYS).map(count)).await.into_iter().sum()
}

async fn leader<T: 'static>(sim: &SimulatedCluster<T>, log: &str) -> usize {
    let logs = sim.cluster(0).await.inspect().await.logs;
    number(&logs[log].as_ref().expect("a leader").node)
}

async fn shards(sim: &Nodes, node: usize) -> usize {
    sim.cluster(node).await.inspect().await.local_shards["counters"]
}

async fn wait_until_balanced(sim: &Nodes) {
    let counts = async || join_all((0..3).map(|node| shards(sim, node))).await;
    eventually("all have shards", async || {
        counts().await.iter().all(|count| *count >= 3)
    })
    .await;
}

async fn wait_until_ready(sim: &Nodes, node: usize) {
    let is_ready = async || sim.cluster(node).await.readiness().await.is_ok();
    eventually("the node is ready", is_ready).await;
}

#[test]
fn graceful_stops_and_rolling_changes_fail_no_request_and_cause_no_pause() {
    three_nodes().run(0..1, async |sim| {
        let load = Load {
            uses_log: true,
            ..Load::default()
        };

        let scenario = async {
            // The second coordinator is younger than the slow actor, so it would stop before it.
            for _ in 0..2 {
                let node = leader(sim, "greenroom.shards").await;
                load.exclude(node).await;
                sim.inject_for(Stop(node), Duration::ZERO).await;
                wait_until_ready(sim, node).await;
            }

            for step in 0..6 {
                let node = step % 3;
                let change = LongerTimeouts(step % 3, 6);
                load.exclude(node).await;

                match step < 3 {
                    true => sim.inject(change),
                    false => sim.heal(&change),
                }

                wait_until_ready(sim, node).await;
            }
        };

        load.during(sim, scenario).await;
        let slowest = load.latencies(..).pop().unwrap();
        assert!(slowest <= ms(300), "{slowest:?}");
    });
}

/// Another value for each setting that the other nodes could notice, except those of a full stop.
const CHANGED_SETTINGS: &str = "
    [health]
    interval = '100ms'
    timeout = '2s'
    failure_duration = '4s'
    recovery_duration = '1s'
    max_disk_latency = '50ms'
    [raft]
    heartbeat_interval = '20ms'
    election_timeout_min = '200ms'
    election_timeout_max = '400ms'
    [sharding]
    lease_duration = '800ms'
    buffer_size = 50
    handoff_timeout = '5s'
    impaired_handoff_timeout = '100ms'
    max_clock_offset = '1s'
    weight = 3
";

#[test]
fn all_settings_change_and_roll_back_one_node_at_a_time() {
    let changed = Rc::new(Cell::new(false));
    let shared = Rc::clone(&changed);
    let configure = move |_, builder: ClusterBuilder| match shared.get() {
        true => builder.toml(CHANGED_SETTINGS),
        false => builder,
    };

    three_nodes().configure(configure).run(0..1, async |sim| {
        let load = Load::default();
        let scenario = async {
            for step in 0..6 {
                load.exclude(step % 3).await;
                changed.set(step < 3);
                sim.inject_for(Stop(step % 3), Duration::ZERO).await;
                wait_until_ready(sim, step % 3).await;
            }
        };

        load.during(sim, scenario).await;
        let slowest = load.latencies(..).pop().unwrap();
        assert!(slowest <= ms(300), "{slowest:?}");
    });
}

#[test]
fn crash_of_any_node_fails_no_request_with_the_default_timeout() {
    three_nodes().run(0..1, async |sim| {
        let load = Load::default();
        let scenario = async {
            for node in 0..3 {
                wait_until_balanced(sim).await;
                load.exclude(node).await;
                sim.inject_for(Crash(node), 3 * SECOND).await;
                wait_until_ready(sim, node).await;
            }
        };

        load.during(sim, scenario).await;
        assert!(load.latencies(..).pop().unwrap() > SECOND);
    });
}

async fn metric(cluster: &Cluster, name: &str) -> u64 {
    let samples = &cluster.inspect().await.statistics["health"]["node"];
    let sample = samples.iter().find(|sample| sample.name == name);
    sample.expect("the metric is reported").value
}

/// Injects `fault` into the leader of `log`, or the node `offset` after it. Checks that the others
/// take over within 5 s, that it says `why`, and that it gets its shards back.
async fn check_gray_failure(
    sim: &Nodes,
    (log, offset): (&str, usize),
    fault: impl Fn(usize) -> ClusterFault,
    why: &str,
) {
    wait_until_balanced(sim).await;
    let node = (leader(sim, log).await + offset) % 3;
    let load = Load::default();
    let start = Cell::new(Instant::now());
    let scenario = async {
        load.exclude(node).await;
        sleep(SECOND).await;
        start.set(Instant::now());
        sim.inject(fault(node));
        sleep(7 * SECOND).await;

        let cluster = sim.cluster(node).await;
        let error = cluster.readiness().await.expect_err("the node is ready");
        assert_contains(&error.to_string(), &[why]);

        let info = cluster.inspect().await;
        assert_eq!(info.local_shards["counters"], 0, "{}", fault(node));
        assert!(
            info.replicas.values().all(|replica| !replica.is_leader),
            "{info:?}"
        );
        assert_eq!(metric(&cluster, "greenroom_node_impaired").await, 1);
        assert!(metric(&cluster, "greenroom_node_impairments_total").await > 0);

        for other in [1, 2] {
            let other = sim.cluster((node + other) % 3).await;
            assert_eq!(metric(&other, "greenroom_node_impaired").await, 0);
            assert_eq!(other.readiness().await, Ok(()), "{}", fault(node));
        }
    };

    load.during(sim, scenario).await;

    // Requests succeed even while the work moves.
    load.latencies(..);
    let median = |latencies: Vec<Duration>| latencies[latencies.len() / 2];
    let before = median(load.latencies(..start.get() - ms(100)));
    let after = load.latencies(start.get() + 5 * SECOND..);
    assert!(after[after.len() - 1] < ms(300), "{}", fault(node));
    assert!(median(after) <= 2 * before, "{}", fault(node));

    wait_until_balanced(sim).await;
}

#[test]
fn node_with_a_slow_disk_hands_its_work_over_and_takes_it_back() {
    three_nodes().run(0..1, async |sim| {
        for (offset, latency) in [(0, 300), (0, 1_000), (1, 300)] {
            let target = ("greenroom.events", offset);
            let fault = |node| SlowDisk(node, ms(latency));
            check_gray_failure(sim, target, fault, "`health.max_disk_latency`").await;
        }
    });
}

#[test]
fn node_without_its_store_or_its_links_hands_its_work_over_and_takes_it_back() {
    three_nodes().run(0..1, async |sim| {
        let target = ("greenroom.shards", 0);
        check_gray_failure(sim, target, StoreUnreachable, "the entity store").await;
        check_gray_failure(sim, target, |node| Partition(vec![node]), "no lease").await;
    });
}

#[test]
fn one_end_of_a_broken_link_gives_way() {
    three_nodes().run(0..3, async |sim| {
        // With one leader for both logs, an even seed cuts a link that neither of them uses.
        let events = loop {
            let events = leader(sim, "greenroom.events").await;
            match leader(sim, "greenroom.shards").await {
                shards if shards == events => break events,
                shards => {
                    sim.inject_for(Stop(shards), Duration::ZERO).await;
                    wait_until_ready(sim, shards).await;
                }
            }
        };

        wait_until_balanced(sim).await;
        let ends = [1, 2 + sim.seed() as usize % 2].map(|offset| (events + offset) % 3);
        let load = Load::default();
        let is_one_idle = sim.seed() == 2;

        // Then only the node that waits longer notices the cut.
        load.excluded.set(is_one_idle.then(|| ends[0].max(ends[1])));
        let scenario = async {
            sim.inject(PartialPartition(ends[0], ends[1]));
            let is_ready = async |node| sim.cluster(node).await.readiness().await.is_ok();

            // Before the first call times out, and only until the other end has given its shards
            // away. A leader takes them sooner.
            let waiting = sim.cluster(ends[0].min(ends[1])).await;
            let mut says_so = false;
            for _ in 0..40 {
                sleep(ms(100)).await;
                let readiness = format!("{:?}", waiting.readiness().await);
                says_so |= readiness.contains("cannot reach the shards");
            }

            assert!(ends.contains(&events) || says_so);
            sleep(if is_one_idle { 5 } else { 2 } * SECOND).await;
            let are_ready = join_all(ends.map(is_ready)).await;
            assert_ne!(are_ready, [true; 2]);

            // Ready means that requests succeed.
            let serving = ends
                .into_iter()
                .zip(&are_ready)
                .filter(|(_, is_ready)| **is_ready);
            for node in serving.map(|(node, _)| node).chain([3 - ends[0] - ends[1]]) {
                let member = sim.node(node).await;
                for key in 0..KEYS {
                    let call = member.counters.get(&key.to_string()).add(0);
                    assert!(call.timeout(ms(300)).await.is_ok(), "n{node} {are_ready:?}");
                }
            }

            assert!(is_ready(3 - ends[0] - ends[1]).await);
        };

        load.during(sim, scenario).await;
    });
}

/// Returns the owners of the shards, and the leaders with their terms.
/// Returns the owner of each shard and the leader of each log, once all logs have one.
async fn assignment(sim: &Nodes) -> String {
    let inspect = async || sim.cluster(0).await.inspect().await;
    let have_leaders = async || inspect().await.logs.values().all(Option::is_some);
    eventually("all logs have a leader", have_leaders).await;

    let info = inspect().await;
    format!("{:?} {:?}", info.shards, info.logs)
}

#[test]
fn problem_of_all_nodes_moves_nothing() {
    three_nodes().run(0..1, async |sim| {
        let faults: [fn(usize) -> ClusterFault; 2] =
            [|node| SlowDisk(node, ms(300)), StoreUnreachable];
        wait_until_balanced(sim).await;

        for fault in faults {
            let before = assignment(sim).await;
            let scenario = async {
                let inject = async |node: usize| {
                    // The nodes notice neither the start nor the end at the same time.
                    sleep(ms(150 * node as u64)).await;
                    sim.inject_for(fault(node), ms(5_000 + 700 * node as u64))
                        .await;
                };
                join_all((0..3).map(inject)).await;
                sleep(7 * SECOND).await;
            };

            Load::default().during(sim, scenario).await;
            assert_eq!(assignment(sim).await, before, "{}", fault(0));
        }
    });
}

#[test]
fn stalls_of_all_nodes_delay_no_later_failover() {
    three_nodes().run(0..1, async |sim| {
        wait_until_balanced(sim).await;

        let stalls = async {
            // Each gap would let a node recover that doubles its wait every time, except the last.
            for gap in [8, 13, 23, 8] {
                let stall = |node| sim.inject_for(StoreUnreachable(node), 3 * SECOND);
                join_all((0..3).map(stall)).await;
                sleep(gap * SECOND).await;
            }
        };
        Load::default().during(sim, stalls).await;

        let target = ("greenroom.shards", 1);
        check_gray_failure(sim, target, StoreUnreachable, "the entity store").await;
    });
}

#[test]
fn slow_disks_of_all_voters_move_nothing_to_a_learner() {
    let start = async |cluster: Cluster| {
        let store = cluster.log("kv").await.expect("start the log");
        let counters = counters(&cluster).await;
        Member { counters, store }
    };

    let voters = [0, 1, 2].map(|node| (format!("n{node}"), format!("n{node}:7000")));
    let configure = move |_, builder: ClusterBuilder| {
        (builder.voters(voters.clone())).toml("sharding.shard_count = 12")
    };
    simulation(4, start)
        .configure(configure)
        .run(0..1, async |sim| {
            eventually("the learner has shards", async || shards(sim, 3).await > 0).await;
            sleep(3 * SECOND).await;
            let before = assignment(sim).await;
            let inject = (0..3).map(|node| sim.inject_for(SlowDisk(node, ms(250)), 6 * SECOND));
            let scenario = async {
                join_all(inject).await;
                sleep(7 * SECOND).await;
            };
            Load::default().during(sim, scenario).await;
            assert_eq!(assignment(sim).await, before);
        });
}

#[test]
fn nodes_without_shards_are_not_ready_while_no_other_takes_them() {
    let weight = |node| format!("sharding.weight = {}", u32::from(node == 2));
    let sim = simulation(3, async |cluster: Cluster| drop(counters(&cluster).await));
    let sim = sim.configure(move |node, builder| builder.toml(&weight(node)));
    sim.run(0..1, async |sim| {
        let readiness = async || format!("{:?}", sim.cluster(0).await.readiness().await);
        for fault in [Stop(2), Crash(2)] {
            eventually("it is ready", async || readiness().await == "Ok(())").await;
            sim.inject(fault.clone());
            sleep(4 * SECOND).await;
            assert_contains(&readiness().await, &["no running node takes the shards"]);
            sim.heal(&fault);
        }
    });
}

#[test]
fn node_that_can_open_none_of_its_shards_is_not_ready() {
    simulation(1, async |cluster: Cluster| counters(&cluster).await).run(0..1, async |sim| {
        sim.inject(StoreUnreachable(0));
        sim.inject_for(Stop(0), Duration::ZERO).await;
        let readiness = async || format!("{:?}", sim.cluster(0).await.readiness().await);
        let says_why = async || readiness().await.contains("can be opened");
        eventually("the node says why it is not ready", says_why).await;
    });
}

#[test]
fn node_whose_disk_keeps_relapsing_gets_its_shards_back_ever_later() {
    three_nodes().run(0..1, async |sim| {
        let member = sim.node(0).await;
        let mut waits = Vec::new();
        wait_until_balanced(sim).await;

        for _ in 0..3 {
            sim.inject(SlowDisk(1, ms(300)));
            add(&member.counters, "a", 1).await;
            eventually("n1 has no shards", async || shards(sim, 1).await == 0).await;
            sim.heal(&SlowDisk(1, ms(300)));

            let healed_at = Instant::now();
            wait_until_balanced(sim).await;
            waits.push(healed_at.elapsed().as_secs());
        }

        assert_eq!(waits, [5, 10, 20]);
    });
}

#[test]
fn clock_that_jumps_ahead_is_reported_and_fires_no_timer() {
    three_nodes().run(0..1, async |sim| {
        wait_until_balanced(sim).await;
        let member = sim.node(0).await;
        let day = Duration::from_hours(24);

        for key in 0..KEYS {
            let counter = member.counters.get(&key.to_string());
            counter.add_after(Duration::from_hours(1), 1).await.unwrap();
        }

        // One of the nodes is the coordinator.
        for node in 0..3 {
            sim.inject(ClockAhead(node, day));
            for _ in 0..100 {
                let other = sim.cluster((node + 1) % 3).await;
                assert_eq!(metric(&other, "greenroom_clock_offset_seconds").await, 0);
                sleep(ms(5)).await;
            }

            sleep(SECOND).await;
            assert_eq!(total(sim).await, 0);

            for other in 0..3 {
                let cluster = sim.cluster(other).await;
                let offset = metric(&cluster, "greenroom_clock_offset_seconds");
                assert_eq!(offset.await, if other == node { 86_399 } else { 0 });
            }

            // It gets shards again while the lease of its previous run still counts.
            sim.inject_for(Stop(node), Duration::ZERO).await;
            wait_until_ready(sim, node).await;
            wait_until_balanced(sim).await;
            assert_eq!(total(sim).await, 0);

            sim.heal(&ClockAhead(node, day));
            sleep(SECOND).await;
        }
    });
}

#[test]
fn new_log_blocks_neither_a_rollback_nor_the_next_rollout() {
    let new_release = async |cluster: Cluster| cluster.log::<KeyValue>("new").await.map(drop);

    simulation(3, async |_| ()).run(0..1, async |sim| {
        for _ in 0..2 {
            let rollout = tokio::time::timeout(20 * SECOND, sim.rolling_restart(new_release));
            rollout.await.expect("each node becomes ready");
            let has_leader = async || {
                let logs = sim.cluster(0).await.inspect().await.logs;
                logs.get("new").is_some_and(Option::is_some)
            };
            eventually("the log has a leader", has_leader).await;
            sim.rolling_restart(async |_| Ok::<_, String>(())).await;
        }
    });
}

/// Records its start and its stop, each with whether it has the leadership.
struct Singleton(Leadership, Arc<Mutex<Vec<(&'static str, bool)>>>, Duration);

#[actor(remote = "test/singleton@1")]
impl Singleton {
    #[started]
    fn record_start(&mut self) {
        self.1.lock().push(("started", self.0.epoch().is_some()));
    }

    #[message]
    fn ping(&mut self) {}

    #[stopped]
    async fn record_stop(&mut self) {
        sleep(self.2).await;
        self.1.lock().push(("stopped", self.0.epoch().is_some()));
    }
}

#[test]
fn singleton_stops_within_its_grace_period_and_starts_elsewhere_before_its_node_exits() {
    let stopped = ("stopped", true);
    let started = ("started", true);
    for (stop_time, handed_over_after, expected) in [
        (ms(4_000), ms(4_000), vec![stopped, started]),
        (ms(60_000), ms(5_000), vec![started]),
    ] {
        let events = Arc::<Mutex<Vec<_>>>::default();
        let recorded = Arc::clone(&events);
        let start = async move |cluster: Cluster| {
            let events = Arc::clone(&recorded);
            let singleton = move |node| Singleton(node, Arc::clone(&events), stop_time);
            cluster.singleton("only", singleton).await.unwrap();
            cluster.system().spawn("slow", || SlowToStop).await.unwrap();
        };

        simulation(3, start).run(0..1, async |sim| {
            sleep(SECOND).await;
            events.lock().clear();
            sim.inject(Stop(leader(sim, "greenroom.locks").await));
            sleep(handed_over_after + ms(300)).await;
            assert_eq!(*events.lock(), expected);
        });
    }
}
