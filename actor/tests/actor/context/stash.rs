//! Stashing and unstashing messages.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom_resilience::deadline::Deadline;

use crate::support::{Harness, ms, secs};

enum Msg {
    Number(u32),
    Open,
    Fail,
    SetCapacity(usize),
    Get(Reply<u32>),
    /// Fails the actor if it is open, and is stashed otherwise.
    FailWhenOpen(Reply<u32>),
    /// Replies with the whole seconds left until the ask's deadline.
    GetRemainingSecs(Reply<u32>),
    /// Stashed and unstashed in a single handler call. Fails the actor on its second delivery.
    StashAndUnstash(Reply<u32>),
    /// Replies immediately and stashes a `Number`.
    ReplyAndStash(u32, Reply<u32>),
}

/// Stashes numbers and asks until it receives `Open`. The factory may create it already open.
struct Stasher {
    open: bool,
    harness: Harness,
}

impl Actor for Stasher {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Number(number) if self.open => self.harness.log(number.to_string()),
            Msg::Get(reply) if self.open => reply.send(7),
            Msg::FailWhenOpen(_reply) if self.open => {
                return Err(Failure::message("failed while open"));
            }
            Msg::GetRemainingSecs(reply) if self.open => {
                let remaining = Deadline::current().map(|deadline| deadline.remaining().as_secs());
                reply.send(remaining.map_or(0, |secs| secs as u32));
            }
            Msg::ReplyAndStash(number, reply) => {
                reply.send(number);
                ctx.stash(Msg::Number(number))?;
            }
            Msg::StashAndUnstash(_reply) if self.open => return Err(Failure::message("dropped")),
            Msg::StashAndUnstash(reply) => {
                ctx.stash(Msg::StashAndUnstash(reply))?;
                ctx.unstash_all();
                self.open = true;
            }
            Msg::Open => {
                self.open = true;
                ctx.unstash_all();
            }
            Msg::Fail => return Err(Failure::message("injected failure")),
            Msg::SetCapacity(limit) => ctx.set_stash_capacity(limit),
            other => {
                if ctx.stash(other).is_err() {
                    self.harness.log(format!("full with {}", ctx.stash_len()));
                }
            }
        }

        Ok(())
    }
}

async fn spawn_stasher(system: &System, harness: &Harness, open_on_restart: bool) -> ActorRef<Msg> {
    let harness = harness.clone();
    let mut starts = 0;
    let factory = move || {
        starts += 1;
        Stasher {
            open: open_on_restart && starts > 1,
            harness: harness.clone(),
        }
    };

    system.spawn("door", factory).await.expect("actor starts")
}

fn send(stasher: &ActorRef<Msg>, messages: impl IntoIterator<Item = Msg>) {
    for message in messages {
        stasher.try_tell(message).expect("tell succeeds");
    }
}

async fn settle() {
    crate::support::sleep(secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn unstashed_messages_come_in_order_before_queued_ones() {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, false).await;
    send(&stasher, (1..=3).map(Msg::Number));
    send(&stasher, [Msg::Open, Msg::Number(4), Msg::Number(5)]);
    settle().await;
    assert_eq!(harness.take_log(), ["1", "2", "3", "4", "5"]);
}

#[tokio::test(start_paused = true)]
async fn restart_returns_stash_to_mailbox_front_in_order() {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, true).await;
    send(&stasher, (1..=3).map(Msg::Number));
    send(&stasher, [Msg::Fail, Msg::Number(4)]);
    settle().await;
    assert_eq!(harness.take_log(), ["1", "2", "3", "4"]);
    assert_eq!(
        system.dead_letter_counts().total(),
        1,
        "only `Fail` is lost"
    );
}

