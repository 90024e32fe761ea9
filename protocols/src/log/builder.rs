//! [`LogBuilder`]: how a node begins to keep a log.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, select};
use greenroom::System;
use greenroom::supervision::ChildKind;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    CannotOpen, Configuration, Duty, Raft, ReplicaId, Saved, Settings,
};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::time::Instant;

use super::application::Application;
use super::clients::Clients;
use super::embedded::Embedded;
use super::errors::OpenError;
use super::founding::{Newcomer, found};
use super::handle::Log;
use super::journal::ReplicaJournal;
use super::keeping::Kept;
use super::leadership::Lease;
use super::leading::Only;
use super::letter::{LARGEST, Times};
use super::peers::{Find, Peers};
use super::replacement::Replacement;
use super::replica::{Disk, Replica};
use super::ways::Ways;
use crate::driver::Driver;
use crate::journal::Journal;

/// So many messages can wait for a replica. Clients wait for room, but other replicas in the same
/// process don't: what they say is lost then, and said again after a heartbeat.
const PLACES: usize = 16 << 10;

/// A replica of a log about to begin; see [`Log::of`].
#[derive(Debug)]
#[must_use = "nothing begins before `start`"]
pub struct LogBuilder<A> {
    ways: Ways,
    name: String,
    members: Vec<(NodeName, Duty, String)>,
    settings: Settings,
    every: u64,
    application: PhantomData<fn() -> A>,
}

impl<A: Application> LogBuilder<A> {
    pub(super) fn new(ways: Ways, name: &str) -> Self {
        Self {
            ways,
            name: name.to_owned(),
            members: Vec::new(),
            settings: Settings::default(),
            every: 10_000,
            application: PhantomData,
        }
    }

    /// Adds a node with which the log begins, and where it is reached; this one is among them. All
    /// name the same. Later on the log knows who keeps it, and only the addresses are used; who
    /// joins it then names all that are there, and itself.
    ///
    /// One that has begun a log alone would begin another one, should it lose its journal: so it
    /// names the others too as soon as there are any.
    pub fn member(mut self, node: NodeName, duty: Duty, address: impl Into<String>) -> Self {
        self.members.push((node, duty, address.into()));
        self
    }

