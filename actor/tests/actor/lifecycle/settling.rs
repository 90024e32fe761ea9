//! Work that is passed on during a stop: between children, and through tasks of other code.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use greenroom::KeyedActors;
use greenroom::prelude::*;
use tokio::time::{Instant, sleep};

use crate::support::{ms, secs};

const JOBS: usize = 100;

/// Takes 10 ms for each job, and then counts it or passes it to one of `keyed`.
#[derive(Clone, Default)]
struct Stage {
    keyed: Arc<OnceLock<KeyedActors<usize, StageMsg>>>,
    done: Arc<AtomicUsize>,
}

#[actor]
impl Stage {
    #[message]
    async fn work(&mut self) {
        sleep(ms(10)).await;
        self.done.fetch_add(1, Ordering::SeqCst);
    }

    #[message]
    async fn pass_to(&mut self, key: usize) -> ActorResult {
        sleep(ms(10)).await;
        let keyed = self.keyed.get().expect("the set has been spawned");
        Ok(keyed.get(&key)?.work().await?)
    }

    /// Returns the first of two children. The second, which stops first, gets its jobs.
    #[message]
    async fn spawn_stages(&mut self, ctx: &mut Context<Self>) -> KeyedActors<usize, StageMsg> {
        let stage = self.clone();
        let first = ctx.keyed_actors("first", move |_| stage.clone()).await;

        let stage = self.clone();
        let second = ctx.keyed_actors("second", move |_| stage.clone()).await;
        self.keyed.get_or_init(|| second.expect("the set starts"));

        first.expect("the set starts")
    }

    #[message]
    fn delegate(&mut self, is_internal: bool, ctx: &mut Context<Self>) -> ActorResult {
        let myself = if is_internal {
            ctx.internal_ref()
        } else {
            ctx.myself()
        };
        let task = tokio::spawn(async move {
            sleep(secs(1)).await;
            myself.work().await
        });

        ctx.pipe_to_self(task, |_| StageMsg::Work)?;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn children_pass_work_to_a_sibling_that_stops_before_them() {
    for is_same_set in [true, false] {
        let system = System::new("settling");
        let stage = Stage::default();
        let done = Arc::clone(&stage.done);

        let first = if is_same_set {
            let keyed = Arc::clone(&stage.keyed);
            let actors = system.keyed_actors("all", move |_| stage.clone()).await;
            keyed.set(actors.unwrap()).unwrap();
            keyed.get().unwrap().clone()
        } else {
            let parent = system.spawn_value(stage).await.unwrap();
            parent.spawn_stages().await.unwrap()
        };

        for key in 1..=JOBS {
            first.get(&0).unwrap().pass_to(key).await.unwrap();
        }

        system.shutdown().await.unwrap();
        assert_eq!(done.load(Ordering::SeqCst), JOBS, "{is_same_set}");
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_set_creates_no_actor_for_an_outsider() {
    let system = System::new("settling");
    let actors = system.keyed_actors("all", |_: &usize| Stage::default());
    let actors = actors.await.unwrap();
    actors.get(&0).unwrap().work().await.unwrap();

    actors.stop();
    assert!(actors.get(&1).is_err());
}

#[tokio::test(start_paused = true)]
async fn busy_child_delays_the_stop_by_half_a_grace_period_at_most() {
    let system = System::new("settling");
    let parent = system.spawn_value(Stage::default()).await.unwrap();
    let child = parent.spawn_stages().await.unwrap().get(&0).unwrap();

    // The sender keeps a few jobs queued until it is refused.
    tokio::spawn(async move {
        while child.work().await.is_ok() {
            sleep(ms(9)).await;
        }
    });
    sleep(ms(100)).await;

    let start = Instant::now();
    system.shutdown().await.unwrap();
    assert!((ms(2_500)..secs(3)).contains(&start.elapsed()));
}

#[tokio::test(start_paused = true)]
async fn foreign_task_reaches_a_stopping_actor_only_through_its_internal_ref() {
    for (is_internal, expected) in [(true, 2), (false, 1)] {
        let system = System::new("settling");
        let stage = Stage::default();
        let done = Arc::clone(&stage.done);
        let actor = system.spawn_value(stage).await.unwrap();
        actor.delegate(is_internal).await.unwrap();

        system.shutdown().await.unwrap();
        assert_eq!(done.load(Ordering::SeqCst), expected);
    }
}
