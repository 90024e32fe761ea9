//! Commands that panic in `apply`, and responses that cannot be encoded.

use std::time::Duration;

use futures::future::join_all;
use greenroom::System;
use greenroom::testkit::{expect_panic, run_cluster};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{
    MemberKind, ProposeError, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use serde::{Deserialize, Serialize, Serializer, ser};
use tokio::time::timeout;

use super::support::{NODES, TestReplicas, start_sole_node};
use crate::consistency::external::Store;

/// A state machine that divides by zero, unless it is the corrected release.
#[derive(Default, Serialize, Deserialize)]
struct Shares<const IS_CORRECTED: bool>(u64);

impl<const IS_CORRECTED: bool> StateMachine for Shares<IS_CORRECTED> {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, people: u64) -> u64 {
        if people > 0 || !IS_CORRECTED {
            self.0 += 100 / people;
        }
        self.0
    }
}

enum Backend {
    Raft(MemoryDisk),
    External(Store),
}

impl Backend {
    async fn start<A: StateMachine>(&self) -> (System, ReplicatedLog<A>) {
        let system = System::new("test");
        let log = match self {
            Self::External(store) => store.replica(&system, 0),
            Self::Raft(disk) => {
                let store = JournalStore::open(&system, "disk", MemoryStorage::with_disk(disk));
                let journal = store.await.expect("the store opens").journal("log");
                let name = "ann".parse().expect("a valid name");
                ReplicatedLog::builder(&start_sole_node(&system, "ann").await, "log")
                    .initial_member(name, MemberKind::Voter, "ann")
                    .start(&system, journal)
                    .await
                    .expect("the log starts")
            }
        };

        (system, log)
    }
}

async fn fatal_error(system: &System) -> String {
    let failure = timeout(Duration::from_secs(30), system.failed()).await;
    let _ = system.shutdown().await;
    format!("{:#}", failure.expect("the system fails"))
}

#[tokio::test(start_paused = true)]
async fn panic_names_the_entry_and_a_corrected_release_recovers() {
    // Raft's first entry is that of the election.
    for (backend, index) in [
        (Backend::Raft(MemoryDisk::default()), 3),
        (Backend::External(Store::new()), 2),
    ] {
        let (system, log) = backend.start::<Shares<false>>().await;
        assert_eq!(log.propose(&5).await, Ok(20));

        let error = log.propose(&0).await.unwrap_err();
        assert!(matches!(error, ProposeError::Halted(_)), "{error}");

        let first = fatal_error(&system).await;
        let (system, _log) = backend.start::<Shares<false>>().await;
        for error in [first, fatal_error(&system).await] {
            let entry = format!("log \"log\": entry {index}:");
            for part in [entry.as_str(), "divide by zero", "change `apply`"] {
                assert!(error.contains(part), "expected {part:?} in {error:?}");
            }
        }

        let (system, log) = backend.start::<Shares<true>>().await;
        assert_eq!(log.propose(&10).await, Ok(30));

        let query = log.read(|shares| 1 / (shares.0 - 30)).await;
        assert_eq!(query, Err(ProposeError::QueryPanicked));

        system.shutdown().await.unwrap();
    }
}

/// A response whose encoding panics if it is `true`, and fails otherwise.
#[derive(Debug, Deserialize)]
struct Unencodable(bool);

impl Serialize for Unencodable {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        assert!(!self.0, "cannot encode");
        Err(ser::Error::custom("cannot encode"))
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = bool;
    type Response = Unencodable;

    fn apply(&mut self, panics: bool) -> Unencodable {
        self.0 += 1;
        Unencodable(panics)
    }
}

#[test]
fn response_that_cannot_be_encoded_does_not_stop_the_leader() {
    run_cluster(1, async |cluster| {
        expect_panic("cannot encode");

        let replicas = TestReplicas::<Count>::start(cluster).await;
        let leader = replicas.wait_for_leader().await;
        let follower = NODES.into_iter().find(|name| *name != leader).unwrap();
        for panics in [false, true] {
            let error = replicas.log(follower).propose(&panics).await.unwrap_err();
            let is_applied = matches!(error, ProposeError::ResponseUnavailable(_));
            assert!(is_applied, "{error}");
        }

        let count = async |name| replicas.log(name).read(|count| count.0).await;
        assert_eq!(join_all(NODES.map(count)).await, [Ok(2), Ok(2), Ok(2)]);
    });
}
