//! Detection of corrupt records and handling of failed writes.

use greenroom::testkit;
use greenroom_protocols::journal::{
    CorruptionKind, Journal, JournalError, JournalExt, JournalStore, MemoryDisk, MemoryStorage,
    RecordKey, WriteBatch,
};

fn record_key(index: u64) -> RecordKey {
    RecordKey::new("5", 2, index)
}

async fn write(journal: &Journal, index: u64) -> Result<(), JournalError> {
    let mut batch = WriteBatch::default();
    batch.put(2, index, format!("record {index}").into_bytes());
    journal.write(batch).await
}

/// Writes three records, applies `inject_fault` to the disk, and reads the records back.
fn read_after_fault(
    inject_fault: impl FnOnce(&MemoryDisk),
) -> Result<Vec<(u64, Vec<u8>)>, JournalError> {
    testkit::run(1, async |system| {
        let disk = MemoryDisk::default();
        let store = JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk)).await;
        let journal = store.expect("the store opens").journal(5);
        for index in 1..=3 {
            write(&journal, index).await.expect("the write succeeds");
        }

        inject_fault(&disk);
        journal.read_all(2).await
    })
}

#[test]
fn corrupt_record_is_reported_with_its_key() {
    assert_eq!(read_after_fault(|_| {}).map(|records| records.len()), Ok(3));

    let error =
        read_after_fault(|disk| assert!(disk.flip_bit(record_key(2)))).expect_err("bit is flipped");
    let is_checksum_mismatch =
        |kind: &CorruptionKind| matches!(kind, CorruptionKind::ChecksumMismatch { .. });
    assert!(matches!(
        &error,
        JournalError::Corrupt(record)
            if record.key == record_key(2) && is_checksum_mismatch(&record.kind)
    ));

    let text = error.to_string();
    assert!(
        text.starts_with(r#"integrity check failed in journal "5": record 2 of keyspace 2"#)
            && text.contains("is corrupt"),
        "{text}"
    );
}

#[test]
fn misdirected_write_is_reported_with_its_original_key() {
    let error = read_after_fault(|disk| assert!(disk.misdirect(record_key(1), record_key(3))));
    let key = record_key(3);
    let kind = CorruptionKind::MisdirectedWrite(record_key(1));

    let Err(JournalError::Corrupt(record)) = error else {
        panic!("expected a corrupt record: {error:?}");
    };

    assert_eq!(
        (&*record.journal, record.key, record.kind),
        ("5", key, kind)
    );
}

#[test]
fn failed_write_rejects_further_writes_until_reopen() {
    for is_durable in [false, true] {
        crate::fatal::run(1, async |system| {
            let disk = MemoryDisk::default();
            let store = JournalStore::open(&system, "first", MemoryStorage::with_disk(&disk)).await;
            let journal = store.expect("the store opens").journal(5);
            write(&journal, 1).await.expect("the write succeeds");

            if is_durable {
                disk.fail_after_next_write();
            } else {
                disk.fail_next_write();
            }

            for index in 2..5 {
                let error = write(&journal, index)
                    .await
                    .expect_err("the disk has failed");
                assert!(matches!(error, JournalError::Storage(_)), "{error}");
            }

            let store =
                JournalStore::open(&system, "second", MemoryStorage::with_disk(&disk)).await;
            let journal = store.expect("the store opens").journal(5);
            let records = journal.read_all(2).await.expect("the read succeeds");
            assert_eq!(records.len(), if is_durable { 2 } else { 1 });

            write(&journal, 2)
                .await
                .expect("writes succeed after reopening");
        });
    }
}
