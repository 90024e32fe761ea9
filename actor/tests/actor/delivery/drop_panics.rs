//! Messages and replies with side effects in `Drop`, and panics in user code outside of handlers.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use tokio::time::Instant;

use crate::support::settle;

/// Panics when dropped if the flag is `true`.
struct PanicOnDrop(bool);

impl Drop for PanicOnDrop {
    fn drop(&mut self) {
        if self.0 && !std::thread::panicking() {
            panic!("injected drop panic");
        }
    }
}

enum Msg {
    PanicOnDrop(#[expect(dead_code, reason = "only dropped, never read")] PanicOnDrop),
    Ping(Reply<u32>),
    Hang(PanicOnDrop, Reply<u32>),
    Watch(ActorRef<Self>),
    /// Sends a message to the receiving actor when dropped.
    SendOnDrop(#[expect(dead_code, reason = "only dropped, never read")] SendOnDrop),
    PanicInDescribe(#[expect(dead_code, reason = "never handled")] Reply<u32>),
    /// Moves the reply to another task, which drops it while the handler is still running.
    DropReplyElsewhere(Reply<u32>),
}

/// The actor to send to on drop, and a count of the messages that its mailbox accepted.
struct SendOnDrop(ActorRef<Msg>, Arc<AtomicU64>);

impl Drop for SendOnDrop {
    fn drop(&mut self) {
        // This may run while the mailbox is full or closed, and would deadlock if the runtime
        // dropped messages while holding the mailbox lock.
        let sent = self.0.try_tell(Msg::PanicOnDrop(PanicOnDrop(false)));
        self.1.fetch_add(u64::from(sent.is_ok()), Relaxed);
    }
}

struct Handler;

impl Actor for Handler {
    type Msg = Msg;

    async fn handle(&mut self, msg: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            Msg::Ping(reply) => reply.send(1),
            Msg::Hang(guard, reply) => {
                std::future::pending::<()>().await;
                drop((guard, reply));
            }
            Msg::Watch(other) => ctx.watch_with(&other, Msg::PanicOnDrop(PanicOnDrop(true))),
            Msg::DropReplyElsewhere(reply) => {
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    drop(reply);
                });
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            Msg::PanicOnDrop(_) | Msg::SendOnDrop(_) | Msg::PanicInDescribe(_) => {}
        }

        Ok(())
    }

    fn describe(message: &Msg) -> &'static str {
        match message {
            Msg::PanicInDescribe(_) => panic!("injected describe panic"),
            _ => "message",
        }
    }
}

async fn setup(capacity: usize) -> (System, ActorRef<Msg>) {
    let system = System::builder("drops")
        .stop_grace(Duration::from_secs(1))
        .build();
    let actor = system
        .spawn("actor", || Handler)
        .mailbox(move |m| m.capacity(capacity).overflow(Overflow::DropOldest));
    let actor = actor.await.unwrap();
    (system, actor)
}

async fn responds(actor: &ActorRef<Msg>) -> bool {
    matches!(actor.ask(Msg::Ping).await, Ok(1))
}

#[tokio::test(start_paused = true)]
async fn message_drop_panic_in_handler_fails_the_actor() {
    let (system, actor) = setup(8).await;
    actor.try_tell(Msg::PanicOnDrop(PanicOnDrop(true))).unwrap();
    assert!(responds(&actor).await);
    assert_eq!(system.dead_letter_counts().failed, 1);
}

#[tokio::test(start_paused = true)]
async fn drop_panic_of_displaced_message_does_not_reach_sender() {
    let (system, actor) = setup(1).await;
    actor.try_tell(Msg::PanicOnDrop(PanicOnDrop(true))).unwrap();
    actor
        .try_tell(Msg::PanicOnDrop(PanicOnDrop(false)))
        .unwrap();
    assert_eq!(system.dead_letter_counts().displaced, 1);
    assert!(responds(&actor).await);
}

