//! The stash.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom_resilience::deadline::Deadline;

use crate::stage::{Stage, ms, secs};

enum Msg {
    Number(u32),
    Open,
    Fail,
    Limit(usize),
    Asked(Reply<u32>),
    /// Fails the door once it is open.
    Slam(Reply<u32>),
    /// Answered with the seconds that its asker still waits.
    Patience(Reply<u32>),
    /// Put aside and taken up again in one go; the next time it fails.
    Juggle(Reply<u32>),
    /// Answered at once, with a number put aside.
    Remind(u32, Reply<u32>),
}

/// Puts numbers and asks aside until it is opened; a new instance opens by itself if told so.
struct Door {
    open: bool,
    stage: Stage,
}

impl Actor for Door {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Number(number) if self.open => self.stage.log(number.to_string()),
            Msg::Asked(reply) if self.open => reply.send(7),
            Msg::Slam(_reply) if self.open => return Err(Failure::message("off its hinges")),
            Msg::Patience(reply) if self.open => {
                let left = Deadline::current().map(|deadline| deadline.remaining().as_secs());
                reply.send(left.map_or(0, |secs| secs as u32));
            }
            Msg::Remind(number, reply) => {
                reply.send(number);
                ctx.stash(Msg::Number(number))?;
            }
            Msg::Juggle(_reply) if self.open => return Err(Failure::message("dropped")),
            Msg::Juggle(reply) => {
                ctx.stash(Msg::Juggle(reply))?;
                ctx.unstash_all();
                self.open = true;
            }
            Msg::Open => {
                self.open = true;
                ctx.unstash_all();
            }
            Msg::Fail => return Err(Failure::message("told to")),
            Msg::Limit(limit) => ctx.stash_capacity(limit),
            aside => {
                if ctx.stash(aside).is_err() {
                    self.stage.log(format!("full with {}", ctx.stashed()));
                }
            }
        }
        Ok(())
    }
}

async fn door(system: &System, stage: &Stage, opens: bool) -> ActorRef<Msg> {
    let (stage, mut starts) = (stage.clone(), 0);
    let factory = move || {
        starts += 1;
        Door {
            open: opens && starts > 1,
            stage: stage.clone(),
        }
    };
    system.spawn("door", factory).await.expect("it starts")
}

fn send(door: &ActorRef<Msg>, messages: impl IntoIterator<Item = Msg>) {
    for message in messages {
        door.try_tell(message).expect("room");
    }
}

async fn settle() {
    crate::stage::pass(secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn what_was_put_aside_comes_back_in_order_before_what_is_queued() {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, false).await;
    send(&door, (1..=3).map(Msg::Number));
    send(&door, [Msg::Open, Msg::Number(4), Msg::Number(5)]);
    settle().await;
    assert_eq!(stage.take(), ["1", "2", "3", "4", "5"]);
}

#[tokio::test(start_paused = true)]
async fn a_restart_returns_the_stash_to_the_front_in_order() {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, true).await;
    send(&door, (1..=3).map(Msg::Number));
    send(&door, [Msg::Fail, Msg::Number(4)]);
    settle().await;
    assert_eq!(stage.take(), ["1", "2", "3", "4"]);
    assert_eq!(system.dead_letter_counts().total(), 1, "the poison alone");
}

