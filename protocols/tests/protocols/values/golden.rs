//! Pins the stored format. `GREENROOM_GOLDEN=write` rewrites the files, which breaks existing data.

use std::{env, fs};

use greenroom::codec;
use greenroom_protocols::journal::{Change, Disk, MemoryStorage, Place, RedbStorage, Storage};

use super::cases::{New, Old, cases};
use super::stores::{STORES, on_disk};

const ALL: std::ops::RangeInclusive<Place> = place(0, 0, 0)..=place(u64::MAX, u8::MAX, u64::MAX);

const fn place(journal: u64, shelf: u8, index: u64) -> Place {
    Place {
        journal,
        shelf,
        index,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn golden(name: &str, generate: impl FnOnce() -> String) -> String {
    let path = format!("tests/golden/{name}.txt");
    if env::var("GREENROOM_GOLDEN").is_ok_and(|mode| mode == "write") {
        fs::write(&path, generate()).expect(&path);
    }
    fs::read_to_string(&path).expect(&path)
}

#[test]
fn values_encode_to_the_golden_bytes() {
    let lines = cases()
        .into_iter()
        .map(|(old, _)| hex(&codec::encode(1, &old).unwrap()) + "\n");
    let text: String = lines.collect();
    assert_eq!(text, golden("values", || text.clone()));
}

#[test]
fn golden_journals_stay_readable() {
    for (store, _) in STORES {
        let text = golden(&format!("{store:?}"), || {
            let disk = Disk::default();
            store.run(&disk, Some(Old::Withdrawn(5))).unwrap();
            let records = MemoryStorage::on(&disk).read(ALL, usize::MAX).unwrap();
            records
                .iter()
                .map(|(at, record)| {
                    format!("{} {} {} {}\n", at.journal, at.shelf, at.index, hex(record))
                })
                .collect()
        });
        let records = text.lines().map(|line| {
            let words: Vec<_> = line.split(' ').collect();
            let [journal, shelf, index] = [0, 1, 2].map(|at| words[at].parse().unwrap());
            let byte = |at| u8::from_str_radix(&words[3][at..at + 2], 16).unwrap();
            Change::Put(
                place(journal, shelf as u8, index),
                (0..words[3].len()).step_by(2).map(byte).collect(),
            )
        });
        let disk = Disk::default();
        MemoryStorage::on(&disk).write(records.collect()).unwrap();
        let read = store.run(&disk, None);
        assert!(
            matches!(read, Ok(Some(New::Withdrawn(5)))),
            "{store:?}: {read:?}"
        );
    }
}

#[test]
fn storage_of_format_0_is_refused_and_left_untouched() {
    // The content, then journal 1, shelf 0 and index 0, then an unseeded checksum.
    let mut record = [&b"\x65\x01"[..], &[0; 16]].concat();
    record.extend(crc32c::crc32c(&record).to_le_bytes());
    let old = || vec![Change::Put(place(1, 0, 0), record.clone())];

    let file = tempfile::NamedTempFile::new().unwrap();
    RedbStorage::open(&file).unwrap().write(old()).unwrap();
    let before = fs::read(&file).unwrap();
    let error = RedbStorage::open(&file).unwrap_err();
    assert!(error.to_string().contains("journal format 0"), "{error}");
    assert!(fs::read(&file).unwrap() == before);

    let disk = Disk::default();
    MemoryStorage::on(&disk).write(old()).unwrap();
    let error = on_disk(&disk, async |_, _| Ok(())).unwrap_err();
    assert!(error.to_string().contains("journal format 0"), "{error}");
}
