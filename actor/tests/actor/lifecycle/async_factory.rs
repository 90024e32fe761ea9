//! Factories that are async and can fail.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::{io, thread};

use anyhow::Context as _;
use greenroom::PoolError;
use greenroom::prelude::*;
use tokio::time::{Instant, timeout};

use crate::support::*;

#[derive(Clone, Copy)]
enum Step {
    Open,
    Fail,
    Panic,
    Hang,
}

/// Determines the outcome of each call of the constructor. Calls after the last step succeed.
#[derive(Clone)]
struct Script {
    steps: Arc<Mutex<(u32, VecDeque<Step>)>>,
    harness: Harness,
}

/// Logs that a hanging constructor was dropped.
struct LogOnDrop(Harness);

impl Drop for LogOnDrop {
    fn drop(&mut self) {
        self.0.log("canceled");
    }
}

impl Script {
    fn new(steps: &[Step]) -> Self {
        Self {
            steps: Arc::new(Mutex::new((0, steps.iter().copied().collect()))),
            harness: Harness::default(),
        }
    }

    async fn open(self) -> anyhow::Result<Store> {
        let (attempt, step) = {
            let mut steps = self.steps.lock().expect("lock is not poisoned");
            steps.0 += 1;
            (steps.0, steps.1.pop_front().unwrap_or(Step::Open))
        };
        sleep(ms(5)).await;

        match step {
            Step::Open => {}
            Step::Fail => Err(io::Error::other("disk full")).context("opening")?,
            Step::Panic => panic!("injected constructor panic"),
            Step::Hang => {
                let _guard = LogOnDrop(self.harness.clone());
                std::future::pending::<()>().await;
            }
        }

        let harness = self.harness;
        Ok(Store { attempt, harness })
    }

    async fn spawn(&self, system: &System) -> Result<ActorRef<StoreMsg>, SpawnError> {
        let script = self.clone();
        let spawn = system.spawn_async("store", move || script.clone().open());
        spawn.stop_grace(secs(1)).await
    }
}

struct Store {
    attempt: u32,
    harness: Harness,
}

#[actor]
impl Store {
    #[started]
    fn log_start(&mut self) {
        self.harness.log(format!("{} started", self.attempt));
    }

    #[message]
    fn attempt(&mut self) -> u32 {
        self.attempt
    }

    #[message]
    fn crash(&mut self) -> ActorResult {
        Err("injected failure".into())
    }
}

