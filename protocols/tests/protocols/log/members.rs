//! [`Members`]: nodes that keep a log of registers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::Cluster;
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage, Storage};
use greenroom_protocols::log::{Application, Duty, Log, Settings};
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

impl Application for Registers {
    type Command = Command;
    type Answer = u64;

    fn apply(&mut self, Command::Add(register, number): Command) -> u64 {
        let value = self.0.entry(register).or_default();
        *value += number;
        *value
    }
}

impl Registers {
    pub(crate) fn value(&self, register: u8) -> u64 {
        self.0.get(&register).copied().unwrap_or_default()
    }
}

/// What a journal is written to, which outlives its node.
pub(crate) trait Medium: Clone + Default + 'static {
    type Storage: Storage;

    fn storage(&self) -> Self::Storage;
}

impl Medium for Disk {
    type Storage = MemoryStorage;

    fn storage(&self) -> MemoryStorage {
        MemoryStorage::on(self)
    }
}

/// The log at each node, in its last life, with its system and its disk.
pub(crate) struct Members<A: Application, D = Disk>(Rc<RefCell<Lives<A, D>>>);

type Lives<A, D> = BTreeMap<&'static str, (System, D, Log<A>)>;

impl<A: Application, D> Default for Members<A, D> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<A: Application, D: Medium> Members<A, D> {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        Self::with(cluster, [Duty::Voter; 3]).await
    }

    pub(crate) async fn with(cluster: &Cluster, duties: [Duty; 3]) -> Self {
        let members = Self::default();
        let duties: Vec<_> = NODES.into_iter().zip(duties).collect();
        let start = NODES.map(|name| members.add(cluster, name, duties.clone()));
        futures::future::join_all(start).await;
        members
    }

    /// Starts a node that knows of these: it is one of those with which the log begins, or joins
    /// them.
    pub(crate) async fn add(
        &self,
        cluster: &Cluster,
        name: &'static str,
        duties: Vec<(&'static str, Duty)>,
    ) {
        let settings = Settings::default();
        self.start_on(cluster, name, duties, D::default(), settings)
            .await;
    }

    /// Starts a node with what is on this disk.
    pub(crate) async fn start_on(
        &self,
        cluster: &Cluster,
        name: &'static str,
        duties: Vec<(&'static str, Duty)>,
        disk: D,
        settings: Settings,
    ) {
        let members = Self(Rc::clone(&self.0));
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("a node starts");
            let journals = Journals::open(&system, "journals", disk.storage()).await;
            let journal = journals.expect("it opens").journal(1);
            let mut log = Log::of(&node, "registers");
            for (name, duty) in &duties {
                log = log.member(name.parse().expect("a name"), *duty, *name);
            }
            let log = log.snapshot_every(20).settings(settings.clone());
            let log = log.start(&system, journal).await;
            let log = log.expect("it begins");
            let life = (system, disk.clone(), log);
            members.0.borrow_mut().insert(name, life);
        };
        cluster.start(name, start).await;
    }

    pub(crate) fn of(&self, name: &str) -> Log<A> {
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
    pub(crate) async fn leader(&self) -> &'static str {
        loop {
            let leads = |name: &&str| self.of(name).leadership().is_some();
            if let Some(leader) = NODES.into_iter().find(leads) {
                return leader;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}
