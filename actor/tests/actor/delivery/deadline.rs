//! Deadlines that expire while the message is queued.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{DeadLetterReason, DeadLetters, Outcome};
use greenroom_resilience::deadline::Deadline;

use crate::delivery::scenario::spawn_ask;
use crate::support::{Command, HandlerAction, Harness, settle};

/// Spawns an actor and blocks it in a handler until `Harness::release` is called.
async fn spawn_busy() -> (System, Harness, ActorRef<Command>, DeadLetters) {
    let system = System::new("deadline");
    let dead_letters = system.dead_letters(10);
    let harness = Harness::default();
    let actor = system.spawn("busy", harness.recorder()).await.unwrap();
    let actor_clone = actor.clone();
    tokio::spawn(async move {
        let blocking_ask = actor_clone.ask(|reply| Command::Block(0, HandlerAction::Reply, reply));
        blocking_ask.timeout(Duration::from_secs(100)).await
    });

    settle().await;
    (system, harness, actor, dead_letters)
}

#[tokio::test(start_paused = true)]
async fn ask_that_expires_while_queued_is_never_handled() {
    let (system, harness, actor, mut dead_letters) = spawn_busy().await;
    let error = actor
        .ask(|reply| Command::Get(1, reply))
        .timeout(Duration::from_millis(50))
        .await
        .unwrap_err();
    assert!(matches!(error, AskError::Expired), "{error:?}");
    assert_eq!(error.outcome(), Outcome::Refused);

    harness.release();
    settle().await;
    assert_eq!(harness.handled(), [0]);

    let dead_letter = dead_letters.try_recv().unwrap();
    assert!(matches!(dead_letter.reason, DeadLetterReason::Expired));
    assert_eq!(dead_letter.variant, "Get");
    assert_eq!(system.dead_letter_counts().expired, 1);
}

#[tokio::test(start_paused = true)]
async fn ask_after_task_deadline_is_not_sent() {
    let system = System::new("deadline");
    let harness = Harness::default();
    let actor = system.spawn("idle", harness.recorder()).await.unwrap();
    let deadline = Deadline::after(Duration::from_millis(50));
    let late = deadline.scope(async {
        let in_time = actor.ask(|reply| Command::Get(1, reply)).await;
        assert!(in_time.is_ok(), "{in_time:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
        actor.ask(|reply| Command::Get(2, reply)).await.unwrap_err()
    });

    let error = late.await;
    assert!(matches!(error, AskError::Expired), "{error:?}");

    settle().await;
    assert_eq!(harness.handled(), [1]);
    assert_eq!(
        system.dead_letter_counts().total(),
        0,
        "the ask should never be queued"
    );
}

#[tokio::test(start_paused = true)]
async fn ask_that_times_out_in_handler_has_unknown_outcome() {
    let (_system, harness, actor, _) = spawn_busy().await;
    harness.release();
    settle().await;

    let error = actor
        .ask(|reply| Command::Block(1, HandlerAction::Reply, reply))
        .timeout(Duration::from_millis(50))
        .await
        .unwrap_err();
    assert!(matches!(error, AskError::Timeout), "{error:?}");
    assert_eq!(error.outcome(), Outcome::Unknown);

    harness.release();
    settle().await;
    assert_eq!(harness.handled(), [0, 1], "a started handler should finish");
}

#[tokio::test(start_paused = true)]
async fn cancelled_queued_ask_is_never_handled() {
    let (system, harness, actor, _) = spawn_busy().await;
    let response = spawn_ask(&actor, |reply| Command::Get(1, reply));
    settle().await;
    response.abort();
    settle().await;
    harness.release();
    settle().await;
    assert_eq!(harness.handled(), [0]);
    assert_eq!(system.dead_letter_counts().expired, 1);
}

#[tokio::test(start_paused = true)]
async fn tell_that_expires_while_queued_is_dropped_and_counted() {
    let (system, harness, actor, mut dead_letters) = spawn_busy().await;
    let timeout = Duration::from_millis(50);
    actor
        .tell(Command::Record(1))
        .deadline(timeout)
        .await
        .unwrap();
    actor.tell(Command::Record(2)).await.unwrap();
    tokio::time::sleep(timeout).await;
    harness.release();
    settle().await;
    assert_eq!(
        harness.handled(),
        [0, 2],
        "a tell without a deadline should not expire"
    );

    let dead_letter = dead_letters.try_recv().unwrap();
    assert!(matches!(dead_letter.reason, DeadLetterReason::Expired));
    assert!(matches!(
        dead_letter.take_message(),
        Some(Command::Record(1))
    ));
    assert_eq!(system.dead_letter_counts().expired, 1);
}

#[tokio::test(start_paused = true)]
async fn tell_within_its_deadline_is_handled() {
    let (system, harness, actor, _) = spawn_busy().await;
    let timeout = Duration::from_millis(50);
    actor
        .tell(Command::Record(1))
        .deadline(timeout)
        .await
        .unwrap();
    harness.release();
    settle().await;
    assert_eq!(harness.handled(), [0, 1]);
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn ask_expires_at_task_deadline() {
    let (_system, _harness, actor, _) = spawn_busy().await;
    let start = tokio::time::Instant::now();
    let deadline = Deadline::after(Duration::from_millis(70));
    let response = deadline.scope(actor.ask(|reply| Command::Get(1, reply)));
    assert!(matches!(response.await, Err(AskError::Expired)));
    assert_eq!(start.elapsed().as_millis(), 70);
}
