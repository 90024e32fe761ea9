//! Cases in which an instance is restarted even though the supervisor chooses `Resume`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType, Strategy};

/// Starts successfully once, then fails its next `failed_starts` starts.
struct FlakyStarter {
    starts: Arc<AtomicU32>,
    failed_starts: u32,
    is_up: bool,
}

impl Actor for FlakyStarter {
    type Msg = Option<Reply<bool>>;

    async fn started(&mut self, _ctx: &mut Context<Self>) -> ActorResult {
        let before = self.starts.fetch_add(1, Ordering::SeqCst);
        if (1..=self.failed_starts).contains(&before) {
            return Err(Failure::message("injected start failure"));
        }

        self.is_up = true;
        Ok(())
    }

    async fn handle(&mut self, msg: Option<Reply<bool>>, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            Some(reply) => reply.send(self.is_up),
            None if ctx.path().name() == "ends-itself" => ctx.stop(),
            None => panic!("restart me"),
        }
        Ok(())
    }
}

fn flaky_factory(
    failed_starts: u32,
) -> (
    Arc<AtomicU32>,
    impl FnMut() -> FlakyStarter + Send + 'static,
) {
    let starts = Arc::new(AtomicU32::new(0));
    let starts_clone = Arc::clone(&starts);
    let factory = move || FlakyStarter {
        starts: Arc::clone(&starts_clone),
        failed_starts,
        is_up: false,
    };
    (starts, factory)
}

fn resume_strategy() -> Strategy {
    Strategy::one_for_one().on_failure(|_| OnFailure::Resume)
}

#[tokio::test(start_paused = true)]
async fn instance_that_failed_to_start_is_not_resumed() {
    let system = System::builder("start")
        .supervision(resume_strategy())
        .build();
    let (_, factory) = flaky_factory(1);
    let actor = system.spawn("actor", factory).await.unwrap();
    actor.try_tell(None).unwrap();

    let is_up = actor.ask(Some).await;
    assert!(matches!(is_up, Ok(true)), "{is_up:?}");
}

#[tokio::test(start_paused = true)]
async fn repeated_start_failures_exhaust_restart_intensity() {
    let strategy = resume_strategy().intensity(5, Duration::from_secs(1_000));
    let system = System::builder("start").supervision(strategy).build();
    let (starts, factory) = flaky_factory(u32::MAX);
    let actor = system.spawn("actor", factory).await.unwrap();
    actor.try_tell(None).unwrap();

    let terminated = tokio::time::timeout(Duration::from_secs(100), actor.terminated()).await;
    assert!(
        terminated.is_ok(),
        "started {} times",
        starts.load(Ordering::SeqCst)
    );
    assert_eq!(starts.load(Ordering::SeqCst), 6);
}

#[tokio::test(start_paused = true)]
async fn self_stopped_permanent_child_is_restarted_despite_resume() {
    let system = System::builder("permanent")
        .supervision(resume_strategy())
        .build();
    let (starts, factory) = flaky_factory(0);
    let spawn = system
        .spawn("ends-itself", factory)
        .restart(RestartType::Permanent);
    let actor = spawn.await.unwrap();
    actor.try_tell(None).unwrap();
    assert!(matches!(actor.ask(Some).await, Ok(true)));
    assert!(
        matches!(actor.ask(Some).await, Ok(true)),
        "expected a single restart"
    );
    assert_eq!(starts.load(Ordering::SeqCst), 2);
}
