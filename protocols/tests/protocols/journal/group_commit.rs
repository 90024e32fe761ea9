//! Group commit: concurrent writes to many journals share one storage write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use greenroom::testkit;
use greenroom_protocols::journal::{
    JournalExt, JournalStore, MemoryDisk, MemoryStorage, WriteBatch,
};
use tokio::time::Instant;

use crate::storage_wrapper::NonBlocking;

fn single_record_batch(index: u64) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.put(0, index, vec![1; 100]);
    batch
}

#[test]
fn concurrent_writes_are_group_committed() {
    testkit::run(1, async |system| {
        let storage = NonBlocking::new(MemoryStorage::default());
        let writes = Arc::clone(&storage.writes);

        let store = JournalStore::open(&system, "journals", storage)
            .await
            .expect("the store opens");
        for round in 1..=10 {
            let journals: Vec<_> = (0..200).map(|id| store.journal(id)).collect();
            let pending = journals
                .iter()
                .map(|journal| journal.write(single_record_batch(round)));
            for result in join_all(pending).await {
                result.expect("the write succeeds");
            }
        }

        let writes = writes.load(Ordering::Relaxed);
        assert!(
            (10..=30).contains(&writes),
            "{writes} writes for 2000 records"
        );
    });
}

#[test]
fn more_writers_than_the_queue_holds_still_share_commits() {
    const LATENCY: Duration = Duration::from_millis(10);

    for writers in [1_000, 3_000, 10_000] {
        testkit::run(1, async |system| {
            let disk = MemoryDisk::default();
            disk.set_latency(LATENCY);
            let store = JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk));
            let journal = store.await.expect("the store opens").journal(1);
            let start = Instant::now();
            let tasks = (0..writers).map(|index| {
                let journal = journal.clone();
                tokio::spawn(async move { journal.write(single_record_batch(index)).await })
            });

            for result in join_all(tasks).await {
                result.unwrap().expect("the write succeeds");
            }

            let commits = (start.elapsed().as_millis() / LATENCY.as_millis()) as u64;
            assert!(commits <= writers / 200, "{commits} for {writers} writers");
        });
    }
}

#[test]
fn writes_to_one_journal_apply_in_submission_order() {
    testkit::run(1, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let journal = store.expect("the store opens").journal(1);
        let mut pending = Vec::new();
        for index in 0..100 {
            let mut batch = WriteBatch::default();
            batch.delete_range(0, ..);
            batch.put(0, index, vec![0]);
            pending.push(journal.submit(batch).await.expect("the batch is submitted"));
        }

        // Writes are ordered, so all are durable once the last one is.
        pending
            .pop()
            .expect("writes are pending")
            .await
            .expect("the write succeeds");

        let remaining = journal.read_all(0).await.expect("the read succeeds");
        assert_eq!(remaining, [(99, vec![0])]);
    });
}
