//! What has happened to an entity, over restarts, versions and damage.

mod letters;
mod own;
#[cfg(feature = "postgres")]
mod postgres;

use std::sync::Arc;

use greenroom::System;
use greenroom::codec::{CodecError, Stored};
use greenroom::remote::NodeBuilder;
use greenroom::testkit;
use greenroom_protocols::events::{
    EventError, EventSourced, Journaled, LocalEvents, ReplicatedEvents, Stories, conforms,
};
use greenroom_protocols::journal::{Batch, Disk, Journals, MemoryStorage};
use greenroom_protocols::log::{Duty, Log};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sum(u64);

impl EventSourced for Sum {
    type Event = u64;

    fn apply(&mut self, event: &u64) {
        self.0 += event;
    }
}

/// The same, when events have become longer.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Signed(u64);

impl EventSourced for Signed {
    type Event = (u64, String);
    const VERSION: u32 = 2;

    fn apply(&mut self, (amount, _): &(u64, String)) {
        self.0 += amount;
    }

    fn migrate(event: Stored<'_>) -> Result<(u64, String), CodecError> {
        Ok((event.decode()?, String::new()))
    }
}

/// The same, later: it also counts, and knows what it was given before.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Counted {
    sum: u64,
    count: u64,
}

#[derive(Serialize, Deserialize)]
struct Given {
    amount: u64,
    by: String,
}

impl EventSourced for Counted {
    type Event = Given;
    const VERSION: u32 = 2;
    const STATE_VERSION: u32 = 2;

    fn apply(&mut self, event: &Given) {
        self.sum += event.amount;
        self.count += 1;
    }

    fn migrate(event: Stored<'_>) -> Result<Given, CodecError> {
        let amount = event.decode()?;
        let by = "somebody".to_owned();
        Ok(Given { amount, by })
    }

    fn migrate_state(state: Stored<'_>) -> Result<Self, CodecError> {
        let Sum(sum) = state.decode()?;
        Ok(Self { sum, count: 100 })
    }
}

/// The same, by somebody who knows nothing of the versions before.
#[derive(Debug, Default, Serialize, Deserialize)]
struct New;

impl EventSourced for New {
    type Event = ();
    const VERSION: u32 = 3;
    const STATE_VERSION: u32 = 3;

    fn apply(&mut self, (): &()) {}
}

async fn store(system: &System, name: &str, disk: &Disk) -> Arc<LocalEvents> {
    let journals = Journals::open(system, name, MemoryStorage::on(disk)).await;
    let journals = journals.expect("it opens");
    Arc::new(LocalEvents::new(&journals, "sums"))
}

async fn loaded<S: EventSourced>(store: &Arc<LocalEvents>) -> Result<Journaled<S>, EventError> {
    let mut journaled = Journaled::local(store, "ann");
    journaled.load().await?;
    Ok(journaled)
}

#[test]
fn what_has_happened_is_there_after_a_restart_however_much_it_was() {
    testkit::run(1, async |system| {
        let disk = Disk::default();
        for life in 0..6 {
            let store = store(&system, &format!("life {life}"), &disk).await;
            let mut sum = loaded::<Sum>(&store).await.expect("it can be read");
            assert_eq!(sum.state(), Ok(&Sum(life * 70)));
            for _ in 0..70 {
                sum.append(1).await.expect("it is kept");
            }
        }
    });
}

#[test]
fn events_of_the_version_before_are_migrated_and_of_unknown_ones_an_error() {
    testkit::run(1, async |system| {
        let store = store(&system, "journals", &Disk::default()).await;
        let mut sum = loaded::<Sum>(&store).await.expect("there is nothing yet");
        sum.append(2).await.expect("it is kept");
        let unknown = loaded::<New>(&store).await.map(drop);
        let error = unknown.unwrap_err().to_string();
        assert!(
            error.starts_with("event 0") && error.contains("from version 1"),
            "{error}"
        );
        let changed = loaded::<Text>(&store).await.map(drop);
        let error = changed.unwrap_err().to_string();
        assert!(
            error.starts_with("event 0") && error.contains("String`"),
            "{error}"
        );

        for _ in 1..130 {
            sum.append(2).await.expect("it is kept");
        }
        // Only events have changed, and the state that was written down is what it was.
        let signed = loaded::<Signed>(&store).await.expect("it is migrated");
        assert_eq!(signed.state(), Ok(&Signed(260)));
        let mut later = loaded::<Counted>(&store).await.expect("it is migrated");
        let by = "ann".to_owned();
        let counted = later.append(Given { amount: 5, by }).await;
        assert_eq!(
            counted,
            Ok(&Counted {
                sum: 265,
                count: 131
            })
        );
        let unknown = loaded::<New>(&store).await.map(drop);
        let error = unknown.unwrap_err().to_string();
        assert!(
            error.starts_with("snapshot") && error.contains("from version 1"),
            "{error}"
        );
    });
}

