//! Sessions on logs in an external store: outages, restores, upgrades and the limit on logs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::codec::{CodecError, Stored};
use greenroom::{System, testkit};
use greenroom_protocols::consistency::Consistency::{Causal, Eventual, Linearizable};
use greenroom_protocols::consistency::{ConsistencyError, LogSet, SessionToken, Tracked};
use greenroom_protocols::internal::token_floor;
use greenroom_protocols::replicated_log::external::{
    Election, ExternalLogExt, LogStore, Page, Position, StoreError,
};
use greenroom_protocols::replicated_log::{LeaderInfo, LeaderLease, ReplicatedLog, StateMachine};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::support::{Latest, Log, read};

/// The entries of a log, or `None` during an outage, in which requests time out.
#[derive(Debug, Clone)]
pub(crate) struct Store(Arc<Mutex<Option<Vec<Bytes>>>>);

impl Store {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Some(Vec::new()))))
    }

    fn backup(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    pub(crate) fn replica<A: StateMachine>(
        &self,
        system: &System,
        cluster_id: u8,
    ) -> ReplicatedLog<A> {
        let election = ManualElection(LeaderLease::new(Instant::now()));
        let floor = token_floor(cluster_id);
        ReplicatedLog::from_store(system, "log", self.clone(), election, floor)
    }
}

impl LogStore for Store {
    fn sync(
        &self,
        from: Position,
        entry: Option<Bytes>,
    ) -> BoxFuture<'_, Result<Page, StoreError>> {
        let page = self.0.lock().as_mut().map(|entries| {
            let appended_index = entry.is_some().then_some(entries.len() as u64 + 1);
            entries.extend(entry);

            let page = entries.iter().skip(from.index.saturating_sub(1) as usize);
            Page {
                appended_index,
                last_index: entries.len() as u64,
                entries: page.map(|entry| (0, entry.clone())).collect(),
                ..Page::default()
            }
        });

        Box::pin(async move {
            if page.is_none() {
                sleep(Duration::from_secs(5)).await;
            }
            page.ok_or_else(|| StoreError::Unavailable("outage".to_owned()))
        })
    }

    fn read_snapshot(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        unreachable!("no leader has enough entries for a snapshot")
    }

    fn write_snapshot(&self, _: u64, _: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        unreachable!("no leader has enough entries for a snapshot")
    }
}

/// An election whose lease changes only if the test changes it.
#[derive(Debug)]
pub(crate) struct ManualElection(pub(crate) Arc<LeaderLease>);

impl Election for ManualElection {
    fn lease(&self) -> &Arc<LeaderLease> {
        &self.0
    }

    fn leader(&self) -> Option<LeaderInfo> {
        None
    }
}

/// Starts a node with a replica of each of the named `logs`.
fn node<const N: usize>(system: &System, cluster_id: u8, logs: [(&str, &Store); N]) -> [Log; N] {
    let set = LogSet::new(system);
    logs.map(|(name, store)| set.add(name, store.replica(system, cluster_id)))
        .map(|log| log.expect("the name is valid"))
}

#[test]
fn local_reads_follow_the_store_and_survive_its_outage() {
    testkit::run(1, async |system| {
        let store = Store::new();
        let mut token = SessionToken::default();
        let [[writer], [reader]] = [(); 2].map(|()| node(&system, 0, [("a", &store)]));
        sleep(Duration::from_millis(10)).await;
        writer.propose(&mut token, 1).await.unwrap();
        assert_eq!(read(&reader, Eventual, &mut token).await, Ok(None));
        assert_eq!(read(&reader, Causal, &mut token).await, Ok(Some(1)));

        writer.propose(&mut token, 2).await.unwrap();
        let mut latest = Ok(None);
        for _ in 0..15 {
            sleep(Duration::from_millis(100)).await;
            latest = read(&reader, Eventual, &mut token).await;
        }

        assert_eq!(latest, Ok(Some(2)), "local reads do not postpone the poll");

        store.0.lock().take();
        assert!(read(&reader, Linearizable, &mut token).await.is_err());

        // These overlap with requests to the store, the delays after them, and idle periods.
        let reader = reader.with_timeout(Duration::from_millis(10));
        for _ in 0..300 {
            assert_eq!(read(&reader, Causal, &mut token).await, Ok(Some(2)));
            sleep(Duration::from_millis(50)).await;
        }
    });
}

#[test]
fn more_local_reads_than_the_queue_holds_do_not_block_a_write() {
    testkit::run(5, async |system| {
        let [log] = node(&system, 0, [("a", &Store::new())]);
        let read_until_written = |log: Log| async move {
            let mut token = SessionToken::default();
            for _ in 0..100 {
                if read(&log, Eventual, &mut token).await == Ok(Some(1)) {
                    return true;
                }
            }

            false
        };

        let spawn_reader = |_| tokio::spawn(read_until_written(log.clone()));
        let readers: Vec<_> = (0..1_500).map(spawn_reader).collect();
        tokio::task::yield_now().await;
        log.propose(&mut SessionToken::default(), 1).await.unwrap();

        for reader in readers {
            assert!(reader.await.unwrap());
        }
    });
}

