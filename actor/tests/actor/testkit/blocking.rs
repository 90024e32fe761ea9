//! Blocking actors and pools in virtual time.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::rc::Rc;
use std::sync::Arc;
use std::thread;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::testkit::{self, Probe};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::support::{ms, secs, sleep};

/// Returns its argument after that many milliseconds.
struct Delay;

#[actor]
impl Delay {
    #[message]
    async fn echo(&self, millis: u64) -> u64 {
        sleep(ms(millis)).await;
        millis
    }
}

type Log = Arc<Mutex<Vec<String>>>;

struct Solver {
    /// Not `Send`, so that any use on another thread panics.
    delay: Rc<ActorRef<DelayMsg>>,
    log: Log,
}

#[actor(not_send)]
impl Solver {
    #[message]
    fn solve(&self, job: u64) -> u64 {
        // Lets the other threads overtake this one, if they can.
        (0..job % 7 * 20).for_each(|_| thread::yield_now());
        self.record(&format!("starts {job}"));

        let result = self.delay.echo(job).blocking();
        self.record(&format!("ends {job}: {result:?}"));
        2 * job
    }

    fn record(&self, event: &str) {
        let thread = thread::current();
        self.log
            .lock()
            .push(format!("{} {event}", thread.name().unwrap()));
    }
}

impl Drop for Solver {
    fn drop(&mut self) {
        self.record("is dropped");
    }
}

async fn spawn_solvers(system: &System, log: &Log, workers: usize) -> Pool<SolverMsg> {
    let delay = system.pool("delay", 2, || Delay).await.unwrap().actor_ref();
    let log = Arc::clone(log);
    let factory = move || Solver {
        delay: Rc::new(delay.clone()),
        log: Arc::clone(&log),
    };
    system
        .blocking_pool("solvers", workers, factory)
        .await
        .unwrap()
}

#[test]
fn blocking_pool_is_deterministic_and_its_hooks_can_wait_for_other_actors() {
    let run = || {
        let log = Log::default();
        let elapsed = testkit::run(1, async |system| {
            let solvers = spawn_solvers(&system, &log, 4).await;
            let started_at = Instant::now();

            let results = join_all((0..30).map(|job| solvers.solve(job))).await;
            let results: Vec<_> = results.into_iter().map(Result::unwrap).collect();
            assert_eq!(results, Vec::from_iter((0..30).map(|job| 2 * job)));
            started_at.elapsed()
        });
        (elapsed, log.lock().clone())
    };

    let (elapsed, log) = run();
    assert!(elapsed < ms(300), "only the delays take time: {elapsed:?}");
    assert!(
        log.contains(&"worker-3 ends 3: Ok(3)".to_owned()),
        "{log:?}"
    );
    for _ in 0..3 {
        assert_eq!(run(), (elapsed, log.clone()));
    }
}

#[test]
fn blocking_actor_is_paused_and_killed_with_its_node() {
    testkit::run_cluster(1, async |cluster| {
        let log = Log::default();
        let node_log = Arc::clone(&log);
        let setup = async move |system, _| spawn_solvers(&system, &node_log, 1).await;
        let solvers = cluster.start("node", setup).await;

        cluster.pause("node");
        let _call = tokio::spawn(solvers.solve(4_000).timeout(secs(600)).into_owned());
        sleep(secs(60)).await;
        assert!(log.lock().is_empty());

        cluster.resume("node");
        sleep(secs(1)).await;
        assert_eq!(*log.lock(), ["worker-0 starts 4000"]);

        cluster.kill("node");
        sleep(ms(1)).await;
        assert_eq!(log.lock().last().unwrap(), "worker-0 is dropped");
    });
}

struct Relay(ActorRef<u8>);

#[actor]
impl Relay {
    #[message]
    fn pass(&self, number: u8, delay: ActorRef<DelayMsg>) {
        delay.echo(10).blocking().unwrap();
        self.0.tell(number).blocking().unwrap();
    }
}

#[test]
fn message_that_arrives_during_a_blocking_call_is_handled_after_it() {
    testkit::run(1, async |system| {
        let delay = system.spawn("delay", || Delay).await.unwrap();
        let probe = Probe::start(&system, "probe").await;
        let target = probe.actor_ref();
        let relay = system.spawn_blocking_actor("relay", move || Relay(target.clone()));
        let relay = relay.await.unwrap();

        for number in [1, 2] {
            relay.pass(number, delay.clone()).await.unwrap();
            sleep(ms(5)).await;
        }

        assert_eq!([probe.expect().await, probe.expect().await], [1, 2]);
    });
}

struct Embedder(ActorRef<DelayMsg>);

#[actor]
impl Embedder {
    #[message]
    fn call(&self) -> u64 {
        let runtime = tokio::runtime::Handle::current();
        runtime.block_on(self.0.echo(20)).unwrap()
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn hook_that_blocks_on_the_runtime_completes_in_real_time() {
    testkit::run(1, async |system| {
        let delay = system.spawn("delay", || Delay).await.unwrap();
        let embedder = system.spawn_blocking_actor("embedder", move || Embedder(delay.clone()));
        assert_eq!(embedder.await.unwrap().call().await.unwrap(), 20);
    });
}
