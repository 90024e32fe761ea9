//! Behavior that the conformance suite cannot observe, compared with dactor's own test runtime.

use std::time::Duration;

use dactor::{
    Actor, ActorContext, ActorError, ActorRef, CancellationToken, ErrorAction, Handler, Message,
    RuntimeError, TestRuntime, async_trait,
};
use greenroom::System;

use crate::adapter::spawn;

struct Log {
    entries: Vec<u32>,
    on_error: ErrorAction,
}

impl Actor for Log {
    type Args = ErrorAction;
    type Deps = ();

    fn create(on_error: ErrorAction, (): ()) -> Self {
        Self {
            entries: Vec::new(),
            on_error,
        }
    }

    fn on_error(&mut self, _: &ActorError) -> ErrorAction {
        self.on_error
    }
}

enum Command {
    Append(u32),
    Sleep(Duration),
    Panic,
}

impl Message for Command {
    type Reply = ();
}

#[async_trait]
impl Handler<Command> for Log {
    async fn handle(&mut self, command: Command, _: &mut ActorContext) {
        match command {
            Command::Append(entry) => self.entries.push(entry),
            Command::Sleep(duration) => tokio::time::sleep(duration).await,
            Command::Panic => panic!("deliberate panic"),
        }
    }
}

struct Read;

impl Message for Read {
    type Reply = Vec<u32>;
}

#[async_trait]
impl Handler<Read> for Log {
    async fn handle(&mut self, _: Read, _: &mut ActorContext) -> Vec<u32> {
        self.entries.clone()
    }
}

/// Runs the expression with a new `Log` on Greenroom, then on dactor, and returns both results.
macro_rules! on_both {
    ($on_error:expr, |$log:ident| $scenario:expr) => {{
        let system = System::new("dactor");
        let $log = spawn::<Log>(&system, "log", $on_error).await.unwrap();
        let greenroom = $scenario;
        let runtime = TestRuntime::new();
        let $log = runtime.spawn::<Log>("log", $on_error).await.unwrap();
        (greenroom, $scenario)
    }};
}

#[tokio::test(start_paused = true)]
async fn queued_tells_and_asks_keep_their_order() {
    let (greenroom, dactor) = on_both!(ErrorAction::Stop, |log| {
        let mut replies = Vec::new();
        for pair in 0..300 {
            replies.push(log.ask(Command::Append(2 * pair), None).unwrap());
            log.tell(Command::Append(2 * pair + 1)).unwrap();
        }
        futures::future::try_join_all(replies).await.unwrap();
        log.ask(Read, None).unwrap().await.unwrap()
    });
    assert_eq!(greenroom, Vec::from_iter(0..600));
    assert_eq!(dactor, greenroom);
}

#[tokio::test(start_paused = true)]
async fn ask_that_is_canceled_in_the_mailbox_is_not_handled() {
    let (greenroom, dactor) = on_both!(ErrorAction::Stop, |log| {
        log.tell(Command::Sleep(Duration::from_secs(1))).unwrap();
        let token = CancellationToken::new();
        let reply = log.ask(Command::Append(1), Some(token.clone())).unwrap();
        log.tell(Command::Append(2)).unwrap();
        token.cancel();
        assert!(matches!(reply.await, Err(RuntimeError::Cancelled)));
        log.ask(Read, None).unwrap().await.unwrap()
    });
    assert_eq!(greenroom, [2]);
    assert_eq!(dactor, greenroom);
}

#[tokio::test(start_paused = true)]
async fn only_greenroom_replaces_an_instance_that_panicked() {
    for (on_error, greenroom, dactor) in [
        (ErrorAction::Resume, Some(vec![2]), Some(vec![1, 2])),
        (ErrorAction::Restart, Some(vec![2]), Some(vec![1, 2])),
        (ErrorAction::Stop, None, None),
    ] {
        let entries = on_both!(on_error, |log| {
            log.tell(Command::Append(1)).unwrap();
            log.tell(Command::Panic).unwrap();
            log.tell(Command::Append(2)).unwrap();
            log.ask(Read, None).unwrap().await.ok()
        });
        assert_eq!(entries, (greenroom, dactor), "with {on_error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_greenroom_bounds_the_default_mailbox() {
    let accepted = on_both!(ErrorAction::Stop, |log| {
        let sent = (0..2_000).map(|entry| log.tell(Command::Append(entry)));
        sent.filter(Result::is_ok).count()
    });
    assert_eq!(accepted, (1_024, 2_000));
}

#[tokio::test(start_paused = true)]
async fn only_greenroom_times_out_an_ask() {
    let (greenroom, dactor) = on_both!(ErrorAction::Stop, |log| {
        let slow = Command::Sleep(2 * greenroom::DEFAULT_TIMEOUT);
        log.ask(slow, None).unwrap().await
    });
    assert!(matches!(greenroom, Err(RuntimeError::Timeout)));

    dactor.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_greenroom_refuses_messages_while_stopping() {
    let is_refused = on_both!(ErrorAction::Stop, |log| {
        let queued = log.ask(Read, None).unwrap();
        log.stop();
        let late = log.tell(Command::Append(1));
        queued.await.unwrap();
        late.is_err()
    });
    assert_eq!(is_refused, (true, false));
}
