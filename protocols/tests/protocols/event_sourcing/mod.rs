//! Event-sourced entities across restarts, schema migrations and storage faults.

mod custom_store;
mod outbox;
mod submit;

use std::sync::Arc;

use greenroom::System;
use greenroom::codec::{CodecError, Stored};
use greenroom::remote::NodeBuilder;
use greenroom::testkit;
use greenroom_protocols::event_sourcing::{
    EventError, EventSourced, EventStoreState, Journaled, LocalEventStore, ReplicatedEventStore,
    run_conformance_suite,
};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage, WriteBatch};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sum(u64);

impl EventSourced for Sum {
    type Event = u64;

    fn apply(&mut self, event: &u64) {
        self.0 += event;
    }
}

/// A later version of `Sum` whose events have an additional field.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct SumWithAuthor(u64);

impl EventSourced for SumWithAuthor {
    type Event = (u64, String);
    const VERSION: u32 = 2;

    fn apply(&mut self, (amount, _): &(u64, String)) {
        self.0 += amount;
    }

    fn migrate(event: Stored<'_>) -> Result<(u64, String), CodecError> {
        Ok((event.decode()?, String::new()))
    }
}

/// A later version of `Sum` that also counts events, and migrates both events and snapshots.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct SumWithCount {
    sum: u64,
    count: u64,
}

#[derive(Serialize, Deserialize)]
struct Deposit {
    amount: u64,
    author: String,
}

impl EventSourced for SumWithCount {
    type Event = Deposit;
    const VERSION: u32 = 2;
    const SNAPSHOT_VERSION: u32 = 2;

    fn apply(&mut self, event: &Deposit) {
        self.sum += event.amount;
        self.count += 1;
    }

    fn migrate(event: Stored<'_>) -> Result<Deposit, CodecError> {
        let amount = event.decode()?;
        let author = "unknown".to_owned();
        Ok(Deposit { amount, author })
    }

    fn migrate_snapshot(snapshot: Stored<'_>) -> Result<Self, CodecError> {
        let Sum(sum) = snapshot.decode()?;
        Ok(Self { sum, count: 100 })
    }
}

/// A later version of `Sum` that has no migration from earlier versions.
#[derive(Debug, Default, Serialize, Deserialize)]
struct SumWithoutMigration;

impl EventSourced for SumWithoutMigration {
    type Event = ();
    const VERSION: u32 = 3;
    const SNAPSHOT_VERSION: u32 = 3;

    fn apply(&mut self, (): &()) {}
}

async fn open_store(system: &System, name: &str, disk: &MemoryDisk) -> Arc<LocalEventStore> {
    let journal_store = JournalStore::open(system, name, MemoryStorage::with_disk(disk)).await;
    let journal_store = journal_store.expect("the store opens");
    Arc::new(LocalEventStore::new(&journal_store, "sums"))
}

async fn recover<S: EventSourced>(
    store: &Arc<LocalEventStore>,
) -> Result<Journaled<S>, EventError> {
    let mut journaled = Journaled::local(store, "ann");
    journaled.recover().await?;
    Ok(journaled)
}

#[test]
fn state_is_recovered_after_restart_with_and_without_snapshot() {
    testkit::run(1, async |system| {
        let disk = MemoryDisk::default();
        for run in 0..6 {
            let store = open_store(&system, &format!("run-{run}"), &disk).await;
            let mut sum = recover::<Sum>(&store).await.expect("recovery succeeds");
            assert_eq!(sum.state(), Ok(&Sum(run * 70)));
            for _ in 0..70 {
                sum.append(1).await.expect("the event is persisted");
            }
        }
    });
}

#[test]
fn old_versions_are_migrated_and_unknown_versions_fail() {
    testkit::run(1, async |system| {
        let store = open_store(&system, "journals", &MemoryDisk::default()).await;
        let mut sum = recover::<Sum>(&store)
            .await
            .expect("an empty stream recovers");
        sum.append(2).await.expect("the event is persisted");
        let unknown = recover::<SumWithoutMigration>(&store).await.map(drop);
        let error = unknown.unwrap_err().to_string();
        assert!(
            error.starts_with("event 0") && error.contains("from version 1"),
            "{error}"
        );
        let changed = recover::<Text>(&store).await.map(drop);
        let error = changed.unwrap_err().to_string();
        assert!(
            error.starts_with("event 0") && error.contains("String`"),
            "{error}"
        );

        for _ in 1..130 {
            sum.append(2).await.expect("the event is persisted");
        }
        // Only the event version has changed, so the snapshot needs no migration.
        let with_author = recover::<SumWithAuthor>(&store)
            .await
            .expect("migration succeeds");
        assert_eq!(with_author.state(), Ok(&SumWithAuthor(260)));
        let mut with_count = recover::<SumWithCount>(&store)
            .await
            .expect("migration succeeds");
        let author = "ann".to_owned();
        let state = with_count.append(Deposit { amount: 5, author }).await;
        assert_eq!(
            state,
            Ok(&SumWithCount {
                sum: 265,
                count: 131
            })
        );
        let unknown = recover::<SumWithoutMigration>(&store).await.map(drop);
        let error = unknown.unwrap_err().to_string();
        assert!(
            error.starts_with("snapshot") && error.contains("from version 1"),
            "{error}"
        );
    });
}

