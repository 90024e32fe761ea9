//! `Context::passivate` drops the instance but keeps the actor's identity, mailbox and references.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;

use crate::keyed::{AccountCalls, Bank, actor_info, wait_until_passivated};

async fn spawn_ann(system: &System, bank: &Bank) -> ActorRef<crate::keyed::AccountMsg> {
    let bank = bank.clone();
    let ann = system.spawn("ann", move || bank.account("ann"));
    ann.await.expect("actor starts")
}

#[tokio::test(start_paused = true)]
async fn next_message_reactivates_passivated_actor() {
    let system = System::new("test");
    let bank = Bank::default();
    let ann = spawn_ann(&system, &bank).await;
    assert_eq!(ann.deposit(3).await.unwrap(), 3);

    ann.passivate().await.unwrap();
    wait_until_passivated(&system, "/user/ann").await;
    assert_eq!(bank.log(), ["ann started", "ann stopped: finished"]);
    assert!(!ann.is_stopped());
    assert_eq!(ann.deposit(4).await.unwrap(), 7);
    assert_eq!(bank.log().len(), 3);

    let ann = actor_info(&system, "/user/ann").unwrap();
    assert_eq!((ann.restarts, ann.failed), (0, 0), "expected no restart");
}

#[tokio::test(start_paused = true)]
async fn queued_messages_are_handled_before_passivation() {
    let system = System::new("test");
    let bank = Bank::default();
    let ann = spawn_ann(&system, &bank).await;
    ann.passivate().await.unwrap();

    for _ in 0..10 {
        ann.try_tell(crate::keyed::AccountMsg::Passivate).unwrap();
    }

    assert_eq!(ann.deposit(1).await.unwrap(), 1);
    wait_until_passivated(&system, "/user/ann").await;
    assert_eq!(bank.log(), ["ann started", "ann stopped: finished"]);
}

#[tokio::test(start_paused = true)]
async fn passivation_waits_for_tasks() {
    let system = System::new("test");
    let bank = Bank::default();
    let ann = spawn_ann(&system, &bank).await;
    assert_eq!(ann.deposit_later(5).await.unwrap(), 5);

    wait_until_passivated(&system, "/user/ann").await;
    assert_eq!(bank.log(), ["ann started", "ann stopped: finished"]);
}

#[tokio::test(start_paused = true)]
async fn passivated_actor_can_be_stopped_or_killed() {
    let system = System::new("test");
    let bank = Bank::default();
    let first = spawn_ann(&system, &bank).await;
    first.passivate().await.unwrap();
    wait_until_passivated(&system, "/user/ann").await;
    first.stop();
    assert!(matches!(first.terminated().await, StopReason::Stopped));
    assert_eq!(bank.log().len(), 2, "stop should not reactivate the actor");

    let second = spawn_ann(&system, &bank).await;
    second.passivate().await.unwrap();
    wait_until_passivated(&system, "/user/ann").await;
    second.kill();
    assert!(matches!(second.terminated().await, StopReason::Killed));
}

#[tokio::test(start_paused = true)]
async fn message_sent_before_stop_reactivates_and_is_handled() {
    let system = System::new("test");
    let bank = Bank::default();
    let ann = spawn_ann(&system, &bank).await;
    ann.passivate().await.unwrap();
    wait_until_passivated(&system, "/user/ann").await;

    let deposit = ann.deposit(2);
    let stop = async { ann.stop() };
    let (deposited, ()) = tokio::join!(biased; deposit, stop);
    assert_eq!(deposited.unwrap(), 2);
    assert!(matches!(ann.terminated().await, StopReason::Stopped));
}

#[tokio::test(start_paused = true)]
async fn passivated_sibling_does_not_block_one_for_all_restart() {
    let bank = Bank::default();
    let system = System::builder("test")
        .supervision(Strategy::one_for_all())
        .build();
    let ann = spawn_ann(&system, &bank).await;
    let bank_clone = bank.clone();
    let bob = system
        .spawn("bob", move || bank_clone.account("bob"))
        .await
        .unwrap();

    ann.passivate().await.unwrap();
    wait_until_passivated(&system, "/user/ann").await;
    bob.fail().await.unwrap();
    assert_eq!(bob.deposit(0).await.unwrap(), 0);
    assert_eq!(
        bank.log()
            .iter()
            .filter(|line| *line == "ann started")
            .count(),
        1
    );

    let limit = Duration::from_secs(60);
    let both = async { (ann.deposit(1).await, bob.deposit(1).await) };
    let both = tokio::time::timeout(limit, both)
        .await
        .expect("both deposits complete");
    assert!(matches!(both, (Ok(1), Ok(1))), "{both:?}");
}

/// Adds to a counter and passivates after each message.
struct EagerPassivator(Arc<AtomicU64>);

#[actor]
impl EagerPassivator {
    #[message]
    fn add(&mut self, n: u64, ctx: &mut Context<Self>) {
        self.0.fetch_add(n, Ordering::Relaxed);
        ctx.passivate();
    }
}

/// Senders on other threads race with every stage of passivation and reactivation.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_message_is_lost_during_passivation_or_reactivation() {
    let system = System::new("test");
    let sum = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sum);
    let actor = system
        .spawn("eager", move || EagerPassivator(Arc::clone(&counter)))
        .await
        .unwrap();

    let senders = (0..4).map(|_| {
        let actor = actor.clone();
        tokio::spawn(async move {
            for n in 0..5_000 {
                actor.add(1).await.unwrap();
                if n % 3 == 0 {
                    tokio::task::yield_now().await;
                }
            }
        })
    });

    for sender in senders.collect::<Vec<_>>() {
        sender.await.unwrap();
    }

    actor.stop();
    actor.terminated().await;
    assert_eq!(sum.load(Ordering::Relaxed), 20_000);
    assert_eq!(system.dead_letter_counts().total(), 0);
}

/// Has a child and an interval timer, takes 3 s to stop, and hangs when it is reactivated.
struct SlowPassivator(Arc<AtomicU64>);

#[actor]
impl SlowPassivator {
    #[started]
    async fn on_start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let instance = self.0.fetch_add(1, Ordering::Relaxed);
        ctx.spawn("child", || EagerPassivator(Arc::default()))
            .await?;

        if instance > 0 {
            // A reactivated instance never finishes starting.
            std::future::pending::<()>().await;
        }

        Ok(ctx.set_interval("tick", Duration::from_secs(1), || SlowPassivatorMsg::Tick)?)
    }

    #[message]
    fn tick(&mut self) {}

    #[message]
    fn passivate(&mut self, ctx: &mut Context<Self>) {
        ctx.passivate();
    }

    #[stopped]
    async fn on_stop(&mut self) {
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
}

/// One grace period covers the whole stop, even if the stop is requested while the previous
/// instance is still passivating.
#[tokio::test(start_paused = true)]
async fn stop_during_passivation_is_bounded_by_the_grace_period() {
    let system = System::new("test");
    let instances = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&instances);
    let actor = system
        .spawn("slow", move || SlowPassivator(Arc::clone(&counter)))
        .await
        .unwrap();
    actor.passivate().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(
        actor_info(&system, "/user/slow/child").is_none(),
        "the child should stop on passivation"
    );

    actor.try_tell(SlowPassivatorMsg::Passivate).unwrap();
    actor.stop();
    let terminated = tokio::time::timeout(Duration::from_secs(60), actor.terminated());
    assert!(matches!(terminated.await, Ok(StopReason::Killed)));
    assert_eq!(instances.load(Ordering::Relaxed), 2);
}