#[tokio::test(start_paused = true)]
async fn a_restart_that_stashes_again_loses_and_doubles_nothing() {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, false).await;
    for round in 0..4 {
        send(&door, [Msg::Number(round), Msg::Fail]);
    }
    send(&door, [Msg::Open]);
    settle().await;
    assert_eq!(stage.take(), ["0", "1", "2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn the_bound_gives_the_message_back() {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, false).await;
    send(&door, [Msg::Limit(2)]);
    send(&door, (1..=3).map(Msg::Number));
    send(&door, [Msg::Open]);
    settle().await;
    assert_eq!(stage.take(), ["full with 2", "1", "2"]);
    let big = door_of_1024(&system, &stage).await;
    settle().await;
    assert_eq!(stage.take(), ["full with 1024"]);
    big.kill();
}

async fn door_of_1024(system: &System, stage: &Stage) -> ActorRef<Msg> {
    let log = stage.clone();
    let factory = move || Door {
        open: false,
        stage: log.clone(),
    };
    let big = system.spawn("big", factory).await.expect("it starts");
    for number in 0..=1_024 {
        big.tell(Msg::Number(number)).await.expect("room in time");
    }
    big
}

#[tokio::test(start_paused = true)]
async fn at_the_end_the_stash_becomes_dead_letters_in_order() {
    for kill in [false, true] {
        let (system, stage) = (System::new("stash"), Stage::default());
        let mut letters = system.dead_letters(16);
        let door = door(&system, &stage, false).await;
        send(&door, (1..=3).map(Msg::Number));
        settle().await;
        if kill {
            send(&door, [Msg::Number(4)]);
            door.kill();
        } else {
            door.stop();
        }
        door.terminated().await;
        let mut numbers = Vec::new();
        while let Some(letter) = letters.try_recv() {
            match letter.take_message() {
                Some(Msg::Number(number)) => numbers.push(number),
                _ => panic!("not a number: {letter:?}"),
            }
        }
        let expected: &[u32] = if kill { &[1, 2, 3, 4] } else { &[1, 2, 3] };
        assert_eq!(numbers, expected);
        assert_eq!(system.dead_letter_counts().stopped, expected.len() as u64);
        assert_eq!(stage.take(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_ask_put_aside_is_answered_later() {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, true).await;
    let asked = tokio::spawn({
        let door = door.clone();
        async move { door.ask(Msg::Asked).await }
    });
    settle().await;
    send(&door, [Msg::Fail]);
    assert_eq!(asked.await.expect("no panic").expect("an answer"), 7);
}

/// What becomes of an ask that is put aside, and taken up again a second later.
async fn aside(ask: fn(Reply<u32>) -> Msg, timeout: Duration) -> (Result<u32, AskError>, System) {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, false).await;
    let open = async {
        settle().await;
        send(&door, [Msg::Open]);
        settle().await;
    };
    let (asked, ()) = tokio::join!(door.ask(ask).timeout(timeout), open);
    (asked, system)
}

#[tokio::test(start_paused = true)]
async fn the_asker_of_a_message_put_aside_is_told_when_its_handler_fails() {
    let (asked, _system) = aside(Msg::Slam, secs(10)).await;
    assert!(matches!(asked, Err(AskError::Failed(_))), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_an_ask_holds_on_while_it_is_put_aside() {
    let (asked, _system) = aside(Msg::Patience, ms(10_500)).await;
    assert!(matches!(asked, Ok(9)), "{asked:?}");
    let (asked, system) = aside(Msg::Patience, ms(500)).await;
    assert!(matches!(asked, Err(AskError::Timeout)), "{asked:?}");
    assert_eq!(system.dead_letter_counts().expired, 1, "it is not handled");
}

#[tokio::test(start_paused = true)]
async fn what_the_handler_of_an_answered_ask_puts_aside_is_a_message_of_its_own() {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, false).await;
    let asked = door.ask(|reply| Msg::Remind(1, reply)).await;
    assert!(matches!(asked, Ok(1)));
    send(&door, [Msg::Open]);
    settle().await;
    assert_eq!(stage.take(), ["1"]);
}

#[tokio::test(start_paused = true)]
async fn a_narrow_mailbox_takes_the_stash_back_all_the_same() {
    for lanes in [false, true] {
        let (system, stage) = (System::new("stash"), Stage::default());
        let log = stage.clone();
        let factory = move || Door {
            open: false,
            stage: log.clone(),
        };
        let door = system.spawn("door", factory).mailbox(move |m| match lanes {
            false => m.capacity(1),
            true => m
                .capacity(1)
                .priority(2, |m| usize::from(matches!(m, Msg::Number(_)))),
        });
        let door = door.await.expect("it starts");
        for number in 1..=5 {
            door.tell(Msg::Number(number)).await.expect("room in time");
        }
        settle().await;
        door.tell(Msg::Open).await.expect("room");
        door.tell(Msg::Number(6)).await.expect("room");
        settle().await;
        assert_eq!(stage.take(), ["1", "2", "3", "4", "5", "6"]);
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_put_aside_and_taken_up_in_one_go_keeps_what_travels_with_it() {
    let (system, stage) = (System::new("stash"), Stage::default());
    let door = door(&system, &stage, false).await;
    let asked = door.ask(Msg::Juggle).await;
    assert!(matches!(asked, Err(AskError::Failed(_))), "{asked:?}");
}