#[test]
fn failed_append_is_not_applied_and_requires_recovery() {
    crate::fatal::run(1, async |system| {
        let disk = MemoryDisk::default();
        let store = open_store(&system, "journals", &disk).await;
        let mut sum = recover::<Sum>(&store)
            .await
            .expect("an empty stream recovers");
        sum.append(3).await.expect("the event is persisted");
        disk.fail_next_write(false);
        assert!(matches!(sum.append(4).await, Err(EventError::Journal(_))));
        assert_eq!(sum.state(), Err(EventError::RecoveryRequired));
        assert_eq!(sum.append(5).await, Err(EventError::RecoveryRequired));
        let reopened = open_store(&system, "again", &disk).await;
        let sum = recover::<Sum>(&reopened).await.expect("recovery succeeds");
        assert_eq!(sum.state(), Ok(&Sum(3)));
    });
}

async fn start_log(system: &System, node: NodeBuilder) -> ReplicatedLog<EventStoreState> {
    let node = node.start(system).await.expect("the node starts");
    let journal_store = JournalStore::open(system, "journals", MemoryStorage::default()).await;
    let journal = journal_store.expect("the store opens").journal(1);
    let log = ReplicatedLog::builder(&node, "texts").initial_member(
        "ann".parse().expect("valid name"),
        MemberKind::Voter,
        "ann",
    );
    log.start(system, journal).await.expect("the log starts")
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Text(String);

impl EventSourced for Text {
    type Event = String;

    fn apply(&mut self, event: &String) {
        self.0 += event;
    }
}

#[test]
fn replicated_store_passes_conformance_suite() {
    testkit::run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| {
            let log = start_log(&system, node).await;
            run_conformance_suite("texts", async || {
                Arc::new(ReplicatedEventStore::new(&log, "texts"))
            })
            .await;
        };
        cluster.start("ann", start).await;
    });
}

#[test]
fn state_larger_than_max_command_size_is_recovered() {
    testkit::run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| {
            let log = start_log(&system, node).await;
            let store = Arc::new(ReplicatedEventStore::new(&log, "texts"));
            let mut text = Journaled::<Text>::local(&store, "ann");
            text.recover().await.expect("an empty stream recovers");
            for _ in 0..250 {
                let chunk = "all work and no play".repeat(1_000);
                text.append(chunk).await.expect("the event is persisted");
            }
            let mut reopened = Journaled::<Text>::local(&store, "ann");
            reopened.recover().await.expect("recovery succeeds");
            assert_eq!(reopened.state(), text.state());
        };
        cluster.start("ann", start).await;
    });
}

#[test]
fn missing_event_is_reported_with_its_sequence_number() {
    testkit::run(1, async |system| {
        let disk = MemoryDisk::default();
        let journal_store =
            JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk)).await;
        let journal_store = journal_store.expect("the store opens");
        let store = Arc::new(LocalEventStore::new(&journal_store, "sums"));
        let mut sum = recover::<Sum>(&store)
            .await
            .expect("an empty stream recovers");
        for _ in 0..5 {
            sum.append(1).await.expect("the event is persisted");
        }
        let journal = journal_store.journal("greenroom/events/sums/ann");
        let mut batch = WriteBatch::default();
        batch.delete_range(2, 3..4);
        journal.write(batch).await.expect("the write succeeds");
        assert_eq!(
            recover::<Sum>(&store).await.map(drop),
            Err(EventError::MissingEvent(3))
        );
    });
}

#[test]
fn stale_handle_cannot_overwrite_events_or_snapshot() {
    testkit::run(1, async |system| {
        let store = open_store(&system, "journals", &MemoryDisk::default()).await;
        for sum in 0..102 {
            let mut first = recover::<Sum>(&store).await.unwrap();
            let mut second = recover::<Sum>(&store).await.unwrap();
            let results = futures::future::join(first.append(1), second.append(7)).await;
            assert_eq!(
                results,
                (Ok(&Sum(sum + 1)), Err(EventError::SequenceConflict))
            );
        }
    });
}
