//! Who stays in memory: those that are used, within a bound.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{ActorState, Entities};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::entities::{AccountCalls, AccountMsg, Bank, accounts, info};

const MINUTE: Duration = Duration::from_secs(60);

async fn at_most(system: &System, bank: &Bank, max: usize) -> Entities<u32, AccountMsg> {
    let bank = bank.clone();
    let accounts = system.entities("accounts", move |key: &u32| bank.account(&key.to_string()));
    accounts.active_max(max).await.expect("the name is free")
}

#[tokio::test(start_paused = true)]
async fn who_is_not_used_goes_and_who_is_used_stays() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let [ann, bob] = ["ann", "bob"].map(|it| accounts.get(&it.to_owned()).unwrap());
    ann.deposit(1).await.unwrap();
    for _ in 0..10 {
        bob.deposit(1).await.unwrap();
        tokio::time::sleep(MINUTE).await;
    }
    assert_eq!(bank.log(), ["ann comes", "bob comes", "ann goes: finished"]);
    assert_eq!(accounts.active(), 1);
    assert_eq!(
        ann.deposit(1).await.unwrap(),
        2,
        "its reference is good still"
    );
}

#[tokio::test(start_paused = true)]
async fn nothing_is_left_of_those_whom_nobody_knows() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.deposit(1).await.unwrap();
    accounts
        .get(&"bob".to_owned())
        .unwrap()
        .deposit(1)
        .await
        .unwrap();
    tokio::time::sleep(5 * MINUTE).await;
    assert!(info(&system, "/user/accounts/bob").is_none());
    let of_ann = info(&system, "/user/accounts/ann").expect("she has a reference");
    assert_eq!(of_ann.state, ActorState::Passive);
    drop(ann);
    tokio::time::sleep(MINUTE).await;
    assert!(info(&system, "/user/accounts/ann").is_none());
    assert_eq!(
        accounts
            .get(&"bob".to_owned())
            .unwrap()
            .deposit(1)
            .await
            .unwrap(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn one_that_is_watched_is_known() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    let ended = tokio::spawn(async move { ann.terminated().await });
    accounts
        .get(&"ann".to_owned())
        .unwrap()
        .deposit(1)
        .await
        .unwrap();
    tokio::time::sleep(10 * MINUTE).await;
    assert!(!ended.is_finished(), "to go out of memory is no end");
}

#[tokio::test(start_paused = true)]
async fn beyond_the_bound_those_longest_unused_go() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = at_most(&system, &bank, 100).await;
    for key in 0..1_000 {
        accounts.get(&key).unwrap().deposit(1).await.unwrap();
        accounts.get(&0).unwrap().deposit(1).await.unwrap();
        assert!(
            accounts.active() <= 110,
            "{} after {key}",
            accounts.active()
        );
    }
    let came = bank.log().iter().filter(|it| *it == "0 comes").count();
    assert!(came < 10, "it is used all the time, and came {came} times");
    assert_eq!(bank.balance("0"), 1_001);
}

#[tokio::test(start_paused = true)]
async fn idle_time_mailbox_and_supervision_are_as_set() {
    let (system, bank) = (System::new("test"), Bank::default());
    let of_accounts = bank.clone();
    let accounts = system
        .entities("accounts", move |key: &u32| {
            of_accounts.account(&key.to_string())
        })
        .idle(Duration::from_secs(1))
        .mailbox(|mailbox| mailbox.capacity(1).overflow(Overflow::Reject))
        .supervision(Strategy::one_for_one().on_failure(|_| OnFailure::Stop))
        .await
        .unwrap();
    let one = accounts.get(&1).unwrap();
    one.try_tell(AccountMsg::Rest).unwrap();
    assert!(matches!(
        one.try_tell(AccountMsg::Rest),
        Err(TrySendError::Full(_))
    ));
    accounts.get(&2).unwrap().deposit(1).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(accounts.active(), 0);
    one.spoil().await.unwrap();
    assert!(matches!(one.terminated().await, StopReason::Failed(_)));
}

/// Takes a second to leave.
struct Slow;

#[actor]
impl Slow {
    #[message]
    fn come(&mut self) {}

    #[stopped]
    async fn leave(&mut self) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn all_end_at_once_and_not_one_after_the_other() {
    let system = System::new("test");
    let slow = system.entities("slow", |_: &u32| Slow).await.unwrap();
    for key in 0..1_000 {
        slow.get(&key).unwrap().come().await.unwrap();
    }
    let begin = tokio::time::Instant::now();
    slow.stop();
    slow.terminated().await;
    assert!(
        begin.elapsed() < Duration::from_secs(2),
        "{:?}",
        begin.elapsed()
    );
}

/// Few fit into memory, and all are used in turn: none of their state is lost.
#[tokio::test(start_paused = true)]
async fn a_hundred_thousand_go_and_come_at_random() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = at_most(&system, &bank, 1_000).await;
    let mut random = ChaCha8Rng::seed_from_u64(7);
    for key in 0..100_000 {
        accounts.get(&key).unwrap().deposit(1).await.unwrap();
        let other = random.next_u32() % (key + 1);
        accounts.get(&other).unwrap().deposit(1).await.unwrap();
    }
    assert!(accounts.active() <= 1_100, "{}", accounts.active());
    assert_eq!(bank.balances.lock().values().sum::<u64>(), 200_000);
    assert_eq!(system.dead_letter_counts().total(), 0);
}
