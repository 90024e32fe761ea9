//! The result that senders, askers and displaced askers get under each overflow policy.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{DeadLetterReason, DeadLetters};

use crate::delivery::scenario::{AskHandle, spawn_ask};
use crate::support::{Command, HandlerAction, Harness, settle};

struct FullMailbox {
    system: System,
    harness: Harness,
    actor: ActorRef<Command>,
    dead_letters: DeadLetters,
    /// The ask that fills the mailbox.
    queued: AskHandle,
}

/// Spawns a blocked actor whose single mailbox slot is occupied by an ask.
async fn full_mailbox(overflow: Overflow) -> FullMailbox {
    let system = System::new("overflow");
    let dead_letters = system.dead_letters(10);

    let harness = Harness::default();
    let actor = system
        .spawn("full", harness.recorder())
        .mailbox(move |m| m.capacity(1).overflow(overflow))
        .await
        .unwrap();
    drop(spawn_ask(&actor, |reply| {
        Command::Block(0, HandlerAction::Reply, reply)
    }));

    settle().await;
    let queued = spawn_ask(&actor, |reply| Command::Get(1, reply));
    settle().await;

    FullMailbox {
        system,
        harness,
        actor,
        dead_letters,
        queued,
    }
}

impl FullMailbox {
    /// Unblocks the actor and returns the numbers of the messages that it handled.
    async fn drain(&self) -> Vec<u32> {
        self.harness.release();
        settle().await;
        self.harness.handled()
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_tell_returns_its_message_on_timeout() {
    let full = full_mailbox(Overflow::Wait).await;
    let sent = full
        .actor
        .tell(Command::Record(2))
        .timeout(Duration::from_millis(10));
    assert!(matches!(
        sent.await,
        Err(SendError::Timeout(Command::Record(2)))
    ));
    assert_eq!(full.drain().await, [0, 1]);
    assert!(matches!(full.queued.await.unwrap().0, Ok(1)));
    assert_eq!(full.system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn waiting_tell_and_ask_proceed_when_capacity_frees_up() {
    let full = full_mailbox(Overflow::Wait).await;
    let actor = full.actor.clone();
    let asker = full.actor.clone();
    let sent = tokio::spawn(async move { actor.tell(Command::Record(2)).await.is_ok() });
    settle().await;

    let response = tokio::spawn(async move { asker.ask(|reply| Command::Get(3, reply)).await });
    settle().await;
    assert_eq!(full.drain().await, [0, 1, 2, 3]);
    assert!(sent.await.unwrap());
    assert!(matches!(response.await.unwrap(), Ok(3)));
}

#[tokio::test(start_paused = true)]
async fn ask_that_times_out_waiting_for_capacity_returns_full() {
    let full = full_mailbox(Overflow::Wait).await;
    let response = full.actor.ask(|reply| Command::Get(2, reply));
    let response = response.timeout(Duration::from_millis(10)).await;
    assert!(matches!(response, Err(AskError::Full)), "{response:?}");
    assert_eq!(full.drain().await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn try_tell_returns_full_immediately() {
    let full = full_mailbox(Overflow::Wait).await;
    let sent = full.actor.try_tell(Command::Record(2));
    assert!(matches!(sent, Err(TrySendError::Full(Command::Record(2)))));
}

#[tokio::test(start_paused = true)]
async fn reject_returns_full_immediately_for_tell_and_ask() {
    let full = full_mailbox(Overflow::Reject).await;
    let start = tokio::time::Instant::now();
    let sent = full.actor.tell(Command::Record(2)).await;
    assert!(matches!(sent, Err(SendError::Full(Command::Record(2)))));

    let sent = full.actor.try_tell(Command::Record(2));
    assert!(matches!(sent, Err(TrySendError::Full(Command::Record(2)))));

    let response = full.actor.ask(|reply| Command::Get(2, reply)).await;
    assert!(matches!(response, Err(AskError::Full)));
    assert!(start.elapsed().is_zero());
    assert_eq!(full.drain().await, [0, 1]);
    assert_eq!(full.system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn drop_newest_drops_the_new_tell_or_ask() {
    let mut full = full_mailbox(Overflow::DropNewest).await;
    assert!(full.actor.tell(Command::Record(2)).await.is_ok());
    assert!(full.actor.try_tell(Command::Record(3)).is_ok());

    let response = full.actor.ask(|reply| Command::Get(4, reply)).await;
    assert!(matches!(response, Err(AskError::Full)), "{response:?}");
    assert_eq!(full.drain().await, [0, 1]);

    for number in [2, 3, 4] {
        let dead_letter = full.dead_letters.try_recv().unwrap();
        assert!(matches!(dead_letter.reason, DeadLetterReason::Overflow));
        assert_eq!(
            dead_letter.take_message::<Command>().unwrap().number(),
            number
        );
    }

    assert_eq!(full.system.dead_letter_counts().overflow, 3);
}

#[tokio::test(start_paused = true)]
async fn drop_oldest_fails_the_displaced_ask() {
    let mut full = full_mailbox(Overflow::DropOldest).await;
    assert!(full.actor.tell(Command::Record(2)).await.is_ok());

    let displaced = full.queued.await.unwrap().0;
    assert!(
        matches!(displaced, Err(AskError::Displaced)),
        "{displaced:?}"
    );

    let dead_letter = full.dead_letters.try_recv().unwrap();
    assert!(matches!(dead_letter.reason, DeadLetterReason::Displaced));
    assert_eq!(dead_letter.variant, "Get");

    full.harness.release();
    settle().await;
    assert_eq!(full.harness.handled(), [0, 2]);
    assert_eq!(full.system.dead_letter_counts().displaced, 1);
}

#[tokio::test(start_paused = true)]
async fn drop_oldest_accepts_and_answers_a_new_ask() {
    let full = full_mailbox(Overflow::DropOldest).await;
    let response = spawn_ask(&full.actor, |reply| Command::Get(2, reply));
    settle().await;
    assert_eq!(full.drain().await, [0, 2]);
    assert!(matches!(response.await.unwrap().0, Ok(2)));
}

#[tokio::test(start_paused = true)]
async fn coalesced_ask_is_displaced() {
    let system = System::new("coalesce");
    let harness = Harness::default();
    let actor = system
        .spawn("actor", harness.recorder())
        .mailbox(|m| m.coalesce(|msg: &Command| matches!(msg, Command::Get(..)).then_some(1u64)))
        .await
        .unwrap();
    drop(spawn_ask(&actor, |reply| {
        Command::Block(0, HandlerAction::Reply, reply)
    }));

    settle().await;
    let first = spawn_ask(&actor, |reply| Command::Get(1, reply));
    settle().await;

    let second = spawn_ask(&actor, |reply| Command::Get(2, reply));
    settle().await;
    assert!(matches!(first.await.unwrap().0, Err(AskError::Displaced)));

    harness.release();
    assert!(matches!(second.await.unwrap().0, Ok(2)));
    assert_eq!(system.dead_letter_counts().displaced, 1);
}
