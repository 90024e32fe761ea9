//! Whatever happens to the nodes, no money is made or lost.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::System;
use greenroom::testkit::{self, for_seeds, run_cluster};
use greenroom_protocols::inspect::Inspector;
use greenroom_protocols::journal::{
    Change, Disk, Journals, MemoryStorage, Place, Storage, StorageError,
};
use greenroom_protocols::two_phase::{Refusal, Settings, TransactionError, Transactions};
use tokio::time::{Instant, sleep, timeout};

use super::bank::{Bank, Change as Pay, NODES, NORTH, SOUTH, accounts};

const TIME: Duration = Duration::from_secs(60);

#[test]
fn no_money_is_made_or_lost_in_any_storm() {
    let (done, not) = (Cell::new(0), Cell::new(0));
    for_seeds(0..12, |seed| {
        run_cluster(seed, async |cluster| {
            let bank = Bank::start(cluster).await;
            let names = ["a", "b", "c", "d", "e"];
            for name in names {
                bank.pay_in(&NORTH, name, 100_000).await;
                bank.pay_in(&SOUTH, name, 100_000).await;
            }
            let begun = Instant::now();
            let client = async |number: usize| {
                for round in 0.. {
                    sleep(Duration::from_millis(50)).await;
                    if begun.elapsed() > TIME {
                        return;
                    }
                    let (from, to) = (names[number], names[(number + round) % 5]);
                    let cents = if round % 2 == 0 { 30 } else { -20 };
                    match bank.transfer(from, to, cents).await {
                        Ok(()) => done.set(done.get() + 1),
                        Err(TransactionError::Ended) => {}
                        Err(_) => not.set(not.get() + 1),
                    }
                }
            };
            let clients = join_all((0..5).map(client));
            join(cluster.storm(TIME, &NODES), clients).await;
            for name in ["north", "south"] {
                bank.seat(name).settled().await.expect("it is there");
            }
            assert_eq!(bank.sum("north").await + bank.sum("south").await, 1_000_000);
        });
    });
    let (done, not) = (done.get(), not.get());
    assert!(
        done > 1_500 && not > 150,
        "{done} were done, {not} perhaps not"
    );
}

/// A disk of a process that dies with a write: it is durable then, or not.
struct Dying {
    storage: MemoryStorage,
    /// How many come before that.
    writes: u64,
    is_durable: bool,
}

impl Storage for Dying {
    const BLOCKS: bool = false;

    fn write(&mut self, changes: Vec<Change>) -> Result<(), StorageError> {
        let dies = self.writes == 0;
        if !dies || self.is_durable {
            self.storage.write(changes)?;
        }
        self.writes = self.writes.saturating_sub(1);
        match dies {
            true => Err(StorageError("the process dies".to_owned())),
            false => Ok(()),
        }
    }

    fn read(
        &mut self,
        places: RangeInclusive<Place>,
        bytes: usize,
    ) -> Result<Vec<(Place, Vec<u8>)>, StorageError> {
        self.storage.read(places, bytes)
    }
}

/// Pays the same into both accounts. It says whether that is acknowledged, and what is there once
/// nobody is in doubt.
async fn pay(system: &System, storage: Dying, acknowledged: &Cell<i64>) -> Option<[i64; 2]> {
    let journals = Journals::open(system, "journals", storage).await.ok()?;
    let north = accounts(system, &NORTH, journals.journal(1)).await.ok()?;
    let south = accounts(system, &SOUTH, journals.journal(2)).await.ok()?;
    let settings = Settings::default();
    let bank = Transactions::open(system, "bank", journals.journal(3), settings).await;
    let (bank, change) = (bank.ok()?, Pay("ann".to_owned(), 7));
    let transfer = bank.begin().ask(&NORTH, &change).ask(&SOUTH, &change);
    timeout(Duration::from_secs(60), transfer.commit())
        .await
        .ok()?
        .ok()?;
    acknowledged.set(acknowledged.get() + 7);
    let mut balances = [0; 2];
    for ((table, seat), balance) in [north, south].iter().zip(&mut balances) {
        seat.settled().await.ok()?;
        *balance = table.rows().await["ann"];
    }
    Some(balances)
}

