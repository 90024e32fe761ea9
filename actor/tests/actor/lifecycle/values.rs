//! Actors that are spawned from a value instead of a factory.

use futures::FutureExt;
use greenroom::prelude::*;
use tokio::task::coop;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn name_is_generated_unless_it_is_set() {
    let system = System::new("values");
    let harness = Harness::default();
    let mut create = harness.factory(&spec("a"));
    let first = system.spawn_value(create()).await.unwrap();
    let second = system.spawn_value(create()).await.unwrap();
    assert!(first.path().name().starts_with('$'), "{first:?}");
    assert_ne!(first.path(), second.path());

    let named = system.spawn_value(create()).name("x").await.unwrap();
    assert_eq!(named.path().as_str(), "/user/x");
    assert_eq!(named.ask(Command::GetInstance).await.unwrap(), 3);

    let taken = system.spawn_value(create()).name("x").await;
    assert!(matches!(taken, Err(SpawnError::NameTaken(_))), "{taken:?}");
}

#[tokio::test(start_paused = true)]
async fn actor_terminates_when_it_would_need_another_instance() {
    let passivate = exec(|ctx| {
        ctx.passivate();
        Box::pin(async { Ok(()) })
    });

    for (command, reason) in [(Command::Panic, "panic"), (passivate, "from a value")] {
        let system = System::new("values");
        let harness = Harness::default();
        let sibling = harness.spawn(&system, &spec("sibling")).await;
        let value = harness.factory(&spec("a"))();
        let actor = system.spawn_value(value).await.unwrap();
        assert!(actor.tell(command).await.is_ok());

        sleep(secs(1)).await;
        assert!(actor.ask(Command::GetInstance).await.is_err());

        let stopped = format!("{:?}", actor.terminated().await).to_lowercase();
        assert!(stopped.contains(reason), "{stopped}");
        assert_eq!(sibling.ask(Command::GetInstance).await.unwrap(), 1);
    }
}

/// Has no `started` hook.
struct Echo;

impl Actor for Echo {
    type Msg = Reply<()>;

    async fn handle(&mut self, reply: Reply<()>, _: &mut Context<Self>) -> ActorResult {
        reply.send(());
        Ok(())
    }
}

struct FailsToStart;

impl Actor for FailsToStart {
    type Msg = ();

    // Not an `async fn`, so that only the type of its future differs from the default's.
    fn started(&mut self, _: &mut Context<Self>) -> impl Future<Output = ActorResult> + Send {
        std::future::poll_fn(|_| std::task::Poll::Ready(Err(Failure::message("refused"))))
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn spawn_waits_only_for_a_started_hook() {
    let system = System::new("values");
    let failed = system.spawn_value(FailsToStart).await;
    assert!(matches!(failed, Err(SpawnError::Failed(_))), "{failed:?}");

    let spawn = || system.spawn_value(Echo).into_future().now_or_never();
    let [asked, stopped, killed] = [(); 3].map(|()| spawn().expect("no wait").unwrap());

    // None of their tasks has run yet.
    stopped.stop();
    killed.kill();
    asked.ask(|reply| reply).await.unwrap();
    assert!(matches!(stopped.terminated().await, StopReason::Stopped));
    assert!(matches!(killed.terminated().await, StopReason::Killed));
}

#[tokio::test(start_paused = true)]
async fn spawn_yields_before_it_takes_a_name() {
    let system = System::new("values");
    let spawn = || system.spawn_value(Echo).name("a").into_future();

    while coop::has_budget_remaining() {
        coop::consume_budget().await;
    }

    assert!(spawn().now_or_never().is_none());
    spawn().await.unwrap();
}

/// In `block_on`, a yield does not slow the caller down, as if it had no budget.
#[tokio::test(start_paused = true)]
async fn loop_of_spawns_waits_for_its_actors_to_run() {
    let system = System::new("values");
    let spawn = || coop::unconstrained(system.spawn_value(Echo).into_future());
    for _ in 0..2 {
        let unawaited = (0..1_000).map_while(|_| spawn().now_or_never());
        assert_eq!(unawaited.count(), 64);
        spawn().await.unwrap();
    }
}
