//! Dead letters are counted and streamed, and carry their message if it still exists.

use futures::StreamExt;
use greenroom::prelude::*;
use greenroom::{DeadLetterCounts, DeadLetterReason};

use crate::support::{Command, Harness, settle};
use crate::tell_ask::worker::{spawn, spawn_full};

/// Kills a blocked actor that has `count` messages queued.
async fn kill_with_queued(system: &System, name: &str, count: u32) {
    let harness = Harness::default();
    let actor = spawn(system, name, &harness, 100).await;
    actor.try_tell(Command::Wait).unwrap();
    settle().await;
    (0..count).for_each(|number| actor.try_tell(Command::Record(number)).unwrap());
    actor.kill();
    actor.terminated().await;
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_counted_by_reason_without_a_subscriber() {
    let system = System::new("letters");
    kill_with_queued(&system, "actor", 5).await;
    let mut expected = DeadLetterCounts::default();
    expected.stopped = 5;
    expected.killed = 1;
    assert_eq!(system.dead_letter_counts(), expected);
    assert_eq!(expected.total(), 6);
}

#[tokio::test(start_paused = true)]
async fn all_subscribers_see_a_dead_letter_but_one_takes_its_message() {
    let system = System::new("letters");
    let mut one = system.dead_letters(10);
    let mut two = system.dead_letters(10);
    kill_with_queued(&system, "actor", 1).await;

    let killed = one.next().await.unwrap();
    assert!(matches!(killed.reason, DeadLetterReason::Killed));
    assert!(
        killed.take_message::<Command>().is_none(),
        "the message should be dropped with its handler"
    );

    let dead_letter = one.recv().await.unwrap();
    assert_eq!(dead_letter.target.as_str(), "/user/actor");
    assert!(dead_letter.message_type.ends_with("support::Command"));
    assert!(dead_letter.take_message::<u8>().is_none(), "wrong type");
    assert!(matches!(
        dead_letter.take_message(),
        Some(Command::Record(0))
    ));

    drop(two.recv().await.unwrap());
    let same = two.recv().await.unwrap();
    assert!(same.take_message::<Command>().is_none(), "already taken");
    assert!(two.try_recv().is_none());
}

#[tokio::test(start_paused = true)]
async fn full_subscription_counts_missed_dead_letters() {
    let system = System::new("letters");
    let mut dead_letters = system.dead_letters(2);
    kill_with_queued(&system, "actor", 5).await;
    assert_eq!(dead_letters.missed(), 4);
    assert!(dead_letters.try_recv().is_some() && dead_letters.try_recv().is_some());
    assert!(dead_letters.try_recv().is_none());
    assert_eq!(system.dead_letter_counts().total(), 6);

    kill_with_queued(&system, "second", 0).await;
    assert!(
        dead_letters.try_recv().is_some(),
        "capacity should be free again"
    );
}

#[tokio::test(start_paused = true)]
async fn dropped_subscription_does_not_affect_others() {
    let system = System::new("letters");
    drop(system.dead_letters(1));
    let mut other = system.dead_letters(10);
    kill_with_queued(&system, "actor", 1).await;
    assert!(other.try_recv().is_some());
    assert_eq!(other.missed(), 0);
}

#[tokio::test(start_paused = true)]
async fn dead_letter_stream_ends_with_its_system() {
    let system = System::new("letters");
    let mut dead_letters = system.dead_letters(1);
    system.shutdown().await.unwrap();
    drop(system);
    settle().await;
    assert!(dead_letters.recv().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn message_returned_to_sender_is_not_a_dead_letter() {
    let system = System::new("letters");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    assert!(matches!(
        actor.try_tell(Command::Record(1)),
        Err(TrySendError::Full(_))
    ));
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn subscription_accepts_maximum_capacity() {
    let system = System::new("letters");
    let mut dead_letters = system.dead_letters(usize::MAX);
    kill_with_queued(&system, "actor", 1).await;
    assert!(dead_letters.try_recv().is_some());
}
