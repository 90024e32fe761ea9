//! Tests of durable timers, in virtual time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom_cluster::Cluster;
use greenroom_cluster::timers::{DurableTimers, Schedule, Tick, TimerError};
use metrics_exporter_prometheus::PrometheusBuilder;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::shop::{
    Deployment, VOTERS, assert_contains, eventually, start_in, stop, wait_until_ready,
};

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The wall clock of all nodes, and the ticks that their entities have received.
struct World {
    started_at: Instant,
    wall_clock_at_start: Mutex<SystemTime>,
    received: Mutex<Vec<Received>>,
}

#[derive(Debug, Clone)]
struct Received {
    key: String,
    node: String,
    at: SystemTime,
    tick: Tick,
}

impl World {
    fn now(&self) -> SystemTime {
        *self.wall_clock_at_start.lock() + self.started_at.elapsed()
    }

    fn ticks(&self, key: &str) -> Vec<Received> {
        let mut received = self.received.lock().clone();
        received.retain(|received| received.key == key);
        received
    }

    async fn wait_for(&self, key: &str, count: usize) -> Vec<Received> {
        let what = format!("{key} has {count} ticks");
        eventually(&what, async || self.ticks(key).len() >= count).await;
        self.ticks(key)
    }
}

struct Alarm {
    key: String,
    node: String,
    world: Arc<World>,
    timers: DurableTimers<String>,
}

#[actor(remote = "shop/alarm@1")]
impl Alarm {
    /// Behaves as the name of the timer says.
    #[message]
    async fn ring(&mut self, tick: Tick, done: Reply<()>) -> ActorResult {
        self.world.received.lock().push(Received {
            key: self.key.clone(),
            node: self.node.clone(),
            at: self.world.now(),
            tick: tick.clone(),
        });
        let count = self.world.ticks(&self.key).len();
        match tick.name.as_str() {
            "fail 6 times" if count <= 6 => return Err(Failure::message("the database is down")),
            "forget the reply" => return Ok(()),
            "hang once" if count == 1 => sleep(secs(35)).await,
            "snooze twice" if count <= 2 => {
                self.timers
                    .set(&self.key, &tick.name, Schedule::after(secs(1)))
                    .await?;
            }
            "cancel itself" => assert!(self.timers.cancel(&self.key, &tick.name).await?),
            _ => {}
        }
        done.send(());
        Ok(())
    }
}

struct Shop {
    deployment: Deployment,
    voters: &'static [&'static str],
    world: Arc<World>,
}

impl Shop {
    fn new(voters: &'static [&'static str]) -> Self {
        let world = Arc::new(World {
            started_at: Instant::now(),
            wall_clock_at_start: Mutex::new(UNIX_EPOCH + secs(1_800_000_000)),
            received: Mutex::default(),
        });
        Self {
            deployment: Deployment::default(),
            voters,
            world,
        }
    }

    async fn start(&mut self, name: &str) -> Cluster {
        let voters = self
            .voters
            .iter()
            .map(|name| (*name, format!("{name}:7000")));
        let world = Arc::clone(&self.world);
        let system = System::builder("shop").wall_clock(move || world.now());
        start_in(system.build(), self.deployment.builder(name).voters(voters)).await
    }

    /// Starts the entities and the delivery of their timers on `node`.
    async fn host(&self, node: &Cluster) -> DurableTimers<String> {
        let timers = node.timers("alarms").await.expect("get the timers");
        let (handle, world) = (timers.clone(), Arc::clone(&self.world));
        let name = node.node().name().to_owned();
        let alarm = move |key: &String, _| Alarm {
            key: key.clone(),
            node: name.clone(),
            world: Arc::clone(&world),
            timers: handle.clone(),
        };
        let alarms = node
            .entities("alarms", alarm)
            .await
            .expect("start the entities");
        let delivery = node.deliver_timers(&timers, &alarms, |tick: Tick, done| {
            assert_ne!(tick.name, "panic in the conversion");
            AlarmMsg::Ring(tick, done)
        });
        delivery.await.expect("start the delivery");
        timers
    }

    async fn start_voters(&mut self) -> (Vec<Cluster>, Vec<DurableTimers<String>>) {
        let mut nodes = Vec::new();
        for name in self.voters {
            nodes.push(self.start(name).await);
        }
        let timers = join_all(nodes.iter().map(|node| self.host(node))).await;
        wait_until_ready(&nodes).await;
        (nodes, timers)
    }
}

async fn one_node() -> (Arc<World>, DurableTimers<String>, Cluster) {
    let mut shop = Shop::new(&["n1"]);
    let (mut nodes, mut timers) = shop.start_voters().await;
    (shop.world, timers.remove(0), nodes.remove(0))
}

async fn set(timers: &DurableTimers<String>, key: &str, name: &str, schedule: Schedule) -> u64 {
    timers
        .set(&key.to_owned(), name, schedule)
        .await
        .expect("set the timer")
}

