//! [`TestReplicas`]: the nodes of a replicated log, and a simple state machine to run on them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::{MemoryNetwork, TestCluster};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage, Storage};
use greenroom_protocols::replicated_log::{
    MemberKind, RaftConfig, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) const NODES: [&str; 3] = ["ann", "bea", "cal"];

/// Starts the node `name` on `network`. Its name is also its address.
pub(crate) async fn start_node(system: &System, network: &MemoryNetwork, name: &str) -> Node {
    let node = Node::builder(name, name).with_network(network);
    node.start(system).await.expect("the node starts")
}

/// Starts the node `name` on a network without other nodes.
pub(crate) async fn start_sole_node(system: &System, name: &str) -> Node {
    start_node(system, &MemoryNetwork::default(), name).await
}

/// Injects random faults, a minute at a time, until `completed` counts at least `minimum`
/// operations. One minute is not always enough: some seeds leave no quorum for most of it.
pub(crate) async fn inject_faults_until_completed(
    cluster: &TestCluster,
    killable: &[&str],
    minimum: u64,
    completed: impl Fn() -> u64,
) {
    const MAX_MINUTES: usize = 5;

    let minute = Duration::from_secs(60);
    for _ in 0..MAX_MINUTES {
        cluster.inject_random_faults(minute, killable).await;
        if completed() >= minimum {
            return;
        }
    }

    panic!("only {} operations completed", completed());
}

/// A state machine of numbered counters.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Registers(BTreeMap<u8, u64>);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Command {
    Add(u8, u64),
}

impl StateMachine for Registers {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, Command::Add(register, amount): Command) -> u64 {
        let value = self.0.entry(register).or_default();
        *value += amount;
        *value
    }
}

impl Registers {
    pub(crate) fn value(&self, register: u8) -> u64 {
        self.0.get(&register).copied().unwrap_or_default()
    }
}

/// A disk that holds a node's journal and survives restarts of the node.
pub(crate) trait TestDisk: Clone + Default + 'static {
    type Storage: Storage;

    fn storage(&self) -> Self::Storage;
}

impl TestDisk for MemoryDisk {
    type Storage = MemoryStorage;

    fn storage(&self) -> MemoryStorage {
        MemoryStorage::with_disk(self)
    }
}

/// The log handle, system, disk and journals of the latest generation of each node.
pub(crate) struct TestReplicas<A: StateMachine, D = MemoryDisk>(Rc<RefCell<ReplicaMap<A, D>>>);

type ReplicaMap<A, D> = BTreeMap<&'static str, Replica<A, D>>;

struct Replica<A: StateMachine, D> {
    system: System,
    node: Node,
    disk: D,
    journals: JournalStore,
    log: ReplicatedLog<A>,
}

impl<A: StateMachine, D> Default for TestReplicas<A, D> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<A: StateMachine, D: TestDisk> TestReplicas<A, D> {
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        let replicas = Self::default();
        let kinds: Vec<_> = NODES.map(|name| (name, MemberKind::Voter)).into();
        let start = NODES.map(|name| replicas.add(cluster, name, kinds.clone()));
        futures::future::join_all(start).await;
        replicas
    }

    /// Starts the node `name` with `kinds` as its initial members. The node either bootstraps the
    /// log with them or joins them.
    pub(crate) async fn add(
        &self,
        cluster: &TestCluster,
        name: &'static str,
        kinds: Vec<(&'static str, MemberKind)>,
    ) {
        let config = RaftConfig::default();
        self.add_with_disk(cluster, name, kinds, D::default(), config)
            .await;
    }

    /// Starts a node like `add`, but on an existing `disk` and with `config`.
    pub(crate) async fn add_with_disk(
        &self,
        cluster: &TestCluster,
        name: &'static str,
        kinds: Vec<(&'static str, MemberKind)>,
        disk: D,
        config: RaftConfig,
    ) {
        let replicas = Self(Rc::clone(&self.0));
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            let store = JournalStore::open(&system, "journals", disk.storage()).await;
            let store = store.expect("the store opens");

            let mut log = ReplicatedLog::builder(&node, "registers");
            for (name, kind) in &kinds {
                log = log.initial_member(name.parse().expect("valid name"), *kind, *name);
            }

            let log = log.snapshot_every(20).config(config.clone());
            let log = log.start(&system, store.journal(1)).await;
            let log = log.expect("the log starts");
            let replica = Replica {
                system,
                node,
                disk: disk.clone(),
                journals: store,
                log,
            };

            replicas.0.borrow_mut().insert(name, replica);
        };

        cluster.start(name, start).await;
    }

    pub(crate) fn log(&self, name: &str) -> ReplicatedLog<A> {
        self.0.borrow()[name].log.clone()
    }

    pub(crate) fn system(&self, name: &str) -> System {
        self.0.borrow()[name].system.clone()
    }

    pub(crate) fn node(&self, name: &str) -> Node {
        self.0.borrow()[name].node.clone()
    }

    pub(crate) fn disk(&self, name: &str) -> D {
        self.0.borrow()[name].disk.clone()
    }

    pub(crate) fn journals(&self, name: &str) -> JournalStore {
        self.0.borrow()[name].journals.clone()
    }

    /// Waits until a replica reports that it is the leader. A killed or partitioned leader may
    /// report leadership until its lease expires, and no other replica can be the leader before
    /// then.
    pub(crate) async fn wait_for_leader(&self) -> &'static str {
        loop {
            let is_leader = |name: &&str| self.log(name).leadership().is_some();
            if let Some(leader) = NODES.into_iter().find(is_leader) {
                return leader;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}