    /// Sets how long replicas wait for what. A command has 3 MiB at most, and a batch 2, so that
    /// they fit into what nodes send each other.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self.settings.command = self.settings.command.min(LARGEST as u32);
        self.settings.batch = self.settings.batch.min(2 << 20);
        self
    }

    /// Sets after how many commands the application is written down, so that the log can be cut:
    /// 10,000 unless set, and sooner if they have as many bytes as it, or 32 MiB. That takes as
    /// long as the state is large, and meanwhile nothing else is done.
    pub fn snapshot_every(mut self, commands: u64) -> Self {
        self.every = commands.max(1);
        self
    }

    /// Begins, with what is in the journal. The very first time it waits until all members are
    /// there, later for nobody. While it waits, it logs the missing members after
    /// 5 s and then every 30 s.
    ///
    /// # Errors
    ///
    /// [`OpenError`]: the journal can't be used, the settings can't work, or the log would begin
    /// with an even number of voters.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun but perhaps the journal: call it again.
    pub async fn start(self, system: &System, journal: Journal) -> Result<Log<A>, OpenError> {
        // Before it waits for anybody.
        self.settings.check().map_err(CannotOpen::from)?;
        let find = self.find();
        let node = self.ways.me();
        let journal = journal
            .claim(&format!("log {:?} on node {node}", self.name))
            .await?;
        let journal = match ReplicaJournal::open(journal.clone(), &self.name, &node).await? {
            Some(journal) => journal,
            None => {
                // A system with a fixed seed draws the same number in each life.
                let number = system.random() ^ self.ways.life();
                let me = ReplicaJournal::identity(&journal, node, number).await?;
                let saved = self.found(system, me, &find).await?;
                ReplicaJournal::begin(journal, &self.name, saved).await?
            }
        };
        self.open(system, journal, find).await
    }

    /// How the replicas of other nodes are found.
    fn find(&self) -> Find {
        let (ways, log) = (self.ways.clone(), self.name.clone());
        let addresses = self.members.iter();
        let addresses = addresses.map(|(name, _, address)| (name.clone(), address.clone()));
        let all = Arc::new((ways, log, addresses.collect::<BTreeMap<_, _>>()));
        Arc::new(move |wanted| {
            let all = Arc::clone(&all);
            async move {
                let (ways, log, addresses) = &*all;
                let address = addresses.get(&wanted).map(String::as_str);
                ways.find(log, &wanted, address).await
            }
            .boxed()
        })
    }

    /// What its actor and its topic are called. Several replicas can be in one system.
    fn title(&self) -> String {
        format!("log-{}-{}", self.name, self.ways.me())
    }

    async fn found(
        &self,
        system: &System,
        me: ReplicaId,
        find: &Find,
    ) -> Result<Saved<Bytes>, OpenError> {
        if !self.members.iter().any(|(name, ..)| *name == me.node) {
            return Err(OpenError::Stranger(me.node.to_string()));
        }
        // Their journals are not known yet, but whether there is a voter among them is.
        let replica = |node: &NodeName| ReplicaId {
            node: node.clone(),
            journal: 0,
        };
        let members = self.members.iter();
        Configuration::new(members.map(|(node, duty, _)| (replica(node), *duty)))?;
        let newcomer = me.clone();
        // Another attempt may end just now.
        let name = format!("{}-newcomer-{:x}", self.title(), system.random());
        let newcomer = system.spawn(name, move || Newcomer(newcomer.clone()));
        let newcomer = Only(newcomer.await?);
        self.ways.publish(&self.name, &newcomer.0);
        let members = self
            .members
            .iter()
            .map(|(name, duty, _)| (name.clone(), *duty));
        let members = members.collect();
        let founding = pin!(found(&self.name, me, &members, find));
        let saved = match select(pin!(system.failed()), founding).await {
            Either::Left((failure, _)) => Err(OpenError::SystemFailed(failure)),
            Either::Right((saved, _)) => saved,
        };
        self.ways.withdraw(&self.name);
        saved
    }

    async fn open(
        self,
        system: &System,
        journal: ReplicaJournal,
        find: Find,
    ) -> Result<Log<A>, OpenError> {
        let application: A = journal.application().await?;
        let began = Instant::now();
        let (lease, halted) = (Lease::new(began), Arc::default());
        let saved = journal.saved().clone();
        let log = saved.log;
        let applied = saved.snapshot.as_ref().map_or(0, |it| it.last.index);
        let rng = ChaCha8Rng::seed_from_u64(system.random());
        let times = Times::from(&self.settings);
        let raft = Raft::open(Duration::ZERO, log, saved, self.settings.clone(), rng)?;
        let events = system.topic(&self.title())?;
        let (title, me) = (self.title(), self.ways.me());
        // The log knows better, once it has begun.
        let seat = raft.configuration().duty(raft.id());
        let (own, others): (Vec<_>, Vec<_>) = self.members.into_iter().partition(|it| it.0 == me);
        let seat = seat.or_else(|| own.first().map(|(_, duty, _)| *duty));
        let others = others.into_iter().map(|(name, ..)| name);
        let seat = (seat.unwrap_or(Duty::Voter), others.collect());
        let (ways, name) = (self.ways, self.name);
        let publish = Box::new(move |replica: &_| ways.publish(&name, replica));
        let mut replica = Some(Replica {
            journal,
            writer: None,
            publish,
            seat,
            peers: Peers::new(find, log, times),
            application,
            events: events.clone(),
            lease: Arc::clone(&lease),
            halted: Arc::clone(&halted),
            applied,
            kept: Kept::new(self.every, applied),
            clients: Clients::new(),
            readers: Vec::new(),
            is_asking: false,
            disk: Disk::default(),
            replacement: Replacement::default(),
            herald: None,
        });
        let driver = move || {
            let replica = replica.take().expect("it is started once");
            Driver::since(began, raft.clone(), replica)
        };
        let driver = system
            .spawn(title, driver)
            .mailbox(|it| it.capacity(PLACES));
        let driver = driver.kind(ChildKind::Temporary).await?;
        system.fail_with(&driver);
        Ok(Log::on(Embedded {
            driver,
            events,
            lease,
            halted,
        }))
    }
}
