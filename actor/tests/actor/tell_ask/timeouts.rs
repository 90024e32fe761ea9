//! The default timeout of a system, and what a timeout leaves alone.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::prelude::*;
use greenroom_resilience::Pipeline;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{Command, Harness, is_pending, ms, secs};
use crate::tell_ask::worker::{spawn, spawn_full};

#[tokio::test(start_paused = true)]
async fn default_timeout_applies_to_every_kind_of_call() {
    for limit in [ms(3), secs(60), Duration::MAX] {
        let system = System::builder("timeouts").default_timeout(limit).build();
        let actor = spawn_full(&system, &Harness::default(), 1).await;
        let guarded = actor.guarded(&Pipeline::builder("full").build().unwrap());
        let get = |reply| Command::Get(1, reply);

        let calls = [
            actor.tell(Command::Record(1)).map(drop).boxed(),
            actor.ask(get).map(drop).boxed(),
            guarded.tell(Command::Record(1)).map(drop).boxed(),
            guarded.ask(get).map(drop).boxed(),
        ];
        for (index, call) in calls.into_iter().enumerate() {
            let start = Instant::now();
            let _ = timeout(secs(600), call).await;
            assert_eq!(start.elapsed(), limit.min(secs(600)), "call {index}");
        }
    }
}

struct Account(i64);

#[actor]
impl Account {
    #[message]
    async fn add(&mut self, cents: i64) -> i64 {
        sleep(ms(15)).await;
        self.0 += cents;
        self.0
    }

    #[message]
    async fn transfer(&mut self, accounts: [ActorRef<AccountMsg>; 2]) -> Result<i64, AskError> {
        accounts[0].add(-1).await?;
        accounts[1].add(1).await
    }
}

#[tokio::test(start_paused = true)]
async fn handler_that_has_started_finishes_under_a_backlog() {
    let system = System::new("bank");
    let spawn = async |name| system.spawn(name, || Account(0)).await.unwrap();
    let teller = spawn("teller").await;
    let accounts = [spawn("from").await, spawn("to").await];

    let transfer = async |index: u64| {
        sleep(ms(10 * index)).await;
        teller.transfer(accounts.clone()).await
    };
    let results = join_all((0..1_000).map(transfer)).await;
    assert!(
        results
            .iter()
            .any(|result| matches!(result, Err(AskError::Timeout)))
    );

    sleep(secs(60)).await;
    let withdrawn = -accounts[0].add(0).await.unwrap();
    assert_eq!(withdrawn, accounts[1].add(0).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn reply_that_came_in_time_wins_even_if_the_caller_looks_late() {
    let system = System::new("timeouts");
    let actor = spawn(&system, "actor", &Harness::default(), 8).await;
    let guarded = actor.guarded(&Pipeline::builder("actor").timeout(ms(10)).build().unwrap());

    let mut plain_ask = actor.ask(|reply| Command::Get(1, reply)).timeout(ms(10));
    let mut guarded_ask = pin!(guarded.ask(|reply| Command::Get(2, reply)));
    assert!(is_pending(&mut plain_ask).await);
    assert!(is_pending(&mut guarded_ask).await);

    sleep(secs(1)).await;
    assert_eq!(plain_ask.await.unwrap(), 1);
    assert_eq!(guarded_ask.await.unwrap(), 2);
}

struct Watcher;

#[actor]
impl Watcher {
    #[message]
    async fn outwait(&mut self, adapts: bool, mut reply: Reply<u32>) {
        if adapts {
            reply = reply.adapt(|number| number);
        }

        reply.closed().await;
        assert!(!reply.is_awaited());
        reply.closed().await;
    }

    #[message]
    fn now(&mut self) -> Instant {
        Instant::now()
    }
}

#[tokio::test(start_paused = true)]
async fn reply_is_closed_when_its_caller_times_out_or_leaves() {
    let system = System::new("timeouts");
    let watcher = system.spawn_value(Watcher).await.unwrap();

    for adapts in [false, true] {
        for (ask_timeout, patience) in [(ms(50), secs(1)), (secs(1), ms(50))] {
            let start = Instant::now();
            let mut ask = watcher.outwait(adapts).timeout(ask_timeout);
            assert!(is_pending(&mut ask).await);

            let (_, closed_at) = tokio::join!(timeout(patience, ask), watcher.now());
            assert_eq!(closed_at.unwrap() - start, ms(50));
        }
    }
}
