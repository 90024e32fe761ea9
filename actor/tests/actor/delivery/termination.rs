//! Message delivery on `stop()`, `ctx.stop()` and `kill()`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{DeadLetterReason, Outcome};
use tokio::time::Instant;

use crate::delivery::failure::{assert_asks_answered, assert_mailbox_dropped};
use crate::delivery::scenario::{STOP_GRACE, Scenario, TELLS, run_scenario, spawn_ask};
use crate::support::{Command, HandlerAction, Harness, settle, spec};

#[tokio::test(start_paused = true)]
async fn stop_handles_queued_messages_and_refuses_later_ones() {
    let report = run_scenario(Scenario::Stop(Some(HandlerAction::Reply))).await;
    assert_eq!(report.handled.first(), Some(&0));
    assert!(matches!(report.current_ask, Ok(0)), "{report:?}");

    report.assert_handled(TELLS);
    assert_asks_answered(&report);
    assert!(report.dead_letters.is_empty(), "{:?}", report.dead_letters);
    assert_eq!(report.late_tell, Err("stopped, message returned"));
}

#[tokio::test(start_paused = true)]
async fn self_stop_finishes_only_the_current_message() {
    let scenario = Scenario::HandlerEnds(HandlerAction::Finish, OnFailure::Stop);
    let mut report = run_scenario(scenario).await;
    assert!(matches!(report.current_ask, Ok(0)), "{report:?}");
    assert_eq!(report.handled.remove(0), 0);
    assert_mailbox_dropped(&report);
}

#[tokio::test(start_paused = true)]
async fn stop_escalates_to_kill_after_grace_period() {
    let report = run_scenario(Scenario::Stop(None)).await;
    assert!(matches!(report.current_ask, Err(AskError::Killed)));
    assert_eq!(report.stopped_dead_letters(), [1, 2, 3, 4]);
    assert!(report.asks_elapsed >= STOP_GRACE && report.asks_elapsed < STOP_GRACE * 2);
}

#[tokio::test(start_paused = true)]
async fn kill_loses_all_messages() {
    let report = run_scenario(Scenario::Kill).await;
    let reason = report.current_dead_letter();
    assert!(matches!(reason, DeadLetterReason::Killed), "{reason:?}");

    let Err(error @ AskError::Killed) = &report.current_ask else {
        panic!("{:?}", report.current_ask)
    };

    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_mailbox_dropped(&report);
}

/// Spawns an actor with a child that is slow to stop.
async fn spawn_parent(system: &System, child_stop_delay: Duration) -> ActorRef<Command> {
    let slow = spec("slow").stop_delay(child_stop_delay);
    let parent = spec("parent").child(slow.stop_grace(child_stop_delay * 2));
    Harness::default().spawn(system, &parent).await
}

#[tokio::test(start_paused = true)]
async fn killed_parent_fails_queued_asks_before_children_terminate() {
    let system = System::new("kill");
    let parent = spawn_parent(&system, Duration::from_secs(3)).await;
    drop(spawn_ask(&parent, |reply| {
        Command::Block(0, HandlerAction::Reply, reply)
    }));
    settle().await;

    let queued = spawn_ask(&parent, |reply| Command::Get(1, reply));
    settle().await;
    let start = Instant::now();
    parent.kill();

    let (result, finished_at) = queued.await.unwrap();
    assert!(matches!(result, Err(AskError::Stopped)), "{result:?}");
    assert!(
        finished_at - start < Duration::from_millis(5),
        "{:?}",
        finished_at - start
    );
    assert!(matches!(parent.terminated().await, StopReason::Killed));
}

#[tokio::test(start_paused = true)]
async fn failed_parent_fails_queued_asks_before_children_terminate() {
    let strategy = Strategy::one_for_one().on_failure(|_| OnFailure::Stop);
    let system = System::builder("fail").supervision(strategy).build();
    let parent = spawn_parent(&system, Duration::from_secs(3)).await;
    parent.try_tell(Command::Fail).unwrap();

    let start = Instant::now();
    let result = parent.ask(|reply| Command::Get(1, reply)).await;
    assert!(matches!(result, Err(AskError::Stopped)), "{result:?}");
    assert!(start.elapsed() < Duration::from_millis(5));
}

#[tokio::test(start_paused = true)]
async fn parent_killed_while_children_stop_is_not_abandoned() {
    let system = System::new("impatient");
    let parent = spawn_parent(&system, Duration::from_secs(20)).await;
    parent.stop();
    settle().await;
    parent.kill();

    let start = Instant::now();
    let reason = parent.terminated().await;
    assert!(matches!(reason, StopReason::Killed), "{reason:?}");
    assert!(
        start.elapsed() < Duration::from_secs(1),
        "the kill should propagate to the children"
    );

    system.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn stopping_a_terminated_actor_does_not_abandon_it() {
    let system = System::new("late");
    let harness = Harness::default();
    let actor = system.spawn("actor", harness.recorder()).await.unwrap();
    actor.kill();
    actor.terminated().await;

    let finished = system.spawn("finished", harness.recorder()).await.unwrap();
    finished.try_tell(Command::Finish).unwrap();
    finished.terminated().await;

    for _ in 0..2 {
        actor.stop();
        finished.stop();
        finished.kill();
        tokio::time::sleep(Duration::from_secs(60)).await;
    }

    system.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn pending_ask_still_times_out_after_shutdown() {
    let system = System::new("down");
    let retained = ReplyCell::default();
    let slot = Arc::clone(&retained);
    let holder = system.spawn("holder", move || ReplyHolder(Arc::clone(&slot)));
    let holder = holder.await.unwrap();
    let response = spawn_holder_ask(&holder);
    settle().await;
    system.shutdown().await.unwrap();

    let completed = tokio::time::timeout(Duration::from_secs(100), response).await;
    let result = completed.expect("the ask completes").unwrap();
    assert!(matches!(result, Err(AskError::Timeout)), "{result:?}");

    drop(retained);
}

type ReplyCell = Arc<Mutex<Option<Reply<u32>>>>;

/// Stores each `Reply` in a cell that outlives the actor.
struct ReplyHolder(ReplyCell);

impl Actor for ReplyHolder {
    type Msg = Reply<u32>;

    async fn handle(&mut self, reply: Reply<u32>, _ctx: &mut Context<Self>) -> ActorResult {
        *self.0.lock().unwrap() = Some(reply);
        Ok(())
    }
}

fn spawn_holder_ask(
    holder: &ActorRef<Reply<u32>>,
) -> tokio::task::JoinHandle<Result<u32, AskError>> {
    let holder = holder.clone();
    tokio::spawn(async move { holder.ask(|reply| reply).await })
}