#[tokio::test(start_paused = true)]
async fn message_drop_panics_do_not_prevent_termination() {
    let (system, actor) = setup(8).await;
    let response = tokio::spawn({
        let actor = actor.clone();
        async move { actor.ask(|reply| Msg::Hang(PanicOnDrop(true), reply)).await }
    });
    settle().await;

    for _ in 0..3 {
        actor.try_tell(Msg::PanicOnDrop(PanicOnDrop(true))).unwrap();
    }

    actor.kill();
    assert!(matches!(actor.terminated().await, StopReason::Killed));
    assert!(response.await.unwrap().is_err());
    assert_eq!(system.dead_letter_counts().stopped, 3);

    system.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn watch_message_drop_panic_does_not_prevent_termination() {
    let (system, watcher) = setup(8).await;
    let other = system.spawn("other", || Handler).await.unwrap();
    let third = system.spawn("third", || Handler).await.unwrap();
    watcher.try_tell(Msg::Watch(other.clone())).unwrap();
    watcher.try_tell(Msg::Watch(third)).unwrap();
    settle().await;
    watcher.stop();

    let terminated = tokio::time::timeout(Duration::from_secs(60), watcher.terminated()).await;
    assert!(
        matches!(terminated, Ok(StopReason::Stopped)),
        "{terminated:?}"
    );

    system.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn watch_message_queued_for_killed_watcher_is_dropped_safely() {
    let (system, watcher) = setup(8).await;
    let other = system.spawn("other", || Handler).await.unwrap();
    watcher.try_tell(Msg::Watch(other.clone())).unwrap();
    settle().await;

    let watcher_clone = watcher.clone();
    let blocking_ask = tokio::spawn(async move {
        watcher_clone
            .ask(|r| Msg::Hang(PanicOnDrop(false), r))
            .await
    });
    settle().await;
    other.kill();
    settle().await;

    watcher.kill();
    let terminated = tokio::time::timeout(Duration::from_secs(60), watcher.terminated()).await;
    assert!(
        matches!(terminated, Ok(StopReason::Killed)),
        "{terminated:?}"
    );
    assert!(matches!(blocking_ask.await.unwrap(), Err(AskError::Killed)));
    assert_eq!(
        system.dead_letter_counts().stopped,
        1,
        "the watch message should become a dead letter"
    );
}

#[tokio::test(start_paused = true)]
async fn message_drop_may_send_to_same_mailbox_without_deadlock() {
    let (system, actor) = setup(2).await;
    let dead_letters = system.dead_letters(1);

    let accepted = Arc::new(AtomicU64::new(0));
    let send_one = || {
        accepted.fetch_add(1, Relaxed);
        let payload = SendOnDrop(actor.clone(), Arc::clone(&accepted));
        actor.try_tell(Msg::SendOnDrop(payload)).unwrap();
    };
    (0..4).for_each(|_| send_one());
    settle().await;

    let handled = system.inspect().find("/user/actor").unwrap().handled;
    let displaced = system.dead_letter_counts().displaced;
    assert!(handled > 0 && displaced > 0, "{handled}, {displaced}");
    assert_eq!(handled + displaced, accepted.load(Relaxed));

    (0..4).for_each(|_| send_one());
    actor.kill();
    assert!(matches!(actor.terminated().await, StopReason::Killed));

    let lost = system.dead_letter_counts().total();
    assert_eq!(
        handled + lost,
        accepted.load(Relaxed),
        "each message counts once"
    );

    drop(dead_letters);
    drop(actor.try_tell(Msg::SendOnDrop(SendOnDrop(actor.clone(), accepted))));
}

#[tokio::test(start_paused = true)]
async fn panic_in_describe_fails_the_ask() {
    let (system, actor) = setup(8).await;
    let start = Instant::now();
    let response = actor.ask(Msg::PanicInDescribe).await;
    assert!(matches!(response, Err(AskError::Failed(_))), "{response:?}");
    assert!(start.elapsed() < Duration::from_secs(1));
    assert!(responds(&actor).await);
    assert_eq!(system.dead_letter_counts().failed, 1);
}

#[tokio::test(start_paused = true)]
async fn reply_dropped_by_another_task_fails_the_ask_immediately() {
    let (_system, actor) = setup(8).await;
    let start = Instant::now();
    let response = actor.ask(Msg::DropReplyElsewhere).await;
    assert!(matches!(response, Err(AskError::NoReply)), "{response:?}");
    assert_eq!(start.elapsed(), Duration::from_millis(10));
}

/// Panics with a non-string payload.
struct PanicsWithPayload(Arc<Mutex<Vec<bool>>>);

impl Actor for PanicsWithPayload {
    type Msg = Reply<()>;

    async fn handle(&mut self, _reply: Reply<()>, _ctx: &mut Context<Self>) -> ActorResult {
        std::panic::panic_any(PanicOnDrop(true));
    }

    async fn stopped(&mut self, _reason: StopReason, _ctx: &mut Context<Self>) -> ActorResult {
        self.0.lock().unwrap().push(true);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn panic_payload_that_panics_on_drop_is_an_ordinary_failure() {
    let system = System::new("throws");
    let stops = Arc::default();

    let stops_clone = Arc::clone(&stops);
    let actor = system.spawn("actor", move || PanicsWithPayload(Arc::clone(&stops_clone)));
    let actor = actor.await.unwrap();
    for _ in 0..2 {
        let Err(AskError::Failed(failure)) = actor.ask(|reply| reply).await else {
            panic!("expected `AskError::Failed`")
        };
        assert!(failure.is_panic());
        assert!(failure.to_string().contains("not a string"), "{failure}");
    }

    // Wait for the restart.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(
        stops.lock().unwrap().is_empty(),
        "`stopped` should not run after a panic"
    );

    actor.stop();
    actor.terminated().await;
    assert_eq!(stops.lock().unwrap().len(), 1);
}
