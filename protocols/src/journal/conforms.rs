//! What each storage has to do.

use super::storage::{Change, Place, Storage};

const fn place(journal: u64, shelf: u8, index: u64) -> Place {
    Place {
        journal,
        shelf,
        index,
    }
}

fn put(place: Place, record: &str) -> Change {
    Change::Put(place, record.into())
}

/// Tests a storage: for who writes one. The function opens it, each time with what was written
/// before; at first it is empty.
///
/// # Panics
///
/// When the storage does not keep to what [`Storage`] says.
///
/// ```
/// use greenroom_protocols::journal::{Disk, MemoryStorage, conforms};
///
/// let disk = Disk::default();
/// conforms(|| MemoryStorage::on(&disk));
/// ```
pub fn conforms<S: Storage>(mut open: impl FnMut() -> S) {
    let mut storage = open();
    assert!(all(&mut storage).is_empty(), "it is not empty at first");
    changes_are_made_in_their_order(&mut storage);
    let before = all(&mut storage);
    drop(storage);
    let mut storage = open();
    assert_eq!(all(&mut storage), before, "it has forgotten something");
    records_are_read_by_their_places(&mut storage);
    long_reads_come_in_parts(&mut storage);
}

fn all(storage: &mut impl Storage) -> Vec<(Place, Vec<u8>)> {
    storage
        .read(Place::ALL, usize::MAX)
        .expect("it can be read")
}

fn write(storage: &mut impl Storage, changes: &[Change]) {
    storage.write(changes.to_vec()).expect("it can be written");
}

fn changes_are_made_in_their_order(storage: &mut impl Storage) {
    let at = |index| place(7, 1, index);
    write(storage, &[]);
    write(
        storage,
        &[put(at(1), "a"), put(at(2), "b"), put(at(3), "c")],
    );
    write(
        storage,
        &[
            put(at(2), "lost"),
            Change::Remove(at(2)..=at(9)),
            put(at(2), "d"),
            put(at(4), "e"),
            put(at(4), "f"),
        ],
    );
    let records = [
        (at(1), b"a".into()),
        (at(2), b"d".into()),
        (at(4), b"f".into()),
    ];
    assert_eq!(all(storage), records, "changes are not made in their order");
}

fn records_are_read_by_their_places(storage: &mut impl Storage) {
    write(storage, &[Change::Remove(Place::ALL)]);
    let (most, far) = (u64::MAX, 1 << 63);
    let places = [
        place(0, 0, 0),
        place(0, 0, most),
        place(0, 255, 0),
        place(1, 1, 255),
        place(1, 1, 256),
        place(far, 0, far),
        place(most, 255, most),
    ];
    // Last ones first, and an empty one among them.
    let changes = places
        .iter()
        .rev()
        .map(|it| Change::Put(*it, vec![0; usize::from(it.shelf)]));
    write(storage, &changes.collect::<Vec<_>>());
    let found: Vec<_> = all(storage).into_iter().map(|(place, _)| place).collect();
    assert_eq!(
        found, places,
        "records are not in the order of their places"
    );
    let some = storage
        .read(places[2]..=places[4], usize::MAX)
        .expect("it can be read");
    let some: Vec<_> = some.into_iter().map(|(place, _)| place).collect();
    assert_eq!(some, places[2..=4], "a part is not read by its places");
    write(storage, &[Change::Remove(places[1]..=places[5])]);
    assert_eq!(all(storage).len(), 2, "a part is not removed by its places");
}

fn long_reads_come_in_parts(storage: &mut impl Storage) {
    write(storage, &[Change::Remove(Place::ALL)]);
    let long = vec![7; 3 << 20];
    let changes = (0..4).map(|index| Change::Put(place(1, 1, index), long.clone()));
    write(storage, &changes.collect::<Vec<_>>());
    let read = storage.read(Place::ALL, 1_000).expect("it can be read");
    let is_first = read
        .first()
        .is_some_and(|first| *first == (place(1, 1, 0), long));
    assert!(is_first, "a long record is not read as it was written");
    assert!(read.len() < 4, "more is read at a time than was asked for");
    let some = storage.read(Place::ALL, 7 << 20).expect("it can be read");
    assert_eq!(some.len(), 3, "less is read at a time than was asked for");
}