#[test]
fn a_transfer_is_done_or_not_whichever_write_its_process_dies_with() {
    let mut deaths = 0;
    for (writes, is_durable) in (0..).flat_map(|it| [(it, false), (it, true)]) {
        let (disk, acknowledged) = (Disk::default(), Cell::new(0));
        let live = |writes| {
            crate::fatal::run(writes, async |system| {
                let storage = MemoryStorage::on(&disk);
                let dying = Dying {
                    storage,
                    writes,
                    is_durable,
                };
                pay(&system, dying, &acknowledged).await
            })
        };
        let first = live(writes);
        // In the next life all goes well.
        let [north, south] = live(u64::MAX).expect("nothing dies");
        assert_eq!(north, south, "after {writes} writes");
        assert!((acknowledged.get()..=14).contains(&north), "{north}");
        if first.is_some() {
            break;
        }
        deaths += 1;
    }
    assert!(deaths >= 8, "{deaths} deaths are few for a transfer");
}

#[test]
fn who_is_in_doubt_says_so_until_the_coordinator_is_back() {
    let doubts = Cell::new(0);
    for_seeds(0..20, |seed| {
        run_cluster(1, async |cluster| {
            let bank = Bank::start(cluster).await;
            bank.pay_in(&NORTH, "ann", 100).await;
            bank.pay_in(&SOUTH, "bob", 100).await;
            let transfer = bank.transfer("ann", "bob", 30);
            let ended = timeout(Duration::from_millis(seed), transfer).await;
            cluster.kill("bank");
            sleep(Duration::from_secs(20)).await;
            let north = bank.seat("north");
            let in_doubt = north.in_doubt().await.expect("it is there");
            let shown = Inspector::default().seat("north", &north).look().await;
            assert_eq!(shown.in_doubt["north"], in_doubt.len());
            if let [doubt] = &in_doubt[..] {
                assert!(ended.is_err(), "{ended:?}");
                assert_eq!(
                    (&doubt.id.coordinator[..5], &doubt.locks[..]),
                    ("bank.", &["ann".to_owned()][..])
                );
                assert!(doubt.since > Duration::from_secs(19), "{:?}", doubt.since);
                doubts.set(doubts.get() + 1);
            }
            cluster.restart("bank").await;
            for name in ["north", "south"] {
                bank.seat(name).settled().await.expect("it is there");
            }
            let sums = (bank.sum("north").await, bank.sum("south").await);
            assert!([(100, 100), (70, 130)].contains(&sums), "{sums:?}");
        });
    });
    assert!(
        doubts.get() > 2,
        "{} times somebody was in doubt",
        doubts.get()
    );
}

#[test]
fn all_have_the_same_two_accounts_in_turn() {
    testkit::run(1, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journals = journals.expect("it opens");
        let (north, _) = accounts(&system, &NORTH, journals.journal(1))
            .await
            .expect("it opens");
        let (south, _) = accounts(&system, &SOUTH, journals.journal(2))
            .await
            .expect("it opens");
        let settings = Settings::default();
        let bank = Transactions::open(&system, "bank", journals.journal(3), settings).await;
        let bank = bank.expect("it opens");
        let transfers = (0..200).map(async |_| {
            let change = Pay("ann".to_owned(), 1);
            bank.begin()
                .ask(&NORTH, &change)
                .ask(&SOUTH, &change)
                .commit()
                .await
        });
        let ends = join_all(transfers).await;
        let conflict = |end: &Result<(), TransactionError>| {
            matches!(
                end,
                Err(TransactionError::Refused {
                    why: Refusal::Conflict,
                    ..
                })
            )
        };
        assert!(
            ends.iter().all(|end| end.is_ok() || conflict(end)),
            "{ends:?}"
        );
        let done = ends.iter().filter(|it| it.is_ok()).count();
        assert_eq!(
            (north.rows().await["ann"], south.rows().await["ann"]),
            (done as i64, done as i64)
        );
        assert!(done > 190, "only {done} had them in time");
    });
}
