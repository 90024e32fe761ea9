//! Systems in one process are independent, even when their actors have equal ids.

use std::time::Duration;

use greenroom::prelude::*;
use tokio::task::JoinHandle;

use crate::support::{Command, Harness, exec, settle};
use crate::tell_ask::worker::{spawn, spawn_full};

#[tokio::test(start_paused = true)]
async fn send_to_same_id_in_another_system_waits_for_capacity() {
    let local = System::new("here");
    let other = System::new("there");
    let ours = Harness::default();
    let theirs = Harness::default();
    let target = spawn_full(&other, &theirs, 1).await;
    let sender = spawn(&local, "sender", &ours, 4).await;
    assert_eq!(sender.id(), target.id(), "the test requires equal ids");
    assert_ne!(sender, target);

    let results = Harness::default();
    let handler_results = results.clone();
    let tell_target = exec(move |_| {
        Box::pin(async move {
            let sent = target.tell(Command::Record(2)).await;
            let sent = sent.map_err(|error| error.without_message());
            handler_results.log(format!("sender: {sent:?}"));
            Ok(())
        })
    });

    sender.try_tell(tell_target).unwrap();
    settle().await;
    theirs.release();
    settle().await;
    assert_eq!(results.take_log(), ["sender: Ok(())"]);
    assert!(ours.handled().is_empty());
    assert_eq!(theirs.handled(), [1, 2]);
}

/// Watches the target and logs the name of its own system on termination. Unwatches on any message.
struct Watcher(ActorRef<Command>, Harness);

impl Actor for Watcher {
    type Msg = ();

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.watch(&self.0);
        Ok(())
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> ActorResult {
        ctx.unwatch(&self.0);
        Ok(())
    }

    async fn signal(&mut self, signal: Signal, ctx: &mut Context<Self>) -> ActorResult {
        if let Signal::Terminated(_) = signal {
            self.1.log(ctx.system().name());
        }
        Ok(())
    }
}

async fn spawn_watcher(
    system: &System,
    target: &ActorRef<Command>,
    harness: &Harness,
) -> ActorRef<()> {
    let target = target.clone();
    let harness = harness.clone();
    let factory = move || Watcher(target.clone(), harness.clone());
    system.spawn("watches", factory).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn watchers_with_same_id_in_different_systems_are_distinct() {
    let one = System::new("one");
    let two = System::new("two");
    let home = System::new("home");
    let harness = Harness::default();
    let target = spawn(&home, "target", &Harness::default(), 4).await;
    let first = spawn_watcher(&one, &target, &harness).await;
    let second = spawn_watcher(&two, &target, &harness).await;
    assert_eq!(first.id(), second.id(), "the test requires equal ids");

    target.kill();
    target.terminated().await;
    settle().await;

    let mut lines = harness.take_log();
    lines.sort();
    assert_eq!(lines, ["one", "two"]);
}

#[tokio::test(start_paused = true)]
async fn unwatch_in_one_system_does_not_affect_the_other() {
    let one = System::new("one");
    let two = System::new("two");
    let home = System::new("home");
    let harness = Harness::default();
    let target = spawn(&home, "target", &Harness::default(), 4).await;
    let first = spawn_watcher(&one, &target, &harness).await;
    spawn_watcher(&two, &target, &harness).await;
    first.try_tell(()).unwrap();
    settle().await;

    target.kill();
    target.terminated().await;
    settle().await;
    assert_eq!(harness.take_log(), ["two"]);
}

#[tokio::test(start_paused = true)]
async fn shutdown_of_one_system_does_not_affect_the_other() {
    let one = System::new("one");
    let two = System::new("two");
    let harness = Harness::default();
    let first = spawn(&one, "actor", &harness, 4).await;
    let second = spawn(&two, "actor", &harness, 4).await;
    one.shutdown().await.unwrap();
    assert!(first.is_stopped());

    let response: JoinHandle<_> = tokio::spawn(async move {
        let response = second
            .ask(Command::RetainReply)
            .timeout(Duration::from_millis(20));
        response.await
    });
    assert!(matches!(response.await.unwrap(), Err(AskError::Timeout)));
}
