//! Two-phase commit conserves money under crashes, network faults and contention.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::System;
use greenroom::testkit::{self, for_seeds, run_cluster};
use greenroom_protocols::journal::{
    JournalStore, MemoryDisk, MemoryStorage, RecordKey, Storage, StorageError, WriteOp,
};
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, NoVoteReason, TransactionError, TwoPhaseConfig,
};
use greenroom_support::effort;
use tokio::time::{Instant, sleep, timeout};

use super::bank::{Adjust, Bank, NODES, NORTH, SOUTH, open_accounts};

const RUN_DURATION: Duration = Duration::from_secs(60);

#[test]
fn money_is_conserved_under_random_faults() {
    let committed = Cell::new(0);
    let failed = Cell::new(0);
    for_seeds(effort::seeds(0..12), |seed| {
        run_cluster(seed, async |cluster| {
            let bank = Bank::start(cluster).await;
            let names = ["a", "b", "c", "d", "e"];
            for name in names {
                bank.deposit(&NORTH, name, 100_000).await;
                bank.deposit(&SOUTH, name, 100_000).await;
            }

            let start_time = Instant::now();
            let client = async |client_id: usize| {
                for round in 0.. {
                    sleep(Duration::from_millis(50)).await;
                    if start_time.elapsed() > RUN_DURATION {
                        return;
                    }

                    let from = names[client_id];
                    let to = names[(client_id + round) % 5];
                    let cents = if round % 2 == 0 { 30 } else { -20 };
                    match bank.transfer(from, to, cents).await {
                        Ok(()) => committed.set(committed.get() + 1),
                        Err(TransactionError::CoordinatorStopped) => {}
                        Err(_) => failed.set(failed.get() + 1),
                    }
                }
            };

            let clients = join_all((0..5).map(client));
            join(cluster.inject_random_faults(RUN_DURATION, &NODES), clients).await;

            for name in ["north", "south"] {
                bank.participant(name)
                    .wait_idle()
                    .await
                    .expect("the participant is running");
            }

            assert_eq!(
                bank.total_balance("north").await + bank.total_balance("south").await,
                1_000_000
            );
        });
    });

    if effort::IS_FULL {
        let committed = committed.get();
        let failed = failed.get();
        assert!(
            committed > 1_500 && failed > 150,
            "too few outcomes: {committed} committed, {failed} failed or unknown"
        );
    }
}

/// A storage that simulates a process crash during a write. `is_durable` sets whether that write
/// reaches the disk.
struct CrashingStorage {
    storage: MemoryStorage,
    /// Number of writes that succeed before the crash.
    writes_until_crash: u64,
    is_durable: bool,
}

impl Storage for CrashingStorage {
    const BLOCKING: bool = false;

    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        let crashes = self.writes_until_crash == 0;
        if !crashes || self.is_durable {
            self.storage.write(ops)?;
        }

        self.writes_until_crash = self.writes_until_crash.saturating_sub(1);
        match crashes {
            true => Err(StorageError::new("simulated crash")),
            false => Ok(()),
        }
    }

    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        self.storage.read(keys, max_bytes)
    }
}

/// Pays 7 into both accounts in one transaction, and adds 7 to `acknowledged` if it commits.
/// Returns both balances once no transaction is in doubt, or `None` after a crash.
async fn pay(
    system: &System,
    storage: CrashingStorage,
    acknowledged: &Cell<i64>,
) -> Option<[i64; 2]> {
    let store = JournalStore::open(system, "journals", storage).await.ok()?;
    let north = open_accounts(system, &NORTH, store.journal(1)).await.ok()?;
    let south = open_accounts(system, &SOUTH, store.journal(2)).await.ok()?;
    let config = TwoPhaseConfig::default();
    let coordinator = Coordinator::open(system, "bank", store.journal(3), config).await;
    let coordinator = coordinator.ok()?;
    let operation = Adjust("ann".to_owned(), 7);
    let transfer = coordinator
        .begin()
        .enlist(&NORTH, &operation)
        .enlist(&SOUTH, &operation);

    timeout(Duration::from_secs(60), transfer.commit())
        .await
        .ok()?
        .ok()?;
    acknowledged.set(acknowledged.get() + 7);

    let mut balances = [0; 2];
    for ((table, participant), balance) in [north, south].iter().zip(&mut balances) {
        participant.wait_idle().await.ok()?;
        *balance = table.rows().await["ann"];
    }

    Some(balances)
}

#[test]
fn transfer_is_atomic_when_the_process_crashes_at_any_write() {
    let mut crashes = 0;
    for (writes, is_durable) in (0..).flat_map(|writes| [(writes, false), (writes, true)]) {
        let disk = MemoryDisk::default();
        let acknowledged = Cell::new(0);
        let run_process = |writes| {
            crate::fatal::run(writes, async |system| {
                let storage = MemoryStorage::with_disk(&disk);
                let crashing = CrashingStorage {
                    storage,
                    writes_until_crash: writes,
                    is_durable,
                };
                pay(&system, crashing, &acknowledged).await
            })
        };

        let first = run_process(writes);
        // The second run recovers and does not crash.
        let [north, south] = run_process(u64::MAX).expect("the second run succeeds");
        assert_eq!(north, south, "after {writes} writes");
        assert!((acknowledged.get()..=14).contains(&north), "{north}");

        if first.is_some() {
            break;
        }

        crashes += 1;
    }

    assert!(crashes >= 8, "only {crashes} crash points were tested");
}

#[test]
fn contending_transactions_commit_or_report_lock_conflict() {
    testkit::run(1, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let store = store.expect("the store opens");
        let (north, _) = open_accounts(&system, &NORTH, store.journal(1))
            .await
            .expect("the participant opens");
        let (south, _) = open_accounts(&system, &SOUTH, store.journal(2))
            .await
            .expect("the participant opens");

        let config = TwoPhaseConfig::default();
        let coordinator = Coordinator::open(&system, "bank", store.journal(3), config).await;
        let coordinator = coordinator.expect("the coordinator opens");
        let transfers = (0..200).map(async |_| {
            let operation = Adjust("ann".to_owned(), 1);
            coordinator
                .begin()
                .enlist(&NORTH, &operation)
                .enlist(&SOUTH, &operation)
                .commit()
                .await
        });

        let results = join_all(transfers).await;
        let is_conflict = |result: &Result<(), TransactionError>| {
            matches!(
                result,
                Err(TransactionError::Refused {
                    reason: NoVoteReason::LockConflict,
                    ..
                })
            )
        };
        assert!(
            results
                .iter()
                .all(|result| result.is_ok() || is_conflict(result)),
            "{results:?}"
        );

        let committed = results.iter().filter(|result| result.is_ok()).count();
        assert_eq!(
            (north.rows().await["ann"], south.rows().await["ann"]),
            (committed as i64, committed as i64)
        );
        assert!(committed > 190, "only {committed} transactions committed");
    });
}