#[tokio::test(start_paused = true)]
async fn repeated_restarts_neither_lose_nor_duplicate_stashed_messages() {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, false).await;
    for round in 0..4 {
        send(&stasher, [Msg::Number(round), Msg::Fail]);
    }

    send(&stasher, [Msg::Open]);
    settle().await;
    assert_eq!(harness.take_log(), ["0", "1", "2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn full_stash_returns_the_message() {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, false).await;
    send(&stasher, [Msg::SetCapacity(2)]);
    send(&stasher, (1..=3).map(Msg::Number));
    send(&stasher, [Msg::Open]);
    settle().await;
    assert_eq!(harness.take_log(), ["full with 2", "1", "2"]);

    let big = spawn_overfilled_stasher(&system, &harness).await;
    settle().await;
    assert_eq!(harness.take_log(), ["full with 1024"]);

    big.kill();
}

async fn spawn_overfilled_stasher(system: &System, harness: &Harness) -> ActorRef<Msg> {
    let harness_clone = harness.clone();
    let factory = move || Stasher {
        open: false,
        harness: harness_clone.clone(),
    };

    let big = system.spawn("big", factory).await.expect("actor starts");
    for number in 0..=1_024 {
        big.tell(Msg::Number(number)).await.expect("tell succeeds");
    }

    big
}

#[tokio::test(start_paused = true)]
async fn stash_becomes_dead_letters_in_order_on_termination() {
    for kill in [false, true] {
        let system = System::new("stash");
        let harness = Harness::default();
        let mut dead_letters = system.dead_letters(16);
        let stasher = spawn_stasher(&system, &harness, false).await;
        send(&stasher, (1..=3).map(Msg::Number));
        settle().await;

        if kill {
            send(&stasher, [Msg::Number(4)]);
            stasher.kill();
        } else {
            stasher.stop();
        }

        stasher.terminated().await;
        let mut numbers = Vec::new();
        while let Some(dead_letter) = dead_letters.try_recv() {
            match dead_letter.take_message() {
                Some(Msg::Number(number)) => numbers.push(number),
                _ => panic!("expected a `Number`: {dead_letter:?}"),
            }
        }

        let expected: &[u32] = if kill { &[1, 2, 3, 4] } else { &[1, 2, 3] };
        assert_eq!(numbers, expected);
        assert_eq!(system.dead_letter_counts().stopped, expected.len() as u64);
        assert_eq!(harness.take_log(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn stashed_ask_is_answered_after_restart() {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, true).await;
    let response = tokio::spawn({
        let stasher = stasher.clone();
        async move { stasher.ask(Msg::Get).await }
    });
    settle().await;
    send(&stasher, [Msg::Fail]);
    assert_eq!(response.await.expect("no panic").expect("ask succeeds"), 7);
}

/// Sends an ask that is stashed for one second, and returns its result.
async fn stashed_ask(
    ask: fn(Reply<u32>) -> Msg,
    timeout: Duration,
) -> (Result<u32, AskError>, System) {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, false).await;
    let open = async {
        settle().await;
        send(&stasher, [Msg::Open]);
        settle().await;
    };

    let ask = Deadline::after(timeout).scope(stasher.ask(ask));
    let (response, ()) = tokio::join!(ask, open);
    (response, system)
}

#[tokio::test(start_paused = true)]
async fn stashed_ask_fails_when_its_handler_fails() {
    let (response, _system) = stashed_ask(Msg::FailWhenOpen, secs(10)).await;
    assert!(matches!(response, Err(AskError::Failed(_))), "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn stashed_ask_keeps_its_deadline() {
    let (response, _system) = stashed_ask(Msg::GetRemainingSecs, ms(10_500)).await;
    assert!(matches!(response, Ok(9)), "{response:?}");

    let (response, system) = stashed_ask(Msg::GetRemainingSecs, ms(500)).await;
    assert!(matches!(response, Err(AskError::Timeout)), "{response:?}");
    assert_eq!(
        system.dead_letter_counts().expired,
        1,
        "the ask should expire"
    );
}

#[tokio::test(start_paused = true)]
async fn message_stashed_after_replying_is_independent_of_the_ask() {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, false).await;
    let response = stasher.ask(|reply| Msg::ReplyAndStash(1, reply)).await;
    assert!(matches!(response, Ok(1)));

    send(&stasher, [Msg::Open]);
    settle().await;
    assert_eq!(harness.take_log(), ["1"]);
}

#[tokio::test(start_paused = true)]
async fn unstash_may_exceed_mailbox_capacity() {
    for lanes in [false, true] {
        let system = System::new("stash");
        let harness = Harness::default();
        let harness_clone = harness.clone();
        let factory = move || Stasher {
            open: false,
            harness: harness_clone.clone(),
        };

        let stasher = system.spawn("door", factory).mailbox(move |m| match lanes {
            false => m.capacity(1),
            true => m
                .capacity(1)
                .priority(2, |m| usize::from(matches!(m, Msg::Number(_)))),
        });

        let stasher = stasher.await.expect("actor starts");
        for number in 1..=5 {
            stasher
                .tell(Msg::Number(number))
                .await
                .expect("tell succeeds");
        }

        settle().await;
        stasher.tell(Msg::Open).await.expect("tell succeeds");
        stasher.tell(Msg::Number(6)).await.expect("tell succeeds");
        settle().await;
        assert_eq!(harness.take_log(), ["1", "2", "3", "4", "5", "6"]);
    }
}

#[tokio::test(start_paused = true)]
async fn stash_and_unstash_in_one_handler_keeps_ask_metadata() {
    let system = System::new("stash");
    let harness = Harness::default();
    let stasher = spawn_stasher(&system, &harness, false).await;
    let response = stasher.ask(Msg::StashAndUnstash).await;
    assert!(matches!(response, Err(AskError::Failed(_))), "{response:?}");
}
