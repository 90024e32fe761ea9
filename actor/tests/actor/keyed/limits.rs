//! Passivation of idle actors, and the limit on active actors.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{ActorState, KeyedActors};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::keyed::{AccountCalls, AccountMsg, Bank, actor_info, spawn_accounts};

const MINUTE: Duration = Duration::from_secs(60);

async fn spawn_bounded_accounts(
    system: &System,
    bank: &Bank,
    max: usize,
) -> KeyedActors<u32, AccountMsg> {
    let bank = bank.clone();
    let accounts = system.keyed_actors("accounts", move |key: &u32| bank.account(&key.to_string()));
    accounts.max_active(max).await.expect("name is unused")
}

#[tokio::test(start_paused = true)]
async fn idle_actor_is_passivated_and_busy_actor_stays_active() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    let [ann, bob] = ["ann", "bob"].map(|key| accounts.get(&key.to_owned()).unwrap());
    ann.deposit(1).await.unwrap();

    for _ in 0..10 {
        bob.deposit(1).await.unwrap();
        tokio::time::sleep(MINUTE).await;
    }

    assert_eq!(
        bank.log(),
        ["ann started", "bob started", "ann stopped: finished"]
    );
    assert_eq!(accounts.active_count(), 1);
    assert_eq!(
        ann.deposit(1).await.unwrap(),
        2,
        "the ref should stay valid after passivation"
    );
}

#[tokio::test(start_paused = true)]
async fn passivated_actor_without_references_is_removed() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    ann.deposit(1).await.unwrap();

    accounts
        .get(&"bob".to_owned())
        .unwrap()
        .deposit(1)
        .await
        .unwrap();

    tokio::time::sleep(5 * MINUTE).await;
    assert!(actor_info(&system, "/user/accounts/bob").is_none());

    let ann_info = actor_info(&system, "/user/accounts/ann").expect("a ref to ann is still held");
    assert_eq!(ann_info.state, ActorState::Passivated);

    drop(ann);
    tokio::time::sleep(MINUTE).await;
    assert!(actor_info(&system, "/user/accounts/ann").is_none());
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
async fn watched_actor_is_not_removed_after_passivation() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_accounts(&system, &bank).await;
    let ann = accounts.get(&"ann".to_owned()).unwrap();
    let terminated = tokio::spawn(async move { ann.terminated().await });

    accounts
        .get(&"ann".to_owned())
        .unwrap()
        .deposit(1)
        .await
        .unwrap();

    tokio::time::sleep(10 * MINUTE).await;
    assert!(
        !terminated.is_finished(),
        "passivation should not be a termination"
    );
}

#[tokio::test(start_paused = true)]
async fn least_recently_used_actors_are_passivated_above_limit() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_bounded_accounts(&system, &bank, 100).await;
    for key in 0..1_000 {
        accounts.get(&key).unwrap().deposit(1).await.unwrap();
        accounts.get(&0).unwrap().deposit(1).await.unwrap();
        assert!(
            accounts.active_count() <= 110,
            "{} active after key {key}",
            accounts.active_count()
        );
    }

    let activations = bank
        .log()
        .iter()
        .filter(|line| *line == "0 started")
        .count();
    assert!(
        activations < 10,
        "a hot actor should stay active, but was activated {activations} times"
    );
    assert_eq!(bank.balance("0"), 1_001);
}

#[tokio::test(start_paused = true)]
async fn evicted_actors_are_removed_without_a_sweep() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_bounded_accounts(&system, &bank, 100).await;
    for key in 0..2_000 {
        accounts.get(&key).unwrap().deposit(1).await.unwrap();
        let actors = (key % 100 == 99).then(|| system.inspect().actors.len());
        assert!(actors < Some(110), "{actors:?} actors after key {key}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_timeout_mailbox_and_supervision_config_is_applied() {
    let system = System::new("test");
    let bank = Bank::default();
    let bank_clone = bank.clone();
    let accounts = system
        .keyed_actors("accounts", move |key: &u32| {
            bank_clone.account(&key.to_string())
        })
        .passivate_after(Duration::from_secs(1))
        .mailbox(|mailbox| mailbox.capacity(1).overflow(Overflow::Reject))
        .supervision(Strategy::one_for_one().on_failure(|_| OnFailure::Stop))
        .await
        .unwrap();

    let account = accounts.get(&1).unwrap();
    account.try_tell(AccountMsg::Passivate).unwrap();
    assert!(matches!(
        account.try_tell(AccountMsg::Passivate),
        Err(TrySendError::Full(_))
    ));

    accounts.get(&2).unwrap().deposit(1).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(accounts.active_count(), 0);

    account.fail().await.unwrap();
    assert!(matches!(account.terminated().await, StopReason::Failed(_)));
}

/// Takes one second to stop.
struct SlowStopper;

#[actor]
impl SlowStopper {
    #[message]
    fn activate(&mut self) {}

    #[stopped]
    async fn on_stop(&mut self) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn actors_stop_concurrently() {
    for strategy in [Strategy::independent(), Strategy::one_for_one()] {
        let system = System::new("test");
        let slow = system.keyed_actors("slow", |_: &u32| SlowStopper);
        let slow = slow.supervision(strategy).await.unwrap();
        for key in 0..1_000 {
            slow.get(&key).unwrap().activate().await.unwrap();
        }

        let start = tokio::time::Instant::now();
        slow.stop();
        slow.terminated().await;
        assert!(
            start.elapsed() < Duration::from_secs(2),
            "{:?}",
            start.elapsed()
        );
    }
}

/// Only 1,000 actors may be active, so most accesses passivate or reactivate one.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn random_access_to_100k_actors_loses_no_state_slow() {
    let system = System::new("test");
    let bank = Bank::default();
    let accounts = spawn_bounded_accounts(&system, &bank, 1_000).await;
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    for key in 0..100_000 {
        accounts.get(&key).unwrap().deposit(1).await.unwrap();
        let other = rng.next_u32() % (key + 1);
        accounts.get(&other).unwrap().deposit(1).await.unwrap();
    }

    assert!(
        accounts.active_count() <= 1_100,
        "{}",
        accounts.active_count()
    );
    assert_eq!(bank.balances.lock().values().sum::<u64>(), 200_000);
    assert_eq!(system.dead_letter_counts().total(), 0);
}
