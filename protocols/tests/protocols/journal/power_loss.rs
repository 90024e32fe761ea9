//! redb storage under disk faults. On power loss, unsynced writes are lost or torn.

use greenroom::testkit::for_seeds;
use greenroom_protocols::journal::{RecordKey, RedbStorage, Storage, StorageError, WriteOp};
use redb::Database;

use crate::disk::FaultyDisk;

fn open(disk: &FaultyDisk) -> RedbStorage {
    try_open(disk).expect("the storage is not corrupt")
}

fn try_open(disk: &FaultyDisk) -> Result<RedbStorage, StorageError> {
    let database = Database::builder().create_with_backend(disk.clone());
    RedbStorage::from_database(database.map_err(StorageError::from_error)?)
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
            let records = records.expect("the read succeeds");
            // Each batch writes its number to three keys.
            let batch_number = |(_, record): &(RecordKey, Vec<u8>)| {
                let number = record
                    .first_chunk()
                    .expect("a record starts with its batch number");
                u64::from_le_bytes(*number)
            };
            let recovered = records.first().map_or(0, batch_number);
            assert!(
                records.iter().all(|entry| batch_number(entry) == recovered),
                "recovered a torn batch"
            );
            assert!(
                recovered == batch || recovered == batch + 1,
                "recovered batch {recovered}, but batch {batch} was acknowledged"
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
        assert!(
            power_losses == 10 && batch > 10,
            "only {batch} batches written"
        );
    });
}

/// A database can mistake corruption for an incomplete write and roll back to the previous commit,
/// which would silently lose acknowledged data.
#[test]
fn bit_flip_is_harmless_or_detected_on_every_open() {
    let disk = FaultyDisk::new(1);
    let mut storage = open(&disk);
    let record = |index: u64| vec![index as u8; 3_000];
    for index in 1..=9 {
        let put = vec![WriteOp::Put(record_key(index), record(index))];
        storage.write(put).expect("the write succeeds");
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
        // Opens twice, because a repair during the first open could hide the corruption.
        for _ in 0..2 {
            let Ok(records) = read() else {
                errors += 1;
                continue;
            };
            intact += 1;
            let expected = (1..=9).map(|index| (record_key(index), record(index)));
            assert!(
                records.into_iter().eq(expected),
                "records were silently lost"
            );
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
    assert!(
        (10..100).contains(&written),
        "{written} records fit on the disk"
    );
    let error = storage.write(put(1_000)).expect_err("the disk is full");
    assert!(!error.to_string().is_empty());
    drop(storage);
    disk.set_capacity(u64::MAX);
    let mut storage = open(&disk);
    let records = storage.read(record_key(0)..=record_key(u64::MAX), usize::MAX);
    assert!(records.expect("the read succeeds").len() >= written);
    storage
        .write(put(1_000))
        .expect("the disk has free space again");
}
