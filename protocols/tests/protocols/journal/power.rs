//! A file on a disk that loses its power: what was not synced is lost, in part or torn.

use greenroom::testkit::for_seeds;
use greenroom_protocols::journal::{Change, Place, RedbStorage, Storage, StorageError};
use redb::Database;

use crate::disk::Cached;

fn open(disk: &Cached) -> RedbStorage {
    try_open(disk).expect("nothing is damaged")
}

fn try_open(disk: &Cached) -> Result<RedbStorage, StorageError> {
    let database = Database::builder().create_with_backend(disk.clone());
    RedbStorage::with(database.map_err(|error| StorageError(error.to_string()))?)
}

const fn place(index: u64) -> Place {
    Place {
        journal: 1,
        shelf: 0,
        index,
    }
}

#[test]
fn what_was_acknowledged_survives_any_loss_of_power_and_a_batch_is_never_torn() {
    for_seeds(0..40, |seed| {
        let disk = Cached::new(seed);
        let (mut batch, mut lost) = (0, 0);
        for _ in 0..10 {
            let mut storage = open(&disk);
            let all = storage.read(place(0)..=place(u64::MAX), usize::MAX);
            let all = all.expect("it can be read");
            // A batch writes its number to three places.
            let number = |(_, record): &(Place, Vec<u8>)| {
                let number = record.first_chunk().expect("it begins with its number");
                u64::from_le_bytes(*number)
            };
            let found = all.first().map_or(0, number);
            assert!(all.iter().all(|it| number(it) == found), "torn");
            assert!(
                found == batch || found == batch + 1,
                "{found} is there, and {batch} was acknowledged"
            );
            batch = found;
            disk.fail_soon();
            loop {
                let record = [&(batch + 1).to_le_bytes()[..], &[9; 3_000]].concat();
                let changes =
                    [1, 500, 90_000].map(|index| Change::Put(place(index), record.clone()));
                if storage.write(changes.to_vec()).is_err() {
                    break;
                }
                batch += 1;
            }
            lost += 1;
            drop(storage);
            disk.power_on();
        }
        assert!(lost == 10 && batch > 10, "{batch} batches in all");
    });
}

/// A database can take damage for a write that was not finished, and go back to the one before:
/// what was acknowledged would be gone without a word.
#[test]
fn a_bit_that_flips_does_no_harm_or_is_an_error_each_time() {
    let disk = Cached::new(1);
    let mut storage = open(&disk);
    let record = |index: u64| vec![index as u8; 3_000];
    for index in 1..=9 {
        let put = vec![Change::Put(place(index), record(index))];
        storage.write(put).expect("there is room");
    }
    disk.kill();
    drop(storage);
    let (mut found, mut errors) = (0, 0);
    for_seeds(0..300, |seed| {
        let rotten = disk.rotten(seed);
        let read = || {
            let mut storage = try_open(&rotten)?;
            storage.read(place(0)..=place(u64::MAX), usize::MAX)
        };
        // A repair may have hidden by the second time what was wrong at the first.
        for _ in 0..2 {
            let Ok(all) = read() else {
                errors += 1;
                continue;
            };
            found += 1;
            let whole = (1..=9).map(|index| (place(index), record(index)));
            assert!(all.into_iter().eq(whole), "records are gone");
        }
    });
    assert!(found > 50 && errors > 50, "{found} {errors}");
}

#[test]
fn a_full_disk_is_an_error_and_what_was_acknowledged_is_there_once_it_has_room() {
    let disk = Cached::new(1);
    let mut storage = open(&disk);
    disk.limit(4 << 20);
    let put = |index| vec![Change::Put(place(index), vec![7; 64 << 10])];
    let written = (0..1_000).take_while(|index| storage.write(put(*index)).is_ok());
    let written = written.count();
    assert!((10..100).contains(&written), "{written} fit");
    let error = storage.write(put(1_000)).expect_err("it does not go on");
    assert!(!error.to_string().is_empty());
    drop(storage);
    disk.limit(u64::MAX);
    let mut storage = open(&disk);
    let all = storage.read(place(0)..=place(u64::MAX), usize::MAX);
    assert!(all.expect("it can be read").len() >= written);
    storage.write(put(1_000)).expect("there is room");
}
