//! A thousand transfers while their process dies again and again: no money is made or lost.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::System;
use greenroom_protocols::journal::{JournalStore, RedbStorage};
use greenroom_protocols::two_phase::{
    Coordinator, Participant, ParticipantKey, ResourceManager, TwoPhaseConfig,
};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::bank::{Adjust, NORTH, SOUTH, open_accounts};

/// Accounts that have so many cents at first.
const ACCOUNTS: u64 = 50;
const INITIAL_CENTS: i64 = 100;

/// What a process has of its bank.
pub(crate) type BankProcess<P> = (Coordinator, [Participant<P>; 2]);

/// Has money moved from the first party to the second one, in one life after the other. Each ends
/// where it is, after once or twice this time. In the last one nobody is in doubt any more.
pub(crate) fn run_transfers_with_crashes<P: ResourceManager<Operation: Clone>>(
    keys: &[ParticipantKey<P::Operation>; 2],
    adjust: fn(&str, i64) -> P::Operation,
    min_uptime: Duration,
    open: &impl AsyncFn(&System) -> BankProcess<P>,
) {
    let (committed, [from, to]) = (AtomicU64::new(0), keys);
    let account = |number| format!("account-{}", number % ACCOUNTS);
    for run in 0..100 {
        let (runtime, system) = (Runtime::new().expect("a runtime"), System::new("bank"));
        let is_last = committed.load(Ordering::Relaxed) >= 1_000;
        let _guard = runtime.enter();
        runtime.block_on(async {
            let (coordinator, participants) = open(&system).await;
            if run == 0 {
                for number in 0..ACCOUNTS {
                    let deposit = adjust(&account(number), INITIAL_CENTS);
                    let result = coordinator.begin().enlist(from, &deposit).commit().await;
                    result.expect("it is there");
                }
            }
            if is_last {
                for participant in &participants {
                    participant.wait_idle().await.expect("it is there");
                }
                return;
            }
            let transfers = stream::iter(0..).for_each_concurrent(64, async |number| {
                let debit = adjust(&account(number), -1);
                let credit = adjust(&account(number * 7 + run), 1);
                let result = coordinator
                    .begin()
                    .enlist(from, &debit)
                    .enlist(to, &credit)
                    .commit()
                    .await;
                committed.fetch_add(u64::from(result.is_ok()), Ordering::Relaxed);
            });
            let _ = timeout(min_uptime.mul_f64(1.0 + run as f64 * 0.37 % 1.0), transfers).await;
        });
        if is_last {
            assert!(run > 1, "all was done in one life");
            return;
        }
    }
    panic!("only {} transfers were done", committed.into_inner());
}

async fn open_store(system: &System, dir: &TempDir) -> JournalStore {
    let file = dir.path().join("journals.redb");
    // The thread of the life before may not have closed it yet.
    let storage = loop {
        match RedbStorage::open(&file) {
            Ok(storage) => break storage,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    let store = JournalStore::open(system, "journals", storage).await;
    store.expect("it opens")
}

#[test]
fn tables_on_redb_conserve_money_across_crashes() {
    let dir = tempfile::tempdir().expect("a folder");
    let open = async |system: &System| {
        let store = open_store(system, &dir).await;
        let (_, north) = open_accounts(system, &NORTH, store.journal(1))
            .await
            .expect("they open");
        let (_, south) = open_accounts(system, &SOUTH, store.journal(2))
            .await
            .expect("they open");
        let config = TwoPhaseConfig::default();
        let coordinator = Coordinator::open(system, "bank", store.journal(3), config).await;
        (coordinator.expect("it opens"), [north, south])
    };
    let adjust = |account: &str, cents| Adjust(account.to_owned(), cents);
    run_transfers_with_crashes(&[NORTH, SOUTH], adjust, Duration::from_millis(150), &open);

    let (runtime, system) = (Runtime::new().expect("a runtime"), System::new("bank"));
    runtime.block_on(async {
        let store = open_store(&system, &dir).await;
        let mut sums = Vec::new();
        for (key, journal_id) in [(&NORTH, 1), (&SOUTH, 2)] {
            let accounts = open_accounts(&system, key, store.journal(journal_id)).await;
            sums.push(
                accounts
                    .expect("they open")
                    .0
                    .rows()
                    .await
                    .values()
                    .sum::<i64>(),
            );
        }
        assert!(sums[1] >= 1_000, "{sums:?}");
        assert_eq!(sums.iter().sum::<i64>(), ACCOUNTS as i64 * INITIAL_CENTS);
    });
}
