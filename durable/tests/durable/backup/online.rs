//! Backups of journals that are being written.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join;
use greenroom::{System, testkit};
use greenroom_durable::backup::{self, BackupError, Restore};
use greenroom_protocols::journal::{
    Journal, JournalExt, JournalStore, MemoryDisk, MemoryStorage, RecordKey, WriteBatch,
};
use greenroom_protocols::replicated_log::NodeName;
use tokio::io::{AsyncReadExt, duplex, sink};
use tokio::time::timeout;

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn name(node: &str) -> NodeName {
    node.parse().expect("the node name is valid")
}

pub(super) async fn open(system: &System, disk: &MemoryDisk) -> JournalStore {
    let name = format!("journals-{}", system.random());
    let journals = JournalStore::open(system, name, MemoryStorage::with_disk(disk));
    journals.await.expect("the store opens")
}

pub(super) async fn put(journal: &Journal, index: u64, record: Vec<u8>) {
    let mut batch = WriteBatch::default();
    batch.put(0, index, record);
    journal.write(batch).await.expect("the write succeeds");
}

/// The step that last wrote each record, by journal and index.
type Model = BTreeMap<(u64, u64), u64>;

#[test]
fn backup_under_load_is_the_state_at_one_instant() {
    for seed in 0..10 {
        testkit::run(seed, async |system| {
            let journals = open(&system, &MemoryDisk::default()).await;
            let record = |step: u64| step.to_le_bytes().repeat(2048);
            let mut model = Model::new();
            for (journal, index) in (0..150).map(|n| (n / 50, n % 50)) {
                put(&journals.journal(journal), index, record(0)).await;
                model.insert((journal, index), 0);
            }

            let (writer, mut reader) = duplex(32 << 10);
            let mut bytes = Vec::new();
            let mut history = Vec::new();
            let load = async {
                while reader.read_buf(&mut bytes).await.unwrap() > 0 {
                    bytes.reserve(32 << 10);
                    let journal = system.random() % 3;

                    let index = system.random() % 60;
                    let step = history.len() as u64 + 1;
                    let mut batch = WriteBatch::default();
                    if step.is_multiple_of(5) {
                        batch.delete_range(0, index..index + 3);
                        model.retain(|key, _| key.0 != journal || key.1.wrapping_sub(index) >= 3);
                    } else {
                        batch.put(0, index, record(step));
                        model.insert((journal, index), step);
                    }

                    journals.journal(journal).write(batch).await.unwrap();
                    history.push(model.clone());
                }
            };

            join(backup::write(&journals, writer), load)
                .await
                .0
                .unwrap();

            let disk = MemoryDisk::default();
            let restore = Restore::new(1, name("ann"));
            let mut storage = MemoryStorage::with_disk(&disk);
            restore.run(&bytes[..], &mut storage).unwrap();

            let journals = open(&system, &disk).await;
            let mut restored = Model::new();
            for journal in 0..3 {
                for (index, record) in journals.journal(journal).read_all(0).await.unwrap() {
                    let step = u64::from_le_bytes(*record.first_chunk().unwrap());
                    restored.insert((journal, index), step);
                }
            }

            assert!(history[20..].contains(&restored), "seed {seed}");
        });
    }
}

#[test]
fn backup_finishes_although_a_journal_grows_quickly() {
    testkit::run(1, async |system| {
        let journals = open(&system, &MemoryDisk::default()).await;
        let journal = journals.journal("events");
        let is_done = Cell::new(false);
        let append = async |index| put(&journal, index, vec![0; 64 << 10]).await;
        let append_megabyte = async |n: u64| {
            futures::future::join_all((16 * n..16 * (n + 1)).map(&append)).await;
        };
        append_megabyte(0).await;

        let backup = async {
            backup::write(&journals, sink()).await.unwrap();
            is_done.set(true);
        };

        let load = async {
            for n in (1..).take_while(|_| !is_done.get()) {
                assert!(n < 40, "the backup should overtake the appends");
                append_megabyte(n).await;
            }
        };
        join(backup, load).await;
    });
}

#[test]
fn backup_that_falls_too_far_behind_fails() {
    testkit::run(1, async |system| {
        let journals = open(&system, &MemoryDisk::default()).await;
        let journal = journals.journal("events");
        for index in 0..2 {
            put(&journal, index, vec![0; 1 << 20]).await;
        }

        let (writer, mut reader) = duplex(1 << 16);
        let mut backup = Box::pin(backup::write(&journals, writer));
        assert!(timeout(SECOND, &mut backup).await.is_err());

        for _ in 0..129 {
            put(&journal, 0, vec![0; 1 << 20]).await;
        }

        let (result, _) = join(backup, tokio::io::copy(&mut reader, &mut sink())).await;
        assert!(matches!(result, Err(BackupError::TooSlow)), "{result:?}");
    });
}

#[tokio::test]
async fn failed_backup_keeps_the_previous_file() {
    let system = System::new("test");
    let disk = MemoryDisk::default();
    let journals = open(&system, &disk).await;
    for index in 0..3 {
        put(&journals.journal("events"), index, vec![0; 1 << 20]).await;
    }

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.backup");
    let info = backup::save(&journals, &path).await.unwrap();

    assert!(disk.flip_bit(RecordKey::new("events", 0, 2)));
    let error = backup::save(&journals, &path).await.unwrap_err();
    assert!(
        error.to_string().contains("record 2 of keyspace"),
        "{error}"
    );

    let file = std::fs::File::open(&path).unwrap();
    assert_eq!(backup::verify(file).unwrap(), info);
    assert_eq!(dir.path().read_dir().unwrap().count(), 1);

    let error = backup::save(&journals, dir.path().join("missing/node.backup")).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("missing/node.backup"), "{error}");
}
