//! One actor for each key, whoever asks for it and however it ended.

use std::time::Duration;

use futures::future::join_all;
use greenroom::EntityError;
use greenroom::prelude::*;
use tokio::time::Instant;

use crate::entities::{AccountCalls, AccountMsg, Bank, accounts};

#[tokio::test(start_paused = true)]
async fn all_who_ask_for_a_key_get_the_same_actor() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let deposits = (0..100).map(|_| {
        let accounts = accounts.clone();
        tokio::spawn(async move { accounts.get(&"ann".to_owned()).unwrap().deposit(1).await })
    });
    assert!(
        join_all(deposits)
            .await
            .iter()
            .all(|it| matches!(it, Ok(Ok(_))))
    );
    assert_eq!(bank.balance("ann"), 100);
    assert_eq!(bank.log(), ["ann comes"]);
    let (one, other) = (
        accounts.get(&"ann".to_owned()),
        accounts.get(&"bob".to_owned()),
    );
    assert_ne!(one.unwrap(), other.unwrap());
}

#[tokio::test(start_paused = true)]
async fn nobody_comes_before_there_is_a_message() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let _ann = accounts.get(&"ann".to_owned()).unwrap();
    tokio::task::yield_now().await;
    assert!(bank.log().is_empty());
    assert_eq!(accounts.active(), 0);
}

#[tokio::test(start_paused = true)]
async fn one_that_fails_while_it_is_to_end_ends() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.try_tell(AccountMsg::Spoil).unwrap();
    let begun = Instant::now();
    let deposits = join_all((0..10).map(|_| ann.deposit(1)));
    tokio::join!(biased; deposits, accounts.vacate(|key| key == "ann"));
    assert!(begun.elapsed() < Duration::from_secs(1), "{begun:?}");
    assert_eq!(bank.balance("ann"), 10);
    assert!(ann.is_stopped());
}

#[tokio::test(start_paused = true)]
async fn keys_can_have_any_characters_and_some_length() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    for key in ["a/b", "a%2Fb", "\0", "%00", "%", "..", "ä"] {
        accounts
            .get(&key.to_owned())
            .unwrap()
            .deposit(1)
            .await
            .unwrap();
        assert_eq!(bank.balance(key), 1, "{key:?} is one of its own");
    }
    accounts.get(&"k".repeat(1_024)).unwrap();
    for length in [0, 1_025] {
        let refused = accounts.get(&"k".repeat(length));
        assert!(matches!(refused, Err(EntityError::InvalidKey(it)) if it == length));
    }
}

#[tokio::test(start_paused = true)]
async fn one_that_has_ended_is_made_anew() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.deposit(1).await.unwrap();
    ann.close().await.unwrap();
    assert!(matches!(ann.terminated().await, StopReason::Finished));
    assert_eq!(
        accounts
            .get(&"ann".to_owned())
            .unwrap()
            .deposit(1)
            .await
            .unwrap(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn one_that_never_starts_ends_alone() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.deposit(1).await.unwrap();
    let cursed = accounts.get(&"cursed".to_owned()).unwrap();
    let refused = cursed.deposit(1).await;
    assert!(matches!(refused, Err(AskError::Stopped)), "{refused:?}");
    let ended = cursed.terminated().await;
    assert!(matches!(ended, StopReason::Failed(_)), "{ended}");
    assert_eq!(ann.deposit(1).await.unwrap(), 2);
    assert_eq!(bank.log().iter().filter(|it| *it == "ann comes").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn two_kinds_can_not_have_one_name() {
    let (system, bank) = (System::new("test"), Bank::default());
    let _first = accounts(&system, &bank).await;
    let second = system.entities("accounts", move |owner: &u64| {
        bank.account(&owner.to_string())
    });
    assert!(matches!(second.await, Err(SpawnError::NameTaken(_))));
}

#[tokio::test(start_paused = true)]
async fn they_end_together_after_what_they_have_to_do() {
    let (system, bank) = (System::new("test"), Bank::default());
    let accounts = accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.try_tell(AccountMsg::Rest).unwrap();
    accounts.stop();
    assert!(matches!(accounts.terminated().await, StopReason::Stopped));
    assert_eq!(bank.log(), ["ann comes", "ann goes: finished"]);
    let refused = accounts.get(&"ann".to_owned());
    assert!(matches!(
        refused,
        Err(EntityError::Spawn(SpawnError::ShuttingDown))
    ));
}
