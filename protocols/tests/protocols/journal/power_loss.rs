//! A file on a disk that loses its power: what was not synced is lost, in part or torn.

use greenroom::testkit::for_seeds;
use greenroom_protocols::journal::{RecordKey, RedbStorage, Storage, StorageError, WriteOp};
use redb::Database;

use crate::disk::FaultyDisk;

fn open(disk: &FaultyDisk) -> RedbStorage {
    try_open(disk).expect("nothing is damaged")
}

fn try_open(disk: &FaultyDisk) -> Result<RedbStorage, StorageError> {
    let database = Database::builder().create_with_backend(disk.clone());
    RedbStorage::from_database(database.map_err(|error| StorageError(error.to_string()))?)
}

const fn record_key(index: u64) -> RecordKey {
    RecordKey {
        journal: 1,
        keyspace: 0,
        index,
    }
}

#[test]
fn acknowledged_batches_survive_power_loss_atomically() {
    for_seeds(0..40, |seed| {
        let disk = FaultyDisk::new(seed);
        let (mut batch, mut power_losses) = (0, 0);
        for _ in 0..10 {
            let mut storage = open(&disk);
            let records = storage.read(record_key(0)..=record_key(u64::MAX), usize::MAX);
            let records = records.expect("it can be read");
            // A batch writes its number to three places.
            let batch_number = |(_, record): &(RecordKey, Vec<u8>)| {
                let number = record.first_chunk().expect("it begins with its number");
                u64::from_le_bytes(*number)
            };
            let recovered = records.first().map_or(0, batch_number);
            assert!(
                records.iter().all(|entry| batch_number(entry) == recovered),
                "torn"
            );
            assert!(
                recovered == batch || recovered == batch + 1,
                "{recovered} is there, and {batch} was acknowledged"
            );
            batch = recovered;
            disk.schedule_power_loss();
            loop {
                let record = [&(batch + 1).to_le_bytes()[..], &[9; 3_000]].concat();
                let ops =
                    [1, 500, 90_000].map(|index| WriteOp::Put(record_key(index), record.clone()));
                if storage.write(ops.to_vec()).is_err() {
                    break;
                }
                batch += 1;
            }
            power_losses += 1;
            drop(storage);
            disk.power_on();
        }
        assert!(power_losses == 10 && batch > 10, "{batch} batches in all");
    });
}

/// A database can take damage for a write that was not finished, and go back to the one before:
/// what was acknowledged would be gone without a word.
#[test]
fn bit_flip_is_harmless_or_detected_on_every_open() {
    let disk = FaultyDisk::new(1);
    let mut storage = open(&disk);
    let record = |index: u64| vec![index as u8; 3_000];
    for index in 1..=9 {
        let put = vec![WriteOp::Put(record_key(index), record(index))];
        storage.write(put).expect("there is room");
    }
    disk.kill();
    drop(storage);
    let (mut intact, mut errors) = (0, 0);
    for_seeds(0..300, |seed| {
        let corrupted = disk.with_flipped_bit(seed);
        let read = || {
            let mut storage = try_open(&corrupted)?;
            storage.read(record_key(0)..=record_key(u64::MAX), usize::MAX)
        };
        // A repair may have hidden by the second time what was wrong at the first.
        for _ in 0..2 {
            let Ok(records) = read() else {
                errors += 1;
                continue;
            };
            intact += 1;
            let expected = (1..=9).map(|index| (record_key(index), record(index)));
            assert!(records.into_iter().eq(expected), "records are gone");
        }
    });
    assert!(intact > 50 && errors > 50, "{intact} {errors}");
}

#[test]
fn full_disk_fails_writes_and_keeps_acknowledged_records() {
    let disk = FaultyDisk::new(1);
    let mut storage = open(&disk);
    disk.set_capacity(4 << 20);
    let put = |index| vec![WriteOp::Put(record_key(index), vec![7; 64 << 10])];
    let written = (0..1_000).take_while(|index| storage.write(put(*index)).is_ok());
    let written = written.count();
    assert!((10..100).contains(&written), "{written} fit");
    let error = storage.write(put(1_000)).expect_err("it does not go on");
    assert!(!error.to_string().is_empty());
    drop(storage);
    disk.set_capacity(u64::MAX);
    let mut storage = open(&disk);
    let records = storage.read(record_key(0)..=record_key(u64::MAX), usize::MAX);
    assert!(records.expect("it can be read").len() >= written);
    storage.write(put(1_000)).expect("there is room");
}
