//! Money is conserved over 1,000 transfers while the process crashes repeatedly.

use std::time::Duration;

use greenroom::System;
use greenroom_protocols::journal::{FileStorage, JournalStore};
use greenroom_protocols::two_phase::{Coordinator, CoordinatorExt, TwoPhaseConfig};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::bank::{Adjust, NORTH, SOUTH, open_accounts};
use super::transfers::{ACCOUNTS, INITIAL_CENTS, run_transfers_with_crashes};

async fn open_store(system: &System, dir: &TempDir) -> JournalStore {
    let file = dir.path().join("journals");
    // The storage thread of the previous run may not have closed the file yet.
    let storage = loop {
        match FileStorage::open(&file) {
            Ok(storage) => break storage,
            Err(_) => tokio::task::yield_now().await,
        }
    };

    let store = JournalStore::open(system, "journals", storage).await;
    store.expect("the store opens")
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn tables_on_files_conserve_money_across_crashes() {
    let dir = tempfile::tempdir().expect("a temp dir is created");
    let open = async |system: &System| {
        let store = open_store(system, &dir).await;
        let (_, north) = open_accounts(system, &NORTH, store.journal(1))
            .await
            .expect("the participant opens");

        let (_, south) = open_accounts(system, &SOUTH, store.journal(2))
            .await
            .expect("the participant opens");
        let config = TwoPhaseConfig::default();
        let coordinator = Coordinator::open(system, "bank", store.journal(3), config).await;
        (coordinator.expect("the coordinator opens"), [north, south])
    };

    let adjust = |account: &str, cents| Adjust(account.to_owned(), cents);
    run_transfers_with_crashes(&[NORTH, SOUTH], adjust, Duration::from_millis(150), &open);

    let runtime = Runtime::new().expect("the runtime starts");
    let system = System::new("bank");
    runtime.block_on(async {
        let store = open_store(&system, &dir).await;
        let mut sums = Vec::new();
        for (key, journal_id) in [(&NORTH, 1), (&SOUTH, 2)] {
            let accounts = open_accounts(&system, key, store.journal(journal_id)).await;
            sums.push(
                accounts
                    .expect("the participant opens")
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
