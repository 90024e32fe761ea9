//! The conformance suite for [`Storage`] implementations.

use super::storage::{RecordKey, Storage, WriteOp};

const fn record_key(journal: u64, keyspace: u8, index: u64) -> RecordKey {
    RecordKey {
        journal,
        keyspace,
        index,
    }
}

fn put(key: RecordKey, record: &str) -> WriteOp {
    WriteOp::Put(key, record.into())
}

/// Tests a custom [`Storage`] implementation. `open` is called several times: it must return an
/// empty storage first, and then reopen the same data.
///
/// # Panics
///
/// Panics if the storage violates the contract of [`Storage`].
///
/// ```
/// use greenroom::unstable::journal::{MemoryDisk, MemoryStorage, run_conformance_suite};
///
/// let disk = MemoryDisk::default();
/// run_conformance_suite(|| MemoryStorage::with_disk(&disk));
/// ```
pub fn run_conformance_suite<S: Storage>(mut open: impl FnMut() -> S) {
    let mut storage = open();
    assert!(
        read_all(&mut storage).is_empty(),
        "a new storage must be empty"
    );

    writes_are_applied_in_order(&mut storage);
    let before = read_all(&mut storage);
    drop(storage);

    let mut storage = open();
    assert_eq!(
        read_all(&mut storage),
        before,
        "records must survive reopening the storage"
    );

    reads_and_deletes_follow_key_order(&mut storage);
    reads_respect_byte_limit(&mut storage);
    single_records_are_read_and_deleted(&mut storage);
}

fn read_all(storage: &mut impl Storage) -> Vec<(RecordKey, Vec<u8>)> {
    storage
        .read(RecordKey::ALL, usize::MAX)
        .expect("reading the storage must succeed")
}

fn write(storage: &mut impl Storage, ops: &[WriteOp]) {
    storage
        .write(ops.to_vec())
        .expect("writing to the storage must succeed");
}

fn writes_are_applied_in_order(storage: &mut impl Storage) {
    let key_at = |index| record_key(7, 1, index);
    write(storage, &[]);
    write(
        storage,
        &[
            put(key_at(1), "a"),
            put(key_at(2), "b"),
            put(key_at(3), "c"),
        ],
    );
    write(
        storage,
        &[
            put(key_at(2), "lost"),
            WriteOp::DeleteRange(key_at(2)..=key_at(9)),
            put(key_at(2), "d"),
            put(key_at(4), "e"),
            put(key_at(4), "f"),
        ],
    );

    let records = [
        (key_at(1), b"a".into()),
        (key_at(2), b"d".into()),
        (key_at(4), b"f".into()),
    ];
    assert_eq!(
        read_all(storage),
        records,
        "write operations must be applied in order"
    );
}

fn reads_and_deletes_follow_key_order(storage: &mut impl Storage) {
    write(storage, &[WriteOp::DeleteRange(RecordKey::ALL)]);
    let max = u64::MAX;
    let high_bit = 1 << 63;
    let keys = [
        record_key(0, 0, 0),
        record_key(0, 0, max),
        record_key(0, 255, 0),
        record_key(1, 1, 255),
        record_key(1, 1, 256),
        record_key(high_bit, 0, high_bit),
        record_key(max, 255, max),
    ];

    // Written in reverse key order, and some records are empty.
    let ops = keys
        .iter()
        .rev()
        .map(|key| WriteOp::Put(*key, vec![0; usize::from(key.keyspace)]));

    write(storage, &ops.collect::<Vec<_>>());

    let found: Vec<_> = read_all(storage).into_iter().map(|(key, _)| key).collect();
    assert_eq!(found, keys, "records must be returned in key order");

    let page = storage
        .read(keys[2]..=keys[4], usize::MAX)
        .expect("reading the storage must succeed");
    let page: Vec<_> = page.into_iter().map(|(key, _)| key).collect();
    assert_eq!(
        page,
        keys[2..=4],
        "a read must return exactly the keys in its range"
    );

    write(storage, &[WriteOp::DeleteRange(keys[1]..=keys[5])]);
    assert_eq!(
        read_all(storage).len(),
        2,
        "a delete must remove exactly the keys in its range"
    );
}

fn reads_respect_byte_limit(storage: &mut impl Storage) {
    write(storage, &[WriteOp::DeleteRange(RecordKey::ALL)]);
    let large = vec![7; 3 << 20];
    let ops = (0..4).map(|index| WriteOp::Put(record_key(1, 1, index), large.clone()));
    write(storage, &ops.collect::<Vec<_>>());

    let read = storage
        .read(RecordKey::ALL, 1_000)
        .expect("reading the storage must succeed");
    let is_first = read
        .first()
        .is_some_and(|first| *first == (record_key(1, 1, 0), large));
    assert!(
        is_first,
        "a record larger than `max_bytes` must be returned intact"
    );
    assert!(
        read.len() < 4,
        "a read must stop after it exceeds `max_bytes`"
    );

    let page = storage
        .read(RecordKey::ALL, 7 << 20)
        .expect("reading the storage must succeed");
    assert_eq!(
        page.len(),
        3,
        "a read must end with the record that exceeds `max_bytes`"
    );
}

fn single_records_are_read_and_deleted(storage: &mut impl Storage) {
    let key_at = |index| record_key(9, 1, index);
    let delete = |index| WriteOp::DeleteRange(key_at(index)..=key_at(index));
    let old = [1, 2, 3, 5].map(|index| put(key_at(index), "old"));
    write(storage, &old);

    let restored = put(key_at(2), "new");
    let lost = put(key_at(4), "lost");
    write(storage, &[delete(1), delete(2), restored, lost, delete(4)]);

    let records = storage
        .read(key_at(1)..=key_at(4), 1 << 20)
        .expect("reading the storage must succeed");
    assert_eq!(
        records,
        [(key_at(2), b"new".into()), (key_at(3), b"old".into())],
        "puts and deletions of single records must apply in their order"
    );
}
