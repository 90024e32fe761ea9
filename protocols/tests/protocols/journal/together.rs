//! Writes of many journals go to the disk together.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::join_all;
use greenroom::testkit;
use greenroom_protocols::journal::{
    Batch, Change, Journals, MemoryStorage, Place, Storage, StorageError,
};

/// Counts writes.
#[derive(Default)]
struct Counted(MemoryStorage, Arc<AtomicU64>);

impl Storage for Counted {
    const BLOCKS: bool = false;

    fn write(&mut self, changes: Vec<Change>) -> Result<(), StorageError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.write(changes)
    }

    fn read(
        &mut self,
        places: RangeInclusive<Place>,
        bytes: usize,
    ) -> Result<Vec<(Place, Vec<u8>)>, StorageError> {
        self.0.read(places, bytes)
    }
}

fn record(index: u64) -> Batch {
    let mut batch = Batch::default();
    batch.put(0, index, vec![1; 100]);
    batch
}

#[test]
fn what_comes_at_the_same_time_is_written_by_one_call() {
    testkit::run(1, async |system| {
        let storage = Counted::default();
        let writes = Arc::clone(&storage.1);
        let journals = Journals::open(&system, "journals", storage)
            .await
            .expect("it opens");
        for round in 1..=10 {
            let journals: Vec<_> = (0..200).map(|number| journals.journal(number)).collect();
            let written = journals.iter().map(|journal| journal.write(record(round)));
            for written in join_all(written).await {
                written.expect("it is written");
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
fn one_journal_is_written_in_the_order_in_which_writes_were_begun() {
    testkit::run(1, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journal = journals.expect("it opens").journal(1);
        let mut writing = Vec::new();
        for number in 0..100 {
            let mut batch = Batch::default();
            batch.remove(0, ..);
            batch.put(0, number, vec![0]);
            writing.push(journal.begin(batch).await.expect("it begins"));
        }
        // The last one is durable, so all are.
        writing
            .pop()
            .expect("there are some")
            .await
            .expect("it is written");
        let left = journal.read_all(0).await.expect("it can be read");
        assert_eq!(left, [(99, vec![0])]);
    });
}
