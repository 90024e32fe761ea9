//! [`Deployment`]: the cluster under test.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::Cluster;
use greenroom::{Failure, System};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use greenroom_protocols::log::{self, Duty, Log};
use greenroom_protocols::membership::{self, Membership};
use tokio::time::{Instant, sleep};

use crate::log::members::{Command, Registers};

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// A disk, and the process that was last started on it.
#[derive(Clone, Default)]
pub(super) struct Host {
    pub(super) disk: Disk,
    pub(super) system: Option<System>,
    pub(super) services: Option<(Membership, Log<Registers>)>,
}

/// Nodes that find each other by host name.
#[derive(Clone)]
pub(super) struct Deployment {
    names: &'static [&'static str],
    hosts: Rc<RefCell<BTreeMap<&'static str, Host>>>,
}

impl Deployment {
    pub(super) fn new(names: &'static [&'static str]) -> Self {
        Self {
            names,
            hosts: Rc::default(),
        }
    }

    pub(super) async fn start(cluster: &Cluster, names: &'static [&'static str]) -> Self {
        let nodes = Self::new(names);
        join_all(
            names
                .iter()
                .map(|name| cluster.start(name, nodes.program(name))),
        )
        .await;
        nodes.assert_recovers(names).await;
        nodes
    }

    /// Returns the `main` function of a host. An error during startup is fatal.
    pub(super) fn program(&self, host: &'static str) -> impl AsyncFn(System, NodeBuilder) + use<> {
        let nodes = self.clone();
        async move |system: System, node: NodeBuilder| {
            let mut state = nodes.host(host);
            (state.system, state.services) = (Some(system.clone()), None);
            nodes.hosts.borrow_mut().insert(host, state.clone());
            match nodes.start_services(host, &system, node).await {
                Ok(services) => state.services = Some(services),
                Err(failure) => system.fail(failure),
            }
            nodes.hosts.borrow_mut().insert(host, state);
        }
    }

    async fn start_services(
        &self,
        host: &'static str,
        system: &System,
        node: NodeBuilder,
    ) -> Result<(Membership, Log<Registers>), Failure> {
        let node = node.lost_after(Duration::MAX).start(system).await?;
        let membership = Membership::of(&node)
            .address(host)
            .seeds(self.names.iter().copied())
            .settings(membership::Settings {
                search: 5 * SECOND,
                ..Default::default()
            })
            .start(system)
            .await?;
        let storage = MemoryStorage::on(&self.host(host).disk);
        let journals = Journals::open(system, "journals", storage).await?;
        let mut log = Log::of(&node, "counter").settings(log::Settings {
            heartbeat: SECOND / 10,
            ..Default::default()
        });
        for name in self.names {
            log = log.member(name.parse()?, Duty::Voter, *name);
        }
        Ok((
            membership,
            log.start(system, journals.journal("counter")).await?,
        ))
    }

    pub(super) fn host(&self, host: &'static str) -> Host {
        self.hosts.borrow_mut().entry(host).or_default().clone()
    }

    pub(super) fn log(&self, host: &'static str) -> Log<Registers> {
        self.host(host).services.expect("the node has started").1
    }

    /// Returns the fatal error of the host's process, if it has had one.
    pub(super) fn failure(&self, host: &'static str) -> Option<String> {
        let failure = self.host(host).system?.failed().now_or_never()?;
        Some(failure.to_string())
    }

    /// Returns the nodes of a three-node cluster, the leader first.
    pub(super) fn by_role(&self) -> [&'static str; 3] {
        let mut names: [_; 3] = self.names.try_into().expect("there are three nodes");
        names.sort_by_key(|name| self.log(name).leadership().is_none());
        names
    }

    pub(super) async fn increment(&self, host: &'static str) -> Option<u64> {
        let (_, log) = self.host(host).services?;
        log.propose(&Command::Add(0, 1)).await.ok()
    }

    /// Returns whether the host serves reads, votes, and sees all of `hosts` as members.
    pub(super) async fn is_healthy(&self, host: &'static str, hosts: &[&str]) -> bool {
        let Some((membership, log)) = self.host(host).services else {
            return false;
        };
        let members = membership.members().await.unwrap_or_default();
        let raft = log.embedded().expect("the log uses the embedded Raft");
        hosts
            .iter()
            .all(|host| members.iter().any(|member| member.address == *host))
            && log.read(|_| ()).await.is_ok()
            && raft.status().await.is_ok_and(|status| {
                status
                    .members
                    .members()
                    .all(|(_, duty)| duty == Duty::Voter)
            })
    }

    pub(super) async fn assert_recovers(&self, hosts: &[&'static str]) {
        let deadline = Instant::now() + 30 * SECOND;
        for host in hosts {
            while !self.is_healthy(host, hosts).await {
                assert_eq!(self.failure(host), None, "{host} failed");
                assert!(Instant::now() < deadline, "{host} did not recover");
                sleep(SECOND / 5).await;
            }
        }
    }
}
