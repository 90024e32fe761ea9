//! Snapshots that link the files of the state instead of copying them.

use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, ops};

use greenroom::remote::Node;
use greenroom::testkit::MemoryNetwork;
use greenroom::{Failure, System};
use greenroom_durable::backup::{self, Restore};
use greenroom_durable::inspect::{JournalItem, dump_journal};
use greenroom_durable::store::{EntityStore, EntityStoreState, ReplicatedEntityStore};
use greenroom_protocols::journal::{FileStorage, JournalExt, JournalStore, RecordKey};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog, ReplicatedLogExt};
use greenroom_support::wait::Wait;
use tokio::time::sleep;

use super::{OWNER, Records, key, put, try_read_all, value};

/// The least size of a table that is a full buffer.
const TABLE_SIZE: u64 = 8_000_000;

const SNAPSHOTS_KEYSPACE: u8 = 2;

struct Replica {
    system: System,
    journals: JournalStore,
    store: ReplicatedEntityStore,
}

const WAIT: Wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(20));

/// Opens the storage in `path`, which a previous run closes on a thread of its own.
async fn open(path: &Path) -> FileStorage {
    WAIT.until("the storage opens", async || {
        FileStorage::open(path).is_ok()
    })
    .await;
    FileStorage::open(path).expect("the storage opens")
}

impl Replica {
    /// Starts the voter `ann`, or a learner.
    async fn start(network: &MemoryNetwork, name: &str, path: &Path) -> Result<Self, Failure> {
        let system = System::new(name);
        let node = Node::builder(name, name).with_network(network);
        let node = node.start(&system).await?;
        let journals = JournalStore::open(&system, "journals", open(path).await).await?;

        let mut log = ReplicatedLog::<EntityStoreState>::builder(&node, "events")
            .initial_member("ann".parse()?, MemberKind::Voter, "ann")
            .snapshot_every(55);
        if name != "ann" {
            log = log.initial_member(name.parse()?, MemberKind::Learner, "");
        }

        let log = match log.start(&system, journals.journal("events")).await {
            Ok(log) => log,
            Err(error) => return system.shutdown().await.map(|()| Err(error.into()))?,
        };
        let has_caught_up = async || log.read(|_| ()).await.is_ok();
        WAIT.until("the replica catches up", has_caught_up).await;

        Ok(Self {
            system,
            journals,
            store: ReplicatedEntityStore::new(&log),
        })
    }

    async fn alone(path: &Path) -> Result<Self, Failure> {
        Self::start(&MemoryNetwork::default(), "ann", path).await
    }

    async fn write(&self, numbers: ops::RangeInclusive<u64>) {
        let claimed = self.store.claim("a", 1, &[(0, OWNER)]).await;
        assert_eq!(claimed.expect("it is available"), [Ok(numbers.start() - 1)]);

        for number in numbers {
            let written = self.store.write(&[Arc::new(put(number))]).await;
            assert_eq!(written.expect("it is available"), [Ok(())]);
        }
    }

    /// Returns the number of records, after checking that they are the first ones written.
    async fn count(&self) -> Result<u64, Failure> {
        let records = try_read_all(&self.store, "a").await?;
        let count = records.len() as u64;
        let expected: Records = (1..=count)
            .map(|number| (key(number), value(number)))
            .collect();
        assert!(records == expected, "the records differ");
        Ok(count)
    }

    async fn stop(self) {
        drop(self.system.shutdown().await);
    }
}