#[test]
fn nothing_counts_that_was_not_kept() {
    crate::fatal::run(1, async |system| {
        let disk = Disk::default();
        let store = store(&system, "journals", &disk).await;
        let mut sum = loaded::<Sum>(&store).await.expect("there is nothing yet");
        sum.append(3).await.expect("it is kept");
        disk.fail(false);
        assert!(matches!(sum.append(4).await, Err(EventError::Journal(_))));
        assert_eq!(sum.state(), Err(EventError::Failed));
        assert_eq!(sum.append(5).await, Err(EventError::Failed));
        let again = self::store(&system, "again", &disk).await;
        let sum = loaded::<Sum>(&again).await.expect("it can be read");
        assert_eq!(sum.state(), Ok(&Sum(3)));
    });
}

async fn log(system: &System, node: NodeBuilder) -> Log<Stories> {
    let node = node.start(system).await.expect("a node starts");
    let journals = Journals::open(system, "journals", MemoryStorage::default()).await;
    let journal = journals.expect("it opens").journal(1);
    let log = Log::of(&node, "texts").member("ann".parse().expect("a name"), Duty::Voter, "ann");
    log.start(system, journal).await.expect("it begins")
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
fn a_replicated_log_conforms() {
    testkit::run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| {
            let log = log(&system, node).await;
            conforms("texts", async || {
                Arc::new(ReplicatedEvents::new(&log, "texts"))
            })
            .await;
        };
        cluster.start("ann", start).await;
    });
}

#[test]
fn a_state_that_is_larger_than_a_command_can_be_goes_on() {
    testkit::run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| {
            let log = log(&system, node).await;
            let store = Arc::new(ReplicatedEvents::new(&log, "texts"));
            let mut text = Journaled::<Text>::local(&store, "ann");
            text.load().await.expect("there is nothing yet");
            for _ in 0..250 {
                let more = "all work and no play".repeat(1_000);
                text.append(more).await.expect("it is kept");
            }
            let mut again = Journaled::<Text>::local(&store, "ann");
            again.load().await.expect("it can be read");
            assert_eq!(again.state(), text.state());
        };
        cluster.start("ann", start).await;
    });
}

#[test]
fn an_event_that_is_missing_is_named() {
    testkit::run(1, async |system| {
        let disk = Disk::default();
        let journals = Journals::open(&system, "journals", MemoryStorage::on(&disk)).await;
        let journals = journals.expect("it opens");
        let store = Arc::new(LocalEvents::new(&journals, "sums"));
        let mut sum = loaded::<Sum>(&store).await.expect("there is nothing yet");
        for _ in 0..5 {
            sum.append(1).await.expect("it is kept");
        }
        let journal = journals.journal("greenroom/events/sums/ann");
        let mut batch = Batch::default();
        batch.remove(2, 3..4);
        journal.write(batch).await.expect("it is written");
        assert_eq!(
            loaded::<Sum>(&store).await.map(drop),
            Err(EventError::Missing(3))
        );
    });
}

#[test]
fn a_stale_handle_cannot_overwrite_events_or_a_snapshot() {
    testkit::run(1, async |system| {
        let store = store(&system, "journals", &Disk::default()).await;
        for sum in 0..102 {
            let mut first = loaded::<Sum>(&store).await.unwrap();
            let mut second = loaded::<Sum>(&store).await.unwrap();
            let results = futures::future::join(first.append(1), second.append(7)).await;
            assert_eq!(results, (Ok(&Sum(sum + 1)), Err(EventError::Conflict)));
        }
    });
}