#[test]
fn new_session_can_read_and_then_write_after_a_restore_lost_a_dependency() {
    testkit::run(6, async |system| {
        let store_a = Store::new();
        let store_b = Store::new();
        let mut token = SessionToken::default();
        let [a, b] = node(&system, 0, [("a", &store_a), ("b", &store_b)]);
        a.propose(&mut token, 1).await.unwrap();

        let backup_a = store_a.backup();
        a.propose(&mut token, 2).await.unwrap();
        b.propose(&mut token, 3).await.unwrap();

        let [a, b] = node(&system, 1, [("a", &backup_a), ("b", &store_b.backup())]);
        sleep(Duration::from_secs(10)).await;
        let mut token = SessionToken::default();
        assert_eq!(read(&b, Causal, &mut token).await, Ok(Some(3)));
        assert_eq!(read(&a, Causal, &mut token).await, Ok(Some(1)));
        assert_eq!(b.propose(&mut token, 4).await, Ok(()));

        let entries = backup_a.0.lock().as_ref().map(Vec::len);
        assert_eq!(entries, Some(2), "the floor is raised by one entry");
    });
}

#[test]
fn restore_rejects_exactly_the_tokens_that_saw_lost_writes() {
    testkit::run(2, async |system| {
        let store_a = Store::new();
        let store_b = Store::new();
        let mut token = SessionToken::default();
        let [a] = node(&system, 0, [("a", &store_a)]);
        a.propose(&mut token, 1).await.unwrap();

        let backup = store_a.backup();
        let mut survivor = token.clone();
        a.propose(&mut token, 2).await.unwrap();

        let [a, b] = node(&system, 1, [("a", &backup), ("b", &store_b)]);
        let lost = Err(ConsistencyError::UnknownPosition("a".to_owned()));
        assert_eq!(read(&a, Causal, &mut token).await, lost);

        for log in [&a, &a, &b] {
            log.propose(&mut survivor, 3).await.unwrap();
        }

        assert_eq!(read(&a, Causal, &mut token).await, lost);

        // The dependency of `b` on the restored `a` must not replace the lost position.
        assert_eq!(read(&b, Causal, &mut token).await, lost);
        assert_eq!(b.propose(&mut token, 4).await, lost.map(drop));
    });
}

#[test]
fn inherited_positions_are_accepted_and_logs_are_limited() {
    testkit::run(3, async |system| {
        let shared = Store::new();
        let mut token = SessionToken::default();
        for index in 1..=16 {
            let name = format!("log-{index}");
            // Only this node has the log, so the next one must accept the inherited position.
            let [own, shared] = node(
                &system,
                0,
                [(name.as_str(), &Store::new()), ("shared", &shared)],
            );
            let mut fresh = SessionToken::default();
            own.propose(&mut fresh, 1).await.unwrap();

            let expected = match index {
                16 => Err(ConsistencyError::TooManyLogs),
                _ => Ok(()),
            };
            assert_eq!(shared.propose(&mut token, 1).await, Ok(()));
            assert_eq!(shared.propose(&mut fresh, 1).await, expected);
        }

        let set = LogSet::new(&system);
        let add = |name: &str| set.add::<Latest>(name, shared.replica(&system, 0)).err();
        assert!((0..16).all(|index| add(&index.to_string()).is_none()));
        assert_eq!(add("more"), Some(ConsistencyError::TooManyLogs));

        for name in ["0", "", "a~b"] {
            let invalid = ConsistencyError::InvalidName(name.to_owned());
            assert_eq!(add(name), Some(invalid));
        }
    });
}

/// The next release of [`Latest`], whose commands are text.
#[derive(Default, Serialize, Deserialize)]
struct LatestText(String);

impl StateMachine for LatestText {
    type Command = String;
    type Response = ();

    const VERSION: u32 = 2;

    fn apply(&mut self, text: String) {
        self.0 = text;
    }

    fn migrate(stored: Stored<'_>) -> Result<String, CodecError> {
        Ok(stored.decode::<u64>()?.to_string())
    }
}

#[test]
fn tokens_survive_an_upgrade_of_the_commands() {
    testkit::run(4, async |system| {
        let store = Store::new();
        let mut token = SessionToken::default();
        let [old] = node(&system, 0, [("a", &store)]);
        old.propose(&mut token, 7).await.unwrap();

        let new = store.replica::<Tracked<LatestText>>(&system, 0);
        let new = LogSet::new(&system).add("a", new).unwrap();

        // Handlers of web frameworks need futures that are `Send`.
        let text = async move { new.read(Causal, &mut token, |state| state.0.clone()).await };
        assert_eq!(tokio::spawn(text).await.unwrap().unwrap(), "7");
    });
}
