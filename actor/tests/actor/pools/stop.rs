//! Stopping and restarting the workers of a pool.

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use tokio::time::Instant;

use crate::support::*;

/// Spawns a pool of `size` workers that each take 1 s to stop.
async fn slow_pool(strategy: Strategy, size: usize) -> (System, Pool<Command>) {
    let system = System::new("pools");
    let harness = Harness::default();
    let factory = move || harness.factory(&spec("worker").stop_delay(secs(1)))();
    let pool = system.pool("pool", size, factory).supervision(strategy);
    let pool = pool.await.expect("pool starts");
    (system, pool)
}

/// Returns the number of restarts of the root, the pool and each worker.
fn restart_counts(system: &System) -> Vec<u32> {
    let actors = system.inspect().actors;
    actors.iter().map(|actor| actor.restarts).collect()
}

#[tokio::test(start_paused = true)]
async fn shutdown_stops_workers_concurrently_under_every_strategy() {
    for strategy in [
        one_for_one(),
        one_for_all(),
        rest_for_one(),
        Strategy::independent(),
    ] {
        let (system, _pool) = slow_pool(strategy, 32).await;
        let start = Instant::now();
        system.shutdown().await.expect("clean shutdown");
        assert_eq!(start.elapsed().as_secs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn pool_restart_stops_workers_concurrently() {
    let strategy = one_for_one().on_failure(|_| OnFailure::Escalate);
    let (system, pool) = slow_pool(strategy, 32).await;
    let old_workers = pool.workers();
    pool.tell(Command::Fail).await.expect("tell succeeds");
    sleep(ms(1_100)).await;
    assert_eq!(pool.workers(), old_workers);
    assert_eq!(restart_counts(&system)[1..], [1; 1 + 32]);
}

#[tokio::test(start_paused = true)]
async fn group_restart_stops_workers_concurrently() {
    for (strategy, first_restarted) in [(one_for_all(), 0), (rest_for_one(), 8)] {
        let system = System::new("pools");
        let harness = Harness::default();
        let worker = spec("worker").stop_delay(secs(1));
        let logged = harness.clone();
        let pool = system.pool("pool", 32, move || logged.factory(&worker)());
        let workers = pool.supervision(strategy).await.unwrap().workers();
        harness.take_log();

        // The second failure arrives while the restart is in progress.
        for (index, command) in [(8, Command::Fail), (20, Command::Panic)] {
            workers[index].try_tell(command).expect("tell succeeds");
        }

        sleep(ms(1_200)).await;
        assert_eq!(harness.count("worker is up"), 32 - first_restarted);

        for worker in &workers {
            worker.ask(Command::GetInstance).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn shrinking_stops_workers_concurrently() {
    let (_system, pool) = slow_pool(one_for_one(), 32).await;
    let workers = pool.workers();
    let start = Instant::now();
    pool.resize(2).await.expect("resize succeeds");

    for worker in &workers[2..] {
        worker.terminated().await;
    }

    assert_eq!(start.elapsed().as_secs(), 1);
    sleep(ms(1)).await;
    assert_eq!(pool.workers(), workers[..2]);
}

/// A burst of failures restarts the pool while a steady load continues.
#[tokio::test(start_paused = true)]
async fn pool_serves_a_steady_load_again_after_it_has_restarted() {
    let (system, pool) = slow_pool(one_for_one().intensity(1, secs(30)), 8).await;
    let poisoned = pool.workers().remove(0);
    for _ in 0..2 {
        poisoned.try_tell(Command::Panic).expect("tell succeeds");
    }

    let mut failed = 0;
    for _ in 0..200 {
        failed += u32::from(pool.ask(Command::GetInstance).await.is_err());
        sleep(ms(10)).await;
    }

    assert_eq!(restart_counts(&system)[1], 1, "the pool should restart");
    assert_eq!(failed, 0);
    assert_eq!(pool.size(), 8);
}

struct SlowStarter;

#[actor]
impl SlowStarter {
    #[started]
    async fn start(&mut self) {
        sleep(ms(100)).await;
    }

    #[message]
    fn name(&mut self, key: u32, ctx: &mut Context<Self>) -> (u32, String) {
        (key, ctx.path().name().to_owned())
    }

    #[message]
    fn fail(&mut self) -> ActorResult {
        Err("broken".into())
    }
}

#[tokio::test(start_paused = true)]
async fn keys_keep_their_workers_while_the_pool_restarts() {
    let system = System::new("pools");
    let by_key = Routing::by_key(|message: &SlowStarterMsg| match message {
        SlowStarterMsg::Name(key, _) => *key,
        SlowStarterMsg::Fail => 0,
    });
    let pool = system.pool("pool", 8, || SlowStarter).routing(by_key);
    let strategy = one_for_one().on_failure(|_| OnFailure::Escalate);
    let pool = pool.supervision(strategy).await.expect("pool starts");
    let homes = async || {
        let names = (0..40).map(|key| pool.name(key).into_future());
        futures::future::try_join_all(names).await
    };

    let before = homes().await.expect("the workers reply");
    pool.fail().await.expect("tell succeeds");
    sleep(ms(250)).await;
    assert_eq!(homes().await.expect("the workers reply"), before);
}
