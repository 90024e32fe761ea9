//! Pins the stored format. `GREENROOM_GOLDEN=write` creates only the files that are missing.

use std::{env, fs};

use greenroom::codec;
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage, RecordKey, Storage, WriteOp};

use super::cases::{New, Old, cases};
use super::stores::STORES;

const ALL_KEYS: std::ops::RangeInclusive<RecordKey> =
    record_key(0, 0, 0)..=record_key(u64::MAX, u8::MAX, u64::MAX);

const fn record_key(journal: u64, keyspace: u8, index: u64) -> RecordKey {
    RecordKey {
        journal,
        keyspace,
        index,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn golden(name: &str, generate: impl FnOnce() -> String) -> String {
    let path = format!("golden/{name}.txt");
    if env::var("GREENROOM_GOLDEN").is_ok_and(|mode| mode == "write")
        && !fs::exists(&path).expect(&path)
    {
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
            let disk = MemoryDisk::default();
            store.run(&disk, Some(Old::Withdrawn(5))).unwrap();

            let records = MemoryStorage::with_disk(&disk)
                .read(ALL_KEYS, usize::MAX)
                .unwrap();
            records
                .iter()
                .map(|(key, record)| {
                    format!(
                        "{} {} {} {}\n",
                        key.journal,
                        key.keyspace,
                        key.index,
                        hex(record)
                    )
                })
                .collect()
        });

        let records = text.lines().map(|line| {
            let fields: Vec<_> = line.split(' ').collect();
            let [journal, keyspace, index] = [0, 1, 2].map(|i| fields[i].parse().unwrap());
            let byte = |i| u8::from_str_radix(&fields[3][i..i + 2], 16).unwrap();
            WriteOp::Put(
                record_key(journal, keyspace as u8, index),
                (0..fields[3].len()).step_by(2).map(byte).collect(),
            )
        });

        let disk = MemoryDisk::default();
        MemoryStorage::with_disk(&disk)
            .write(records.collect())
            .unwrap();

        let read = store.run(&disk, None);
        assert!(
            matches!(read, Ok(Some(New::Withdrawn(5)))),
            "{store:?}: {read:?}"
        );
    }
}
