//! A log on journals that outlive a process: files, and a database.

use futures::future::join_all;
use greenroom::System;
use greenroom::remote::Node;
use greenroom_protocols::journal::{Journal, JournalStore, RedbStorage};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog};

use super::support::{Command, NODES, Registers};

/// Three nodes of one cluster, in one life.
struct RunningCluster {
    systems: Vec<System>,
    logs: Vec<ReplicatedLog<Registers>>,
}

impl RunningCluster {
    /// Begins, with what was written to the journal of each node.
    async fn start(open_journal: impl AsyncFn(&System, usize) -> Journal) -> Self {
        let (mut systems, mut nodes) = (Vec::new(), Vec::new());
        for name in NODES {
            let system = System::new(name);
            let node = Node::builder(name, "127.0.0.1:0").start(&system).await;
            nodes.push(node.expect("it starts"));
            systems.push(system);
        }
        let start_replica = async |index: usize| {
            let mut log = ReplicatedLog::builder(&nodes[index], "registers");
            for node in &nodes {
                let name = node.name().parse().expect("a name");
                log = log.initial_member(name, MemberKind::Voter, node.address().to_string());
            }
            let journal = open_journal(&systems[index], index).await;
            // So that snapshots are among what is written.
            let log = log.snapshot_every(20).start(&systems[index], journal).await;
            log.expect("it begins")
        };
        let logs = join_all([0, 1, 2].map(start_replica)).await;
        Self { systems, logs }
    }

    async fn shutdown(self) {
        let shutdowns = self.systems.iter().map(System::shutdown);
        for result in join_all(shutdowns).await {
            result.expect("it ends");
        }
    }
}

/// What was acknowledged is there again in each life.
async fn assert_log_survives_restarts(open_journal: impl AsyncFn(&System, usize) -> Journal) {
    let mut sum = 0;
    for run in 0..3 {
        let cluster = RunningCluster::start(&open_journal).await;
        for log in &cluster.logs {
            assert_eq!(
                log.read(|state| state.value(1)).await,
                Ok(sum),
                "in life {run}"
            );
        }
        for number in 0..30 {
            sum += number;
            let log = &cluster.logs[number as usize % 3];
            assert_eq!(log.propose(&Command::Add(1, number)).await, Ok(sum));
        }
        cluster.shutdown().await;
    }
}

#[tokio::test]
async fn log_on_redb_survives_restarts() {
    let dir = tempfile::tempdir().expect("a folder");
    assert_log_survives_restarts(async |system, index| {
        let storage = RedbStorage::open(dir.path().join(NODES[index]));
        let store = JournalStore::open(system, "journals", storage.expect("it opens")).await;
        store.expect("it opens").journal(1)
    })
    .await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn log_on_postgres_survives_restarts() {
    use greenroom_protocols::journal::PostgresStorage;
    use greenroom_protocols::postgres::Postgres;

    let server = greenroom_support::postgres::Server::start().expect("PostgreSQL is installed");
    assert_log_survives_restarts(async |system, index| {
        let storage = PostgresStorage::open(
            &Postgres::new(&server.connection_string()).expect("the URL is valid"),
        )
        .await;
        let storage = storage.expect("it can make its table");
        let store = JournalStore::open(system, "journals", storage).await;
        store.expect("it opens").journal(index as u64)
    })
    .await;
}