fn children(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Returns the directories of the snapshots of the storage in `path`.
fn snapshots(path: &Path) -> Vec<PathBuf> {
    let journal = RecordKey::new("events", 0, 0).journal;
    children(&path.join(format!("state/{journal:016x}")))
}

/// Waits until the only snapshot of `replica` is in a directory.
async fn wait_until_linked(replica: &Replica, path: &Path) {
    let journal = replica.journals.journal("events");
    let is_linked = async || {
        let chunks = journal.read(SNAPSHOTS_KEYSPACE, ..).await;
        chunks.expect("the journal is readable").is_empty() && snapshots(path).len() == 1
    };
    WAIT.until(&format!("{path:?} has one snapshot"), is_linked)
        .await;
}

/// Returns the directory of the snapshot that the stopped replica in `path` starts from.
async fn latest_snapshot(path: &Path) -> Option<PathBuf> {
    let mut prefix = None;
    let dumped = dump_journal(&mut open(path).await, "events", |item| {
        if let JournalItem::Snapshot { index, .. } = item {
            prefix = Some(format!("/{index}-"));
        }
    });
    dumped.expect("the journal is intact");

    let prefix = prefix?;
    let mut snapshots = snapshots(path).into_iter();
    snapshots.find(|snapshot| snapshot.to_string_lossy().contains(&prefix))
}

/// A log that is not running has no current state, so its backup needs the files of its snapshot.
async fn back_up_stopped_log(path: &Path) -> Vec<u8> {
    let system = System::new("ann");
    let journals = JournalStore::open(&system, "journals", open(path).await).await;
    let journals = journals.expect("the journals open");

    let mut copy = Vec::new();
    let backed_up = backup::write(&journals, &mut copy).await;
    assert!(backed_up.expect("it is readable").current_logs.is_empty());

    system.shutdown().await.expect("the system stops");
    copy
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn state_is_linked_at_a_restart_and_reaches_followers_and_backups() {
    let parent = tempfile::tempdir().unwrap();
    let network = MemoryNetwork::default();
    let [first, second] = ["ann", "bea"].map(|name| parent.path().join(name));
    let ann = Replica::start(&network, "ann", &first).await.unwrap();
    ann.write(1..=115).await;

    let mut copy = Vec::new();
    let (bea, backed_up, ()) = tokio::join!(
        Replica::start(&network, "bea", &second),
        backup::write(&ann.journals, &mut copy),
        ann.write(116..=150),
    );
    let (bea, _) = (bea.unwrap(), backed_up.unwrap());
    ann.write(151..=151).await;
    assert_eq!(bea.count().await.unwrap(), 151);

    wait_until_linked(&bea, &second).await;
    wait_until_linked(&ann, &first).await;
    tokio::join!(ann.stop(), bea.stop());

    for storage in [&first, &second] {
        let snapshot = latest_snapshot(storage).await.unwrap();
        let directories = snapshot
            .ancestors()
            .take_while(|path| *path != parent.path());
        for path in directories.map(Path::to_owned).chain(children(&snapshot)) {
            let mode = path.metadata().unwrap().mode();
            assert_eq!(mode & 0o077, 0, "others can access {path:?}");
        }
    }

    let copy_at_rest = back_up_stopped_log(&first).await;

    backup::force_new_cluster(1, &mut open(&first).await).unwrap();
    dump_journal(&mut open(&first).await, "events", |_| ()).unwrap();
    let ann = Replica::alone(&first).await.unwrap();
    let files = snapshots(&first)
        .into_iter()
        .flat_map(|snapshot| children(&snapshot));
    let files = files.filter_map(|file| file.metadata().ok());
    let linked: u64 = files
        .filter(|file| file.nlink() > 1)
        .map(|file| file.len())
        .sum();
    assert!(linked > 2 * TABLE_SIZE, "{linked} bytes are linked");
    assert_eq!(ann.count().await.unwrap(), 151);

    for (name, copy, least_count) in [("running", copy, 115), ("stopped", copy_at_rest, 151)] {
        let restored = parent.path().join(name);
        let restore = Restore::new(1, "ann".parse().unwrap());
        restore.run(&copy[..], &mut open(&restored).await).unwrap();
        dump_journal(&mut open(&restored).await, "events", |_| ()).unwrap();

        let ann = Replica::alone(&restored).await.unwrap();
        assert!(ann.count().await.unwrap() >= least_count, "{name}");

        wait_until_linked(&ann, &restored).await;
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn damaged_snapshot_is_reported_and_never_read_or_backed_up() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ann");
    let moved = directory.path().join("moved");
    let replica = Replica::alone(&path).await.unwrap();
    replica.write(1..=70).await;
    replica.stop().await;

    // The stop may come before the journal refers to the snapshot.
    let has_snapshot = async || {
        if latest_snapshot(&path).await.is_some() {
            return true;
        }

        let replica = Replica::alone(&path).await.unwrap();
        wait_until_linked(&replica, &path).await;
        sleep(Duration::from_millis(500)).await;
        replica.stop().await;

        false
    };

    WAIT.until("a snapshot is taken", has_snapshot).await;
    let names = |error: &dyn std::fmt::Display, path: &Path| {
        let error = format!("{error:#}");
        assert!(error.contains(path.to_str().unwrap()), "{error}");
    };

    // The first records, a table, and the rest of the records.
    for name in ["manifest", "0", "1", "2"] {
        let file = latest_snapshot(&path).await.unwrap().join(name);
        let intact = fs::read(&file).unwrap();
        let handle = fs::File::options().write(true).open(&file).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;

        for damaged in [&intact[..intact.len() - 1], &flipped] {
            fs::write(&file, damaged).unwrap();
            let recovered = backup::force_new_cluster(1, &mut open(&path).await);
            names(&recovered.expect_err(name), &file);

            match Replica::alone(&path).await {
                Err(error) => names(&error, &file),
                // A start does not read the tables.
                Ok(replica) => {
                    assert_eq!((name, damaged.len()), ("1", intact.len()));
                    let backed_up = backup::write(&replica.journals, Vec::new()).await;
                    names(&backed_up.unwrap_err(), &path);
                    names(&replica.count().await.unwrap_err(), &path);
                    replica.stop().await;
                }
            }
        }

        // A later snapshot may have replaced the name.
        handle.write_all_at(&intact, 0).unwrap();
    }

    let snapshot = latest_snapshot(&path).await.unwrap();
    fs::rename(&snapshot, &moved).unwrap();
    names(&Replica::alone(&path).await.err().unwrap(), &snapshot);
    fs::rename(&moved, &snapshot).unwrap();

    let replica = Replica::alone(&path).await.unwrap();
    assert_eq!(replica.count().await.unwrap(), 70);
}
