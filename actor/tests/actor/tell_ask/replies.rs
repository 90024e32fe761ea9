//! Replies that are retained, forwarded, dropped or lost with their handler.

use std::time::Duration;

use greenroom::prelude::*;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::support::{Command, Harness, exec, exec_sync, settle};
use crate::tell_ask::worker::spawn;

fn spawn_ask(
    actor: &ActorRef<Command>,
    make_message: impl FnOnce(Reply<u32>) -> Command + Send + 'static,
) -> JoinHandle<Result<u32, AskError>> {
    let actor = actor.clone();
    tokio::spawn(async move { actor.ask(make_message).await })
}

/// Returns a command whose handler passes `reply` to `peer`, which answers with 77.
fn forward(peer: ActorRef<Command>, reply: Reply<u32>) -> Command {
    exec(move |_| {
        Box::pin(async move {
            let sent = peer.tell(Command::Get(77, reply)).await;
            Ok(sent.map_err(|error| error.without_message())?)
        })
    })
}

fn fail_with_reply(reply: Reply<u32>) -> Command {
    exec_sync(move |_| {
        let _held = reply;
        Err(Failure::message("handler error"))
    })
}

fn panic_with_reply(reply: Reply<u32>) -> Command {
    exec_sync(move |_| {
        let _held = reply;
        panic!("handler panic")
    })
}

async fn setup() -> (System, Harness, ActorRef<Command>) {
    let system = System::new("answers");
    let harness = Harness::default();
    let actor = spawn(&system, "actor", &harness, 8).await;
    (system, harness, actor)
}

#[tokio::test(start_paused = true)]
async fn retained_reply_can_be_answered_later() {
    let (_system, _, actor) = setup().await;
    let response = spawn_ask(&actor, Command::RetainReply);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!response.is_finished());

    actor.try_tell(Command::SendRetained(5)).unwrap();
    assert!(matches!(response.await.unwrap(), Ok(5)));
}

#[tokio::test(start_paused = true)]
async fn unanswered_retained_reply_times_out() {
    let (_system, _, actor) = setup().await;
    let start = Instant::now();
    let response = spawn_ask(&actor, Command::RetainReply).await.unwrap();
    assert!(matches!(response, Err(AskError::Timeout)), "{response:?}");
    assert_eq!(start.elapsed(), Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn retained_reply_is_dropped_with_its_instance() {
    let (_system, _, actor) = setup().await;
    let retained = spawn_ask(&actor, Command::RetainReply);
    settle().await;

    let start = Instant::now();
    assert!(matches!(
        spawn_ask(&actor, panic_with_reply).await.unwrap(),
        Err(AskError::Failed(_))
    ));
    assert!(matches!(retained.await.unwrap(), Err(AskError::NoReply)));
    assert!(start.elapsed() < Duration::from_millis(2));
}

#[tokio::test(start_paused = true)]
async fn forwarded_reply_is_answered_by_another_actor() {
    let (system, harness, actor) = setup().await;
    let other = spawn(&system, "other", &harness, 8).await;
    let response = spawn_ask(&actor, move |reply| forward(other, reply));
    assert!(matches!(response.await.unwrap(), Ok(77)));
}

#[tokio::test(start_paused = true)]
async fn forwarding_reply_to_stopped_actor_fails_the_ask() {
    let (system, harness, actor) = setup().await;
    let other = spawn(&system, "other", &harness, 8).await;
    other.kill();
    other.terminated().await;

    let response = spawn_ask(&actor, move |reply| forward(other, reply));
    assert!(matches!(response.await.unwrap(), Err(AskError::Failed(_))));
}

#[tokio::test(start_paused = true)]
async fn dropped_reply_fails_ask_immediately_and_handler_continues() {
    let (_system, _, actor) = setup().await;
    let progress = Harness::default();
    let handler_progress = progress.clone();
    let drop_reply = move |reply: Reply<u32>| {
        exec(move |_| {
            Box::pin(async move {
                drop(reply);
                tokio::time::sleep(Duration::from_secs(1)).await;
                handler_progress.log("continued");
                Ok(())
            })
        })
    };

    let start = Instant::now();
    let response = spawn_ask(&actor, drop_reply).await.unwrap();
    assert!(matches!(response, Err(AskError::NoReply)), "{response:?}");
    assert!(start.elapsed().is_zero());

    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(progress.take_log(), ["continued"]);
}

#[tokio::test(start_paused = true)]
async fn reply_dropped_by_failing_handler_reports_the_failure() {
    let (_system, _, actor) = setup().await;
    let response = spawn_ask(&actor, fail_with_reply).await.unwrap();
    assert!(matches!(&response, Err(AskError::Failed(f)) if f.to_string() == "handler error"));

    let response = spawn_ask(&actor, panic_with_reply).await.unwrap();
    assert!(
        matches!(&response, Err(AskError::Failed(f)) if f.to_string().contains("handler panic"))
    );
}

#[tokio::test(start_paused = true)]
async fn try_send_returns_the_value_after_ask_timed_out() {
    let (system, _, _) = setup().await;
    let (reply_tx, reply_rx) = tokio::sync::oneshot::channel();
    let mut reply_tx = Some(reply_tx);
    let spawn = system.spawn("late", move || ReplyForwarder(reply_tx.take()));
    let forwarder = spawn.await.unwrap();
    let response = forwarder
        .ask(|reply| reply)
        .timeout(Duration::from_millis(10));
    assert!(matches!(response.await, Err(AskError::Timeout)));

    let reply: Reply<u32> = reply_rx.await.unwrap();
    assert!(!reply.is_awaited());
    assert_eq!(reply.try_send(9), Err(9));
}

/// Passes its first `Reply` to the test.
struct ReplyForwarder(Option<tokio::sync::oneshot::Sender<Reply<u32>>>);

impl Actor for ReplyForwarder {
    type Msg = Reply<u32>;

    async fn handle(&mut self, reply: Reply<u32>, _ctx: &mut Context<Self>) -> ActorResult {
        if let Some(reply_tx) = self.0.take() {
            drop(reply_tx.send(reply));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn reply_is_closed_when_the_ask_is_cancelled() {
    let (system, _, _) = setup().await;
    let (reply_tx, reply_rx) = tokio::sync::oneshot::channel();
    let mut reply_tx = Some(reply_tx);
    let forwarder = system
        .spawn("late", move || ReplyForwarder(reply_tx.take()))
        .await
        .unwrap();
    let response = tokio::spawn(async move { forwarder.ask(|reply| reply).await });
    let reply: Reply<u32> = reply_rx.await.unwrap();
    assert!(reply.is_awaited());

    response.abort();
    settle().await;
    assert!(!reply.is_awaited());
}