#[tokio::test(start_paused = true)]
async fn first_failure_reaches_the_spawner_and_frees_the_name() {
    let system = System::new("async");
    let script = Script::new(&[Step::Fail, Step::Panic]);
    let Err(SpawnError::Failed(failure)) = script.spawn(&system).await else {
        panic!("the first attempt should fail")
    };

    assert_eq!(format!("{failure:#}"), "opening: disk full");
    assert!(failure.downcast_ref::<io::Error>().is_some());

    let panicked = script.spawn(&system).await;
    assert!(matches!(panicked, Err(SpawnError::Failed(failure)) if failure.is_panic()));

    let store = script.spawn(&system).await.unwrap();
    assert_eq!(script.harness.take_log(), ["3 started"]);
    assert_eq!(store.attempt().await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn failures_on_restart_are_supervised_and_keep_the_mailbox() {
    let script = Script::new(&[Step::Open, Step::Fail, Step::Panic]);
    let system = System::new("async");
    let store = script.spawn(&system).await.unwrap();
    store.crash().await.unwrap();
    assert_eq!(store.attempt().await.unwrap(), 4);
    assert_eq!(script.harness.take_log(), ["1 started", "4 started"]);
}

#[tokio::test(start_paused = true)]
async fn failures_on_restart_count_toward_the_limit() {
    let script = Script::new(&[Step::Open, Step::Fail, Step::Fail]);
    let strategy = greenroom::supervision::Strategy::independent().intensity(2, secs(60));
    let system = System::builder("async").supervision(strategy).build();
    let store = script.spawn(&system).await.unwrap();
    store.crash().await.unwrap();

    let reason = timeout(secs(60), store.terminated()).await.unwrap();
    assert_eq!(reason.to_string(), "failed: opening: disk full");
}

#[tokio::test(start_paused = true)]
async fn timeout_around_spawn_cancels_the_constructor() {
    let system = System::new("async");
    let script = Script::new(&[Step::Hang]);
    timeout(secs(1), script.spawn(&system)).await.unwrap_err();
    sleep(ms(1)).await;
    assert_eq!(script.harness.take_log(), ["canceled"]);

    script.spawn(&system).await.expect("the name is free");
}

#[tokio::test(start_paused = true)]
async fn kill_cancels_the_constructor_at_once_and_stop_after_the_grace_period() {
    for (is_kill, expected_secs) in [(true, 0), (false, 1)] {
        let system = System::new("async");
        let script = Script::new(&[Step::Open, Step::Hang]);
        let store = script.spawn(&system).await.unwrap();
        store.crash().await.unwrap();
        sleep(secs(1)).await;

        let start = Instant::now();
        match is_kill {
            true => store.kill(),
            false => store.stop(),
        }

        let reason = timeout(secs(60), store.terminated()).await.unwrap();
        assert!(matches!(reason, StopReason::Killed), "{reason}");
        assert_eq!(start.elapsed().as_secs(), expected_secs);
        assert_eq!(script.harness.take_log(), ["1 started", "canceled"]);
    }
}

#[tokio::test(start_paused = true)]
async fn group_restart_cancels_the_constructor_and_calls_it_again() {
    let system = System::builder("async").supervision(one_for_all()).build();
    let script = Script::new(&[Step::Open, Step::Hang]);
    let harness = Harness::default();
    harness.spawn(&system, &spec("sibling")).await;
    script.spawn(&system).await.unwrap();

    for _ in 0..2 {
        harness.tell("sibling", Command::Panic);
        sleep(secs(10)).await;
    }

    // No message is sent, because it would also activate a store that was left passivated.
    assert_eq!(
        script.harness.take_log(),
        ["1 started", "canceled", "3 started"]
    );
}

/// Spawns a child, a pool and keyed actors with one script.
struct Parent(Script);

#[actor]
impl Parent {
    #[started]
    async fn spawn_children(&mut self, ctx: &mut Context<Self>) -> anyhow::Result<()> {
        let script = self.0.clone();
        let open = move || script.clone().open();
        ctx.spawn_async("child", open.clone()).await?;
        ctx.pool_async("pool", 1, open.clone()).await?;

        let actors = ctx.keyed_actors_async("keyed", move |_: u8| open()).await?;
        actors.get(&7)?.attempt().await?;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn parent_receives_the_failure_of_a_child() {
    let system = System::new("async");
    let script = Script::new(&[Step::Fail]);
    let harness = script.harness.clone();

    let factory = move || Parent(script.clone());
    let Err(SpawnError::Failed(failure)) = system.spawn("parent", factory.clone()).await else {
        panic!("the first attempt should fail")
    };

    assert!(failure.downcast_ref::<io::Error>().is_some(), "{failure:?}");
    system.spawn("parent", factory).await.unwrap();
    assert_eq!(harness.take_log(), ["2 started", "3 started", "4 started"]);
}

#[tokio::test(start_paused = true)]
async fn pool_fails_if_a_worker_cannot_be_created() {
    let system = System::new("async");
    let script = Script::new(&[Step::Open, Step::Fail]);
    let open = move || script.clone().open();
    let error: PoolError = system
        .pool_async("pool", 2, open.clone())
        .await
        .unwrap_err();
    assert!(Failure::from(error).downcast_ref::<io::Error>().is_some());

    let pool = system.pool_async("pool", 2, open).await.unwrap();
    let first = pool.attempt().await.unwrap();
    assert_eq!(first + pool.attempt().await.unwrap(), 3 + 4);
}

#[tokio::test(start_paused = true)]
async fn keyed_actor_keeps_its_first_message_while_the_constructor_is_retried() {
    let system = System::new("async");
    let script = Script::new(&[Step::Fail]);
    let actors = system.keyed_actors_async("stores", move |key: u32| {
        let script = script.clone();
        async move {
            let mut store = script.open().await?;
            store.attempt += key;
            Ok::<_, Failure>(store)
        }
    });

    let actor = actors.await.unwrap().get(&100).unwrap();
    assert_eq!(actor.attempt().await.unwrap(), 102);
}

#[tokio::test]
async fn constructor_runs_on_the_dedicated_thread() {
    let system = System::new("async");
    let script = Script::new(&[]);
    let caller = thread::current().id();
    let spawn = system.spawn_async("store", async move || {
        assert_ne!(thread::current().id(), caller);
        script.open().await
    });
    spawn.on_dedicated_thread().await.unwrap();
    system.shutdown().await.unwrap();
}
