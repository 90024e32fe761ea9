//! `Context::passivate`: the instance goes, and all that others know of the actor stays.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;

use crate::entities::{AccountCalls, Bank, info, until_passive};

async fn ann(system: &System, bank: &Bank) -> ActorRef<crate::entities::AccountMsg> {
    let bank = bank.clone();
    let ann = system.spawn("ann", move || bank.account("ann"));
    ann.await.expect("it starts")
}

#[tokio::test(start_paused = true)]
async fn an_instance_goes_and_the_next_message_makes_another() {
    let (system, bank) = (System::new("test"), Bank::default());
    let ann = ann(&system, &bank).await;
    assert_eq!(ann.deposit(3).await.unwrap(), 3);
    ann.rest().await.unwrap();
    until_passive(&system, "/user/ann").await;
    assert_eq!(bank.log(), ["ann comes", "ann goes: finished"]);
    assert!(!ann.is_stopped());
    assert_eq!(ann.deposit(4).await.unwrap(), 7);
    assert_eq!(bank.log().len(), 3);
    let ann = info(&system, "/user/ann").unwrap();
    assert_eq!((ann.restarts, ann.failed), (0, 0), "that is no restart");
}

#[tokio::test(start_paused = true)]
async fn what_is_queued_is_handled_first() {
    let (system, bank) = (System::new("test"), Bank::default());
    let ann = ann(&system, &bank).await;
    ann.rest().await.unwrap();
    for _ in 0..10 {
        ann.try_tell(crate::entities::AccountMsg::Rest).unwrap();
    }
    assert_eq!(ann.deposit(1).await.unwrap(), 1);
    until_passive(&system, "/user/ann").await;
    assert_eq!(bank.log(), ["ann comes", "ann goes: finished"]);
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_its_tasks() {
    let (system, bank) = (System::new("test"), Bank::default());
    let ann = ann(&system, &bank).await;
    assert_eq!(ann.save(5).await.unwrap(), 5);
    until_passive(&system, "/user/ann").await;
    assert_eq!(bank.log(), ["ann comes", "ann goes: finished"]);
}

#[tokio::test(start_paused = true)]
async fn without_an_instance_it_can_be_ended() {
    let (system, bank) = (System::new("test"), Bank::default());
    let first = ann(&system, &bank).await;
    first.rest().await.unwrap();
    until_passive(&system, "/user/ann").await;
    first.stop();
    assert!(matches!(first.terminated().await, StopReason::Stopped));
    assert_eq!(bank.log().len(), 2, "nobody has to come for that");

    let second = ann(&system, &bank).await;
    second.rest().await.unwrap();
    until_passive(&system, "/user/ann").await;
    second.kill();
    assert!(matches!(second.terminated().await, StopReason::Killed));
}

#[tokio::test(start_paused = true)]
async fn a_stop_behind_a_message_lets_that_be_handled() {
    let (system, bank) = (System::new("test"), Bank::default());
    let ann = ann(&system, &bank).await;
    ann.rest().await.unwrap();
    until_passive(&system, "/user/ann").await;
    let deposit = ann.deposit(2);
    let stop = async { ann.stop() };
    let (deposited, ()) = tokio::join!(biased; deposit, stop);
    assert_eq!(deposited.unwrap(), 2);
    assert!(matches!(ann.terminated().await, StopReason::Stopped));
}

#[tokio::test(start_paused = true)]
async fn a_sibling_without_an_instance_takes_part_in_a_restart_of_all() {
    let bank = Bank::default();
    let system = System::builder("test")
        .supervision(Strategy::one_for_all())
        .build();
    let ann = ann(&system, &bank).await;
    let of_bob = bank.clone();
    let bob = system
        .spawn("bob", move || of_bob.account("bob"))
        .await
        .unwrap();
    ann.rest().await.unwrap();
    until_passive(&system, "/user/ann").await;
    bob.spoil().await.unwrap();
    assert_eq!(bob.deposit(0).await.unwrap(), 0);
    assert_eq!(bank.log().iter().filter(|it| *it == "ann comes").count(), 1);
    let limit = Duration::from_secs(60);
    let both = async { (ann.deposit(1).await, bob.deposit(1).await) };
    let both = tokio::time::timeout(limit, both)
        .await
        .expect("nobody hangs");
    assert!(matches!(both, (Ok(1), Ok(1))), "{both:?}");
}

/// Counts what it is told, and goes after each message.
struct Flighty(Arc<AtomicU64>);

#[actor]
impl Flighty {
    #[message]
    fn add(&mut self, n: u64, ctx: &mut Context<Self>) {
        self.0.fetch_add(n, Ordering::Relaxed);
        ctx.passivate();
    }
}

/// Senders on other threads meet it at each moment of its going and coming.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_message_is_lost_on_the_way_out_or_in() {
    let (system, sum) = (System::new("test"), Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&sum);
    let flighty = system
        .spawn("flighty", move || Flighty(Arc::clone(&counted)))
        .await
        .unwrap();
    let senders = (0..4).map(|_| {
        let flighty = flighty.clone();
        tokio::spawn(async move {
            for n in 0..5_000 {
                flighty.add(1).await.unwrap();
                if n % 3 == 0 {
                    tokio::task::yield_now().await;
                }
            }
        })
    });
    for sender in senders.collect::<Vec<_>>() {
        sender.await.unwrap();
    }
    flighty.stop();
    flighty.terminated().await;
    assert_eq!(sum.load(Ordering::Relaxed), 20_000);
    assert_eq!(system.dead_letter_counts().total(), 0);
}

/// Has a child, a timer and a message that it keeps for later, and takes long to leave.
struct Burdened(Arc<AtomicU64>);

#[actor]
impl Burdened {
    #[started]
    async fn begin(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let instance = self.0.fetch_add(1, Ordering::Relaxed);
        ctx.spawn("child", || Flighty(Arc::default())).await?;
        if instance > 0 {
            // Nobody answers any more.
            std::future::pending::<()>().await;
        }
        Ok(ctx.set_interval("tick", Duration::from_secs(1), || BurdenedMsg::Tick)?)
    }

    #[message]
    fn tick(&mut self) {}

    #[message]
    fn go(&mut self, ctx: &mut Context<Self>) {
        ctx.passivate();
    }

    #[stopped]
    async fn leave(&mut self) {
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
}

/// Its grace is one for the whole way, also where it begins while the last instance leaves.
#[tokio::test(start_paused = true)]
async fn a_stop_while_it_leaves_ends_in_time() {
    let (system, instances) = (System::new("test"), Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&instances);
    let actor = system
        .spawn("burdened", move || Burdened(Arc::clone(&counted)))
        .await
        .unwrap();
    actor.go().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(
        info(&system, "/user/burdened/child").is_none(),
        "it goes too"
    );
    actor.try_tell(BurdenedMsg::Go).unwrap();
    actor.stop();
    let ended = tokio::time::timeout(Duration::from_secs(60), actor.terminated());
    assert!(matches!(ended.await, Ok(StopReason::Killed)));
    assert_eq!(instances.load(Ordering::Relaxed), 2);
}