async fn names(timers: &DurableTimers<String>, key: &str) -> Vec<String> {
    let list = timers.list(&key.to_owned()).await.expect("list the timers");
    list.into_iter().map(|timer| timer.name).collect()
}

fn between(earlier: SystemTime, later: SystemTime) -> Duration {
    later
        .duration_since(earlier)
        .expect("the times are in order")
}

#[tokio::test(start_paused = true)]
async fn timers_are_set_replaced_and_cancelled_from_any_node_and_fire_once() {
    let mut shop = Shop::new(&VOTERS);
    let (_nodes, timers) = shop.start_voters().await;
    let (world, ann) = (&shop.world, "ann".to_owned());
    let old = set(&timers[0], "ann", "pay", Schedule::after(secs(2))).await;
    let due = world.now() + secs(4);
    let new = timers[1].set_with_payload(&ann, "pay", Schedule::at(due), &350_u32);
    let new = new.await.unwrap();
    set(&timers[1], "ann", "call", Schedule::after(secs(2))).await;
    set(
        &timers[1],
        "anna",
        "past",
        Schedule::at(UNIX_EPOCH - secs(1)),
    )
    .await;
    assert_eq!(names(&timers[2], "ann").await, ["call", "pay"]);
    assert_eq!(timers[2].cancel(&ann, "call").await, Ok(true));
    assert_eq!(timers[0].cancel(&ann, "call").await, Ok(false));
    sleep(secs(8)).await;

    let [received] = &world.ticks("ann")[..] else {
        panic!("expected one tick, got {:?}", world.ticks("ann"));
    };
    assert!(new > old);
    assert_eq!((received.tick.id, received.tick.due), (new, due));
    assert!(between(due, received.at) < secs(1));
    assert_eq!(received.tick.decode(), Ok(350_u32));
    received.tick.decode::<String>().unwrap_err();
    assert_eq!(world.ticks("anna").len(), 1);
    assert!(names(&timers[0], "ann").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn entity_changes_its_own_timer_while_it_handles_the_tick() {
    let (world, timers, _node) = one_node().await;
    set(&timers, "ann", "snooze twice", Schedule::after(secs(1))).await;
    set(
        &timers,
        "bob",
        "cancel itself",
        Schedule::after(secs(1)).every(secs(1)),
    )
    .await;
    sleep(secs(10)).await;
    assert_eq!((world.ticks("ann").len(), world.ticks("bob").len()), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn full_restart_combines_missed_ticks_and_keeps_the_phase() {
    let mut shop = Shop::new(&VOTERS);
    let (nodes, timers) = shop.start_voters().await;
    let first = shop.world.now() + secs(1);
    set(
        &timers[0],
        "ann",
        "report",
        Schedule::at(first).every(secs(20)),
    )
    .await;
    set(&timers[0], "bob", "expire", Schedule::after(secs(600))).await;
    sleep(secs(3)).await;
    join_all(nodes.iter().map(stop)).await;
    sleep(between(shop.world.now(), first + secs(2000))).await;

    let _restarted = shop.start_voters().await;
    let ticks = shop.world.wait_for("ann", 3).await;
    let ticks = ticks
        .iter()
        .map(|it| (between(first, it.tick.due).as_secs(), it.tick.missed));
    assert_eq!(ticks.collect::<Vec<_>>(), [(0, 0), (20, 99), (2020, 0)]);
    assert_eq!(shop.world.ticks("bob").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn tick_of_a_crashed_node_is_delivered_again_on_another_one() {
    let mut shop = Shop::new(&VOTERS);
    let (nodes, timers) = shop.start_voters().await;
    set(&timers[0], "ann", "hang once", Schedule::after(secs(3))).await;
    let first = shop.world.wait_for("ann", 1).await.remove(0);
    let host = nodes.iter().find(|node| node.node().name() == first.node);
    host.unwrap().system().fail(Failure::message("crash"));

    let second = shop.world.wait_for("ann", 2).await.remove(1);
    assert_ne!(second.node, first.node);
    assert_eq!(second.tick, first.tick);
}

#[tokio::test(start_paused = true)]
async fn timers_fire_although_no_voter_hosts_the_entities() {
    let mut shop = Shop::new(&["n1"]);
    let (voter, worker) = (shop.start("n1").await, shop.start("n4").await);
    let timers = voter.timers("alarms").await.unwrap();
    let other_type = voter.timers("carts").await.unwrap();
    set(&timers, "ann", "pay", Schedule::after(secs(1))).await;
    set(&other_type, "ann", "expire", Schedule::after(secs(0))).await;
    shop.host(&worker).await;
    assert_eq!(shop.world.wait_for("ann", 1).await[0].node, "n4");
    sleep(secs(2)).await;
    assert_eq!(names(&other_type, "ann").await, ["expire"]);
}

#[tokio::test(start_paused = true)]
async fn unacknowledged_ticks_are_retried_with_backoff_and_show_in_the_metrics() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);
    let (world, timers, node) = one_node().await;
    let now = Schedule::after(Duration::ZERO);
    set(&timers, "ann", "fail 6 times", now).await;
    set(&timers, "bob", "forget the reply", now).await;
    set(&timers, "cat", "hang once", now).await;
    set(&timers, "dan", "panic in the conversion", now).await;
    sleep(secs(100)).await;

    let ann = world.ticks("ann");
    assert_eq!((ann.len(), world.ticks("cat").len()), (7, 2));
    assert!(ann.iter().all(|received| received.tick == ann[0].tick));
    for key in ["bob", "dan"] {
        let failures = timers.list(&key.to_owned()).await.unwrap()[0].failures;
        assert!((6..30).contains(&failures), "{key} failed {failures} times");
    }
    tokio::spawn(node.report_metrics(secs(60)));
    sleep(Duration::from_millis(500)).await;
    assert_contains(
        &recorder.handle().render(),
        &[
            "greenroom_timers{system=\"shop\",name=\"durable\"} 2\n",
            "greenroom_timers_max_overdue_seconds{system=\"shop\",name=\"durable\"} 100",
            "greenroom_timer_ticks_acknowledged_total{system=\"shop\",name=\"alarms\"} 2\n",
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn more_slow_entities_than_concurrent_deliveries_do_not_block_the_others() {
    let (world, timers, _node) = one_node().await;
    let due = world.now() + secs(5);
    for key in 0..300 {
        set(&timers, &key.to_string(), "hang once", Schedule::at(due)).await;
    }
    set(&timers, "ann", "pay", Schedule::at(due)).await;
    let ann = world.wait_for("ann", 1).await.remove(0);
    assert!(between(due, ann.at) < secs(2));
    let received = world.received.lock();
    assert_eq!(
        received.iter().filter(|other| other.at < ann.at).count(),
        256
    );
}

#[tokio::test(start_paused = true)]
async fn clock_steps_neither_repeat_ticks_nor_cause_bursts() {
    let (world, timers, _node) = one_node().await;
    set(
        &timers,
        "ann",
        "report",
        Schedule::after(secs(10)).every(secs(10)),
    )
    .await;
    *world.wall_clock_at_start.lock() += secs(3600);
    sleep(secs(5)).await;
    let missed = || {
        world
            .ticks("ann")
            .iter()
            .map(|it| it.tick.missed)
            .collect::<Vec<_>>()
    };
    assert_eq!(missed(), [359]);

    *world.wall_clock_at_start.lock() -= secs(20);
    sleep(secs(24)).await;
    assert_eq!(missed(), [359]);
    sleep(secs(2)).await;
    assert_eq!(missed(), [359, 0]);
}

#[tokio::test(start_paused = true)]
async fn invalid_timers_are_refused_with_the_limit() {
    let (world, timers, node) = one_node().await;
    let (ann, long, later) = (
        "ann".to_owned(),
        "x".repeat(1025),
        Schedule::after(secs(60)),
    );
    for (key, name, schedule, reason) in [
        (
            &String::new(),
            "pay",
            later,
            "key: it must have 1 to 1024 bytes, but has 0",
        ),
        (
            &long,
            "pay",
            later,
            "key: it must have 1 to 1024 bytes, but has 1025",
        ),
        (
            &ann,
            &long[..129],
            later,
            "name: it must have 1 to 128 bytes",
        ),
        (&ann, "pay", later.every(Duration::ZERO), "at least 1 s"),
        (&ann, "pay", Schedule::after(Duration::MAX), "year 9999"),
    ] {
        let error = timers.set(key, name, schedule).await.unwrap_err();
        assert_contains(&error.to_string(), &[reason]);
    }
    let error = timers.set_with_payload(&ann, "pay", later, &long).await;
    assert_contains(&error.unwrap_err().to_string(), &["payload", "1024"]);
    node.timers::<String>("a/b").await.unwrap_err();

    let mut ids = BTreeSet::new();
    for name in (0..100).chain([0]) {
        ids.insert(set(&timers, "ann", &name.to_string(), later).await);
    }
    assert_eq!(
        ids.len(),
        101,
        "a replacement has a new ID, and needs no room"
    );
    assert_eq!(
        timers.set(&ann, "pay", later).await,
        Err(TimerError::TooManyTimers)
    );

    set(
        &timers,
        "bob",
        "pay",
        Schedule::after(secs(0)).every(Duration::MAX),
    )
    .await;
    sleep(secs(2)).await;
    assert_eq!(
        (world.ticks("bob").len(), names(&timers, "bob").await.len()),
        (1, 1)
    );
}
