//! [`Deployment`]: the cluster under test.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, try_join};
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::TestCluster;
use greenroom::{Failure, System};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::membership::{self, Membership};
use greenroom_protocols::replicated_log::{
    self, MemberKind, ReplicatedLog, ReplicatedLogBuilder, StateMachine,
};
use greenroom_protocols::sharding::Sharding;
use tokio::time::{Instant, sleep};

use crate::replicated_log::support::{Command, Registers};

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// A disk, and the process that was last started on it.
#[derive(Clone, Default)]
pub(super) struct Host {
    pub(super) disk: MemoryDisk,
    pub(super) system: Option<System>,
    pub(super) services: Option<(Membership, ReplicatedLog<Registers>, Sharding)>,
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

    pub(super) async fn start(cluster: &TestCluster, names: &'static [&'static str]) -> Self {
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
    ) -> Result<(Membership, ReplicatedLog<Registers>, Sharding), Failure> {
        let node = node.down_after(Duration::MAX).start(system).await?;
        let membership = Membership::builder(&node)
            .advertise_address(host)
            .seeds(self.names.iter().copied())
            .config(membership::GossipConfig {
                reconnect_interval: 5 * SECOND,
                ..Default::default()
            })
            .start(system)
            .await?;
        let storage = MemoryStorage::with_disk(&self.host(host).disk);
        let store = JournalStore::open(system, "journals", storage).await?;
        let counter = self.configure_log(&node, "counter");
        let table = self.configure_log(&node, "shards");
        let (counter, table) = try_join(
            counter.start(system, store.journal("counter")),
            table.start(system, store.journal("shards")),
        )
        .await?;
        let shards = Sharding::builder(&node, "shards").coordinator_log(&table);
        let shards = crate::sharding::idle::host_idle(shards.start(system).await?).await?;
        Ok((membership, counter, shards))
    }

    fn configure_log<A: StateMachine>(&self, node: &Node, name: &str) -> ReplicatedLogBuilder<A> {
        let log = ReplicatedLog::builder(node, name).config(replicated_log::RaftConfig {
            heartbeat_interval: SECOND / 10,
            ..Default::default()
        });
        self.names.iter().fold(log, |log, name| {
            log.initial_member(
                name.parse().expect("valid node name"),
                MemberKind::Voter,
                *name,
            )
        })
    }

    pub(super) fn host(&self, host: &'static str) -> Host {
        self.hosts.borrow_mut().entry(host).or_default().clone()
    }

    pub(super) fn log(&self, host: &'static str) -> ReplicatedLog<Registers> {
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
        let (_, log, _) = self.host(host).services?;
        log.propose(&Command::Add(0, 1)).await.ok()
    }

    /// Returns whether the host serves reads, votes, and sees all of `hosts` as members.
    pub(super) async fn is_healthy(&self, host: &'static str, hosts: &[&str]) -> bool {
        let Some((membership, log, shards)) = self.host(host).services else {
            return false;
        };
        let members = membership.members().await.unwrap_or_default();
        let raft = log.raft_handle().expect("the log uses the embedded Raft");
        hosts
            .iter()
            .all(|host| members.iter().any(|member| member.address == *host))
            && shards.owners("idle").iter().all(Option::is_some)
            && log.read(|_| ()).await.is_ok()
            && raft.status().await.is_ok_and(|status| {
                status
                    .members
                    .members()
                    .all(|(_, kind)| kind == MemberKind::Voter)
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
        while !self.has_one_owner_per_key(hosts) {
            assert!(Instant::now() < deadline, "some shards have no owner");
            sleep(SECOND / 5).await;
        }
    }

    fn has_one_owner_per_key(&self, hosts: &[&'static str]) -> bool {
        let services = hosts.iter().filter_map(|host| self.host(host).services);
        let shards: Vec<_> = services.map(|(.., shards)| shards).collect();
        (0..100).all(|key| {
            shards
                .iter()
                .filter(|shards| shards.is_local("idle", &key))
                .count()
                == 1
        })
    }
}
