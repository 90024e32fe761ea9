//! Stopping or killing an actor during its restart backoff.

use std::time::Duration;

use greenroom::DeadLetterReason;
use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use greenroom_resilience::backoff::{Backoff, Jitter};
use tokio::time::Instant;

use crate::delivery::scenario::{AskHandle, spawn_ask};
use crate::support::{Command, Harness, settle};

/// Returns an actor that has just begun a backoff of 60 s, with two tells and an ask queued.
async fn setup() -> (System, Harness, ActorRef<Command>, AskHandle) {
    let delay = Duration::from_secs(60);
    let backoff = Backoff::exponential(delay..=delay).jitter(Jitter::None);
    let strategy = Strategy::one_for_one().backoff(backoff);
    let system = System::builder("waiting").supervision(strategy).build();

    let harness = Harness::default();
    let actor = system.spawn("actor", harness.recorder()).await.unwrap();
    for message in [Command::Fail, Command::Record(1), Command::Record(2)] {
        actor.try_tell(message).unwrap();
    }

    let response = spawn_ask(&actor, |reply| Command::Get(3, reply));
    settle().await;
    assert!(
        !response.is_finished(),
        "the ask should wait for the restart"
    );

    (system, harness, actor, response)
}

#[tokio::test(start_paused = true)]
async fn stop_during_backoff_hands_queued_messages_to_a_new_instance() {
    let (system, harness, actor, response) = setup().await;
    let start = Instant::now();
    actor.stop();

    let later = actor.try_tell(Command::Record(4));
    assert!(matches!(
        later,
        Err(TrySendError::Stopped(Command::Record(4)))
    ));

    // The backoff is cut to a fiftieth of the grace period.
    let (result, finished_at) = response.await.unwrap();
    assert!(matches!(result, Ok(3)), "{result:?}");
    assert!(finished_at - start < Duration::from_millis(105));

    assert!(matches!(actor.terminated().await, StopReason::Stopped));
    assert_eq!(harness.handled(), [1, 2, 3]);
    assert_eq!(system.dead_letter_counts().total(), 1);
}

#[tokio::test(start_paused = true)]
async fn kill_during_backoff_dead_letters_queued_messages() {
    let (system, harness, actor, response) = setup().await;
    let mut dead_letters = system.dead_letters(10);
    let start = Instant::now();
    actor.kill();

    let later = actor.try_tell(Command::Record(4));
    assert!(matches!(
        later,
        Err(TrySendError::Stopped(Command::Record(4)))
    ));

    let (result, finished_at) = response.await.unwrap();
    assert!(matches!(result, Err(AskError::Stopped)), "{result:?}");
    assert!(
        finished_at - start < Duration::from_millis(5),
        "should fail at once"
    );
    assert!(matches!(actor.terminated().await, StopReason::Killed));

    for number in 1..4 {
        let dead_letter = dead_letters.try_recv().unwrap();
        assert!(matches!(dead_letter.reason, DeadLetterReason::Stopped));
        assert_eq!(
            dead_letter.take_message::<Command>().unwrap().number(),
            number
        );
    }

    assert!(dead_letters.try_recv().is_none());
    assert!(harness.handled().is_empty());
}
