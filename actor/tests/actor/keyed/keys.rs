//! Each key maps to one actor, under concurrent lookups and after any kind of termination.

use futures::future::join_all;
use greenroom::KeyedActorError;
use greenroom::prelude::*;

use crate::keyed::{AccountCalls, AccountMsg, Bank, spawn_accounts};

#[tokio::test(start_paused = true)]
async fn concurrent_lookups_of_a_key_get_the_same_actor() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    let deposits = (0..100).map(|_| {
        let accounts = accounts.clone();
        tokio::spawn(async move { accounts.get(&"ann".to_owned()).unwrap().deposit(1).await })
    });
    assert!(
        join_all(deposits)
            .await
            .iter()
            .all(|result| matches!(result, Ok(Ok(_))))
    );
    assert_eq!(bank.balance("ann"), 100);
    assert_eq!(bank.log(), ["ann started"]);

    let one = accounts.get(&"ann".to_owned());
    let other = accounts.get(&"bob".to_owned());
    assert_ne!(one.unwrap(), other.unwrap());
}

#[tokio::test(start_paused = true)]
async fn actor_does_not_start_before_first_message() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    let _ann = accounts.get(&"ann".to_owned()).unwrap();
    tokio::task::yield_now().await;
    assert!(bank.log().is_empty());
    assert_eq!(accounts.active_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn keys_allow_any_characters_within_length_limits() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    for key in ["a/b", "a%2Fb", "\0", "%00", "%", "..", "ä"] {
        accounts
            .get(&key.to_owned())
            .unwrap()
            .deposit(1)
            .await
            .unwrap();
        assert_eq!(bank.balance(key), 1, "{key:?} should be a distinct actor");
    }

    accounts.get(&"k".repeat(1_024)).unwrap();
    for length in [0, 1_025] {
        let refused = accounts.get(&"k".repeat(length));
        assert!(matches!(refused, Err(KeyedActorError::InvalidKey(actual)) if actual == length));
    }
}

#[tokio::test(start_paused = true)]
async fn terminated_actor_is_recreated_on_next_lookup() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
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
async fn actor_that_fails_to_start_does_not_affect_others() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.deposit(1).await.unwrap();

    let broken = accounts.get(&"broken".to_owned()).unwrap();
    let refused = broken.deposit(1).await;
    assert!(matches!(refused, Err(AskError::Stopped)), "{refused:?}");

    let reason = broken.terminated().await;
    assert!(matches!(reason, StopReason::Failed(_)), "{reason}");
    assert_eq!(ann.deposit(1).await.unwrap(), 2);
    assert_eq!(
        bank.log()
            .iter()
            .filter(|line| *line == "ann started")
            .count(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn two_actor_types_cannot_share_a_name() {
    let system = System::new("test");
    let bank = Bank::default();
    let _first = spawn_accounts(&system, &bank).await;
    let second = system.keyed_actors("accounts", move |owner: &u64| {
        bank.account(&owner.to_string())
    });
    assert!(matches!(second.await, Err(SpawnError::NameTaken(_))));
}

#[tokio::test(start_paused = true)]
async fn stop_drains_all_actors_and_refuses_new_ones() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.try_tell(AccountMsg::Passivate).unwrap();
    accounts.stop();
    assert!(matches!(accounts.terminated().await, StopReason::Stopped));
    assert_eq!(bank.log(), ["ann started", "ann stopped: finished"]);

    let refused = accounts.get(&"ann".to_owned());
    assert!(matches!(
        refused,
        Err(KeyedActorError::Spawn(SpawnError::ShuttingDown))
    ));
}
