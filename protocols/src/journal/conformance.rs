//! What each storage has to do.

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

/// Tests a storage: for who writes one. The function opens it, each time with what was written
/// before; at first it is empty.
///
/// # Panics
///
/// When the storage does not keep to what [`Storage`] says.
///
/// ```
/// use greenroom_protocols::journal::{MemoryDisk, MemoryStorage, run_conformance_suite};
///
/// let disk = MemoryDisk::default();
/// run_conformance_suite(|| MemoryStorage::with_disk(&disk));
/// ```
pub fn run_conformance_suite<S: Storage>(mut open: impl FnMut() -> S) {
    let mut storage = open();
    assert!(
        read_all(&mut storage).is_empty(),
        "it is not empty at first"
    );
    writes_are_applied_in_order(&mut storage);
    let before = read_all(&mut storage);
    drop(storage);
    let mut storage = open();
    assert_eq!(read_all(&mut storage), before, "it has forgotten something");
    reads_and_deletes_follow_key_order(&mut storage);
    reads_respect_byte_limit(&mut storage);
}

fn read_all(storage: &mut impl Storage) -> Vec<(RecordKey, Vec<u8>)> {
    storage
        .read(RecordKey::ALL, usize::MAX)
        .expect("it can be read")
}

fn write(storage: &mut impl Storage, ops: &[WriteOp]) {
    storage.write(ops.to_vec()).expect("it can be written");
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
        "changes are not made in their order"
    );
}

fn reads_and_deletes_follow_key_order(storage: &mut impl Storage) {
    write(storage, &[WriteOp::DeleteRange(RecordKey::ALL)]);
    let (max, high_bit) = (u64::MAX, 1 << 63);
    let keys = [
        record_key(0, 0, 0),
        record_key(0, 0, max),
        record_key(0, 255, 0),
        record_key(1, 1, 255),
        record_key(1, 1, 256),
        record_key(high_bit, 0, high_bit),
        record_key(max, 255, max),
    ];
    // Last ones first, and an empty one among them.
    let ops = keys
        .iter()
        .rev()
        .map(|key| WriteOp::Put(*key, vec![0; usize::from(key.keyspace)]));
    write(storage, &ops.collect::<Vec<_>>());
    let found: Vec<_> = read_all(storage).into_iter().map(|(key, _)| key).collect();
    assert_eq!(found, keys, "records are not in the order of their places");
    let page = storage
        .read(keys[2]..=keys[4], usize::MAX)
        .expect("it can be read");
    let page: Vec<_> = page.into_iter().map(|(key, _)| key).collect();
    assert_eq!(page, keys[2..=4], "a part is not read by its places");
    write(storage, &[WriteOp::DeleteRange(keys[1]..=keys[5])]);
    assert_eq!(
        read_all(storage).len(),
        2,
        "a part is not removed by its places"
    );
}

fn reads_respect_byte_limit(storage: &mut impl Storage) {
    write(storage, &[WriteOp::DeleteRange(RecordKey::ALL)]);
    let large = vec![7; 3 << 20];
    let ops = (0..4).map(|index| WriteOp::Put(record_key(1, 1, index), large.clone()));
    write(storage, &ops.collect::<Vec<_>>());
    let read = storage.read(RecordKey::ALL, 1_000).expect("it can be read");
    let is_first = read
        .first()
        .is_some_and(|first| *first == (record_key(1, 1, 0), large));
    assert!(is_first, "a long record is not read as it was written");
    assert!(read.len() < 4, "more is read at a time than was asked for");
    let page = storage
        .read(RecordKey::ALL, 7 << 20)
        .expect("it can be read");
    assert_eq!(page.len(), 3, "less is read at a time than was asked for");
}
