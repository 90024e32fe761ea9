//! A thousand transfers while their process dies again and again: no money is made or lost.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::System;
use greenroom_protocols::journal::{Journals, RedbStorage};
use greenroom_protocols::two_phase::{Participant, Party, Seat, Settings, Transactions};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::bank::{Change, NORTH, SOUTH, accounts};

/// Accounts that have so many cents at first.
const ACCOUNTS: u64 = 50;
const CENTS: i64 = 100;

/// What a process has of its bank.
pub(crate) type Life<P> = (Transactions, [Seat<P>; 2]);

/// Has money moved from the first party to the second one, in one life after the other. Each ends
/// where it is, after once or twice this time. In the last one nobody is in doubt any more.
pub(crate) fn live<P: Participant<Work: Clone>>(
    parties: &[Party<P::Work>; 2],
    change: fn(&str, i64) -> P::Work,
    time: Duration,
    open: &impl AsyncFn(&System) -> Life<P>,
) {
    let (done, [from, to]) = (AtomicU64::new(0), parties);
    let account = |number| format!("account-{}", number % ACCOUNTS);
    for life in 0..100 {
        let (runtime, system) = (Runtime::new().expect("a runtime"), System::new("bank"));
        let is_last = done.load(Ordering::Relaxed) >= 1_000;
        let _inside = runtime.enter();
        runtime.block_on(async {
            let (bank, seats) = open(&system).await;
            if life == 0 {
                for number in 0..ACCOUNTS {
                    let change = change(&account(number), CENTS);
                    let paid = bank.begin().ask(from, &change).commit().await;
                    paid.expect("it is there");
                }
            }
            if is_last {
                for seat in &seats {
                    seat.settled().await.expect("it is there");
                }
                return;
            }
            let transfers = stream::iter(0..).for_each_concurrent(64, async |number| {
                let take = change(&account(number), -1);
                let give = change(&account(number * 7 + life), 1);
                let end = bank.begin().ask(from, &take).ask(to, &give).commit().await;
                done.fetch_add(u64::from(end.is_ok()), Ordering::Relaxed);
            });
            let _ = timeout(time.mul_f64(1.0 + life as f64 * 0.37 % 1.0), transfers).await;
        });
        if is_last {
            assert!(life > 1, "all was done in one life");
            return;
        }
    }
    panic!("only {} transfers were done", done.into_inner());
}

async fn journals(system: &System, folder: &TempDir) -> Journals {
    let file = folder.path().join("journals.redb");
    // The thread of the life before may not have closed it yet.
    let storage = loop {
        match RedbStorage::open(&file) {
            Ok(storage) => break storage,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    let journals = Journals::open(system, "journals", storage).await;
    journals.expect("it opens")
}

#[test]
fn tables_in_a_file_lose_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let open = async |system: &System| {
        let journals = journals(system, &folder).await;
        let (_, north) = accounts(system, &NORTH, journals.journal(1))
            .await
            .expect("they open");
        let (_, south) = accounts(system, &SOUTH, journals.journal(2))
            .await
            .expect("they open");
        let settings = Settings::default();
        let bank = Transactions::open(system, "bank", journals.journal(3), settings).await;
        (bank.expect("it opens"), [north, south])
    };
    let change = |account: &str, cents| Change(account.to_owned(), cents);
    live(&[NORTH, SOUTH], change, Duration::from_millis(150), &open);

    let (runtime, system) = (Runtime::new().expect("a runtime"), System::new("bank"));
    runtime.block_on(async {
        let journals = journals(&system, &folder).await;
        let mut sums = Vec::new();
        for (party, number) in [(&NORTH, 1), (&SOUTH, 2)] {
            let accounts = accounts(&system, party, journals.journal(number)).await;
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
        assert_eq!(sums.iter().sum::<i64>(), ACCOUNTS as i64 * CENTS);
    });
}
