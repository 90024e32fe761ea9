//! [`Members`]: nodes that keep a log of registers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::TestCluster;
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage, Storage};
use greenroom_protocols::replicated_log::{MemberKind, RaftConfig, ReplicatedLog, StateMachine};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) const NODES: [&str; 3] = ["ann", "bea", "cal"];

/// A few numbers, by name.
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

/// What a journal is written to, which outlives its node.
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

/// The log at each node, in its last life, with its system and its disk.
pub(crate) struct TestReplicas<A: StateMachine, D = MemoryDisk>(Rc<RefCell<ReplicaMap<A, D>>>);

type ReplicaMap<A, D> = BTreeMap<&'static str, (System, D, ReplicatedLog<A>)>;

impl<A: StateMachine, D> Default for TestReplicas<A, D> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<A: StateMachine, D: TestDisk> TestReplicas<A, D> {
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        Self::start_with_kinds(cluster, [MemberKind::Voter; 3]).await
    }

    pub(crate) async fn start_with_kinds(cluster: &TestCluster, kinds: [MemberKind; 3]) -> Self {
        let replicas = Self::default();
        let kinds: Vec<_> = NODES.into_iter().zip(kinds).collect();
        let start = NODES.map(|name| replicas.add(cluster, name, kinds.clone()));
        futures::future::join_all(start).await;
        replicas
    }

    /// Starts a node that knows of these: it is one of those with which the log begins, or joins
    /// them.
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

    /// Starts a node with what is on this disk.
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
            let node = node.start(&system).await.expect("a node starts");
            let store = JournalStore::open(&system, "journals", disk.storage()).await;
            let journal = store.expect("it opens").journal(1);
            let mut log = ReplicatedLog::builder(&node, "registers");
            for (name, kind) in &kinds {
                log = log.initial_member(name.parse().expect("a name"), *kind, *name);
            }
            let log = log.snapshot_every(20).config(config.clone());
            let log = log.start(&system, journal).await;
            let log = log.expect("it begins");
            let replica = (system, disk.clone(), log);
            replicas.0.borrow_mut().insert(name, replica);
        };
        cluster.start(name, start).await;
    }

    pub(crate) fn log(&self, name: &str) -> ReplicatedLog<A> {
        self.0.borrow()[name].2.clone()
    }

    pub(crate) fn system(&self, name: &str) -> System {
        self.0.borrow()[name].0.clone()
    }

    pub(crate) fn disk(&self, name: &str) -> D {
        self.0.borrow()[name].1.clone()
    }

    /// Who leads, as it says itself. Whoever did before may not know yet that it does no more, but
    /// nobody else can lead then.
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
