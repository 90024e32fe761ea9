//! [`Nodes`]: three nodes with two consistent logs, and a state machine to run on them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::TestCluster;
use greenroom_protocols::consistency::{
    Consistency, ConsistencyError, ConsistentLog, LogSet, SessionToken,
};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{
    MemberKind, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(super) const NODES: [&str; 3] = ["ann", "bea", "cal"];
pub(super) const LOGS: [&str; 2] = ["posts", "replies.v2"];

/// A register that holds the last command.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Latest(pub(super) Option<u64>);

impl StateMachine for Latest {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, value: u64) {
        self.0 = Some(value);
    }
}

pub(crate) type Log = ConsistentLog<Latest>;

pub(crate) async fn read(
    log: &Log,
    level: Consistency,
    token: &mut SessionToken,
) -> Result<Option<u64>, ConsistencyError> {
    log.read(level, token, |latest| latest.0).await
}

/// The logs of the latest generation of each node.
#[derive(Clone, Default)]
pub(super) struct Nodes(Rc<RefCell<BTreeMap<usize, Vec<Log>>>>);

impl Nodes {
    /// Starts the nodes, which are all voters.
    pub(super) async fn start(cluster: &TestCluster) -> Self {
        let nodes = Self::default();
        let start = |index: usize| {
            let nodes = nodes.clone();
            let disk = MemoryDisk::default();
            let setup = async move |system: System, node: NodeBuilder| {
                let node = node.start(&system).await.expect("the node starts");
                let storage = MemoryStorage::with_disk(&disk);
                let store = JournalStore::open(&system, "journals", storage).await;

                let store = store.expect("the store opens");
                let set = LogSet::new(&system);
                let mut logs = Vec::new();
                for name in LOGS {
                    let mut log = ReplicatedLog::builder(&node, name).snapshot_every(5);
                    for member in NODES {
                        let node_name = member.parse().expect("a name");
                        log = log.initial_member(node_name, MemberKind::Voter, member);
                    }

                    let log = log.start(&system, store.journal(name)).await;
                    let log = set.add(name, log.expect("the log starts"));
                    logs.push(log.expect("the name is valid"));
                }

                nodes.0.borrow_mut().insert(index, logs);
            };

            cluster.start(NODES[index], setup)
        };

        join_all([0, 1, 2].map(start)).await;
        for node in 0..2 {
            nodes.catch_up(node).await;
        }

        nodes
    }

    /// Waits until both logs have a leader, and `node` has applied all of their writes.
    pub(super) async fn catch_up(&self, node: usize) {
        for log in 0..LOGS.len() {
            let log = self.log(node, log);
            while log.replicated_log().read(|_| ()).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        }
    }

    pub(super) fn log(&self, node: usize, log: usize) -> Log {
        self.0.borrow()[&node][log].clone()
    }
}
