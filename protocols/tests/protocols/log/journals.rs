//! A log on journals that outlive a process: files, and a database.

use futures::future::join_all;
use greenroom::System;
use greenroom::remote::Node;
use greenroom_protocols::journal::{Journal, Journals, RedbStorage};
use greenroom_protocols::log::{Duty, Log};

use super::members::{Command, NODES, Registers};

/// Three nodes of one cluster, in one life.
struct Life {
    systems: Vec<System>,
    logs: Vec<Log<Registers>>,
}

impl Life {
    /// Begins, with what was written to the journal of each node.
    async fn begin(journal: impl AsyncFn(&System, usize) -> Journal) -> Self {
        let (mut systems, mut nodes) = (Vec::new(), Vec::new());
        for name in NODES {
            let system = System::new(name);
            let node = Node::bind(name, "127.0.0.1:0").start(&system).await;
            nodes.push(node.expect("it starts"));
            systems.push(system);
        }
        let begin = async |at: usize| {
            let mut log = Log::of(&nodes[at], "registers");
            for node in &nodes {
                let name = node.name().parse().expect("a name");
                log = log.member(name, Duty::Voter, node.address().to_string());
            }
            let journal = journal(&systems[at], at).await;
            // So that snapshots are among what is written.
            let log = log.snapshot_every(20).start(&systems[at], journal).await;
            log.expect("it begins")
        };
        let logs = join_all([0, 1, 2].map(begin)).await;
        Self { systems, logs }
    }

    async fn end(self) {
        let ends = self.systems.iter().map(System::shutdown);
        for ended in join_all(ends).await {
            ended.expect("it ends");
        }
    }
}

/// What was acknowledged is there again in each life.
async fn bears_a_log(journal: impl AsyncFn(&System, usize) -> Journal) {
    let mut sum = 0;
    for life in 0..3 {
        let three = Life::begin(&journal).await;
        for log in &three.logs {
            assert_eq!(log.read(|it| it.value(1)).await, Ok(sum), "in life {life}");
        }
        for number in 0..30 {
            sum += number;
            let log = &three.logs[number as usize % 3];
            assert_eq!(log.propose(&Command::Add(1, number)).await, Ok(sum));
        }
        three.end().await;
    }
}

#[tokio::test]
async fn files_bear_a_log() {
    let folder = tempfile::tempdir().expect("a folder");
    bears_a_log(async |system, at| {
        let storage = RedbStorage::open(folder.path().join(NODES[at]));
        let journals = Journals::open(system, "journals", storage.expect("it opens")).await;
        journals.expect("it opens").journal(1)
    })
    .await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn a_database_bears_a_log() {
    use greenroom_protocols::journal::PostgresStorage;
    use greenroom_protocols::postgres::Postgres;

    let server = greenroom_support::postgres::Server::start().expect("PostgreSQL is installed");
    bears_a_log(async |system, at| {
        let storage =
            PostgresStorage::open(&Postgres::new(&server.address()).expect("the URL is valid"))
                .await;
        let storage = storage.expect("it can make its table");
        let journals = Journals::open(system, "journals", storage).await;
        journals.expect("it opens").journal(at as u64)
    })
    .await;
}
