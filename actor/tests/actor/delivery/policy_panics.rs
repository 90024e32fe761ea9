//! Panics in mailbox policy closures: the message is returned and the mailbox keeps working.

use greenroom::prelude::*;
use greenroom::{MailboxConfig, Outcome};

use crate::delivery::scenario::spawn_ask;
use crate::support::{Command, HandlerAction, Harness, settle};

/// The message number that makes every policy closure panic.
const POISON: u32 = 13;

fn panic_on_poison(msg: &Command) -> usize {
    assert!(msg.number() != POISON, "injected panic");
    0
}

type Configure = fn(MailboxConfig<Command>) -> MailboxConfig<Command>;

const POLICIES: [(&str, Configure); 3] = [
    ("priority", |m| m.priority(2, panic_on_poison)),
    ("bytes", |m| m.max_bytes(1_000, panic_on_poison)),
    ("coalesce", |m| {
        m.coalesce(|msg| (panic_on_poison(msg) > 0).then_some(1_u64))
    }),
];

#[tokio::test(start_paused = true)]
async fn policy_panic_returns_policy_error_for_tell_and_ask() {
    for (name, configure) in POLICIES {
        let system = System::new("policies");
        let harness = Harness::default();
        let actor = system.spawn("actor", harness.recorder()).mailbox(configure);
        let actor = actor.await.unwrap();
        let sent = actor.tell(Command::Record(POISON)).await;
        assert!(
            matches!(sent, Err(SendError::Unprocessable(Command::Record(POISON)))),
            "{name}"
        );

        let sent = actor.try_tell(Command::Record(POISON));
        assert!(
            matches!(
                sent,
                Err(TrySendError::Unprocessable(Command::Record(POISON)))
            ),
            "{name}"
        );

        let response = actor.ask(|reply| Command::Get(POISON, reply)).await;
        let Err(error @ AskError::Unprocessable) = response else {
            panic!("{name}: {response:?}")
        };

        assert_eq!(error.outcome(), Outcome::Refused);
        assert!(
            matches!(actor.ask(|reply| Command::Get(1, reply)).await, Ok(1)),
            "{name}"
        );
        assert_eq!(harness.handled(), [1], "{name}");
        assert_eq!(
            system.dead_letter_counts().total(),
            0,
            "{name}: every message should be returned to its sender"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn policy_panic_returns_waiting_message_and_frees_the_slot() {
    for (name, configure) in POLICIES {
        let system = System::new("policies");
        let harness = Harness::default();
        let actor = system.spawn("actor", harness.recorder());
        let actor = actor
            .mailbox(move |m| configure(m.capacity(1)))
            .await
            .unwrap();
        drop(spawn_ask(&actor, |reply| {
            Command::Block(0, HandlerAction::Reply, reply)
        }));

        settle().await;
        actor.try_tell(Command::Record(1)).unwrap();
        let bad = actor.clone();
        let good = actor.clone();
        let bad = tokio::spawn(async move { bad.tell(Command::Record(POISON)).await });
        settle().await;

        let good = tokio::spawn(async move { good.tell(Command::Record(2)).await });
        settle().await;
        harness.release();
        assert!(
            matches!(bad.await.unwrap(), Err(SendError::Unprocessable(_))),
            "{name}"
        );
        assert!(good.await.unwrap().is_ok(), "{name}");

        settle().await;
        assert_eq!(harness.handled(), [0, 1, 2], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn panic_in_mailbox_config_fails_the_spawn() {
    let system = System::new("policies");
    let harness = Harness::default();
    let spawn = system.spawn("actor", harness.recorder());
    let refused = spawn.mailbox(|_| panic!("injected config panic")).await;
    assert!(matches!(refused, Err(SpawnError::Failed(_))), "{refused:?}");

    let spawned = system.spawn("actor", harness.recorder()).await;
    assert!(spawned.is_ok(), "the name should have been released");
}
