//! [`Hosts`]: nodes that an operator moves, copies and restarts.
//!
//! A `Simulation` does not suit these tests: its nodes keep their addresses, it takes their logs,
//! and it fails when a node does.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, try_join};
use greenroom::cluster::{ClusterBuilder, ClusterError};
use greenroom::membership::GossipConfig;
use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::remote::NodeGeneration;
use greenroom::replicated_log::ReplicatedLog;
use greenroom::testkit::{TestCluster, run_cluster};
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const NODES: [&str; 3] = ["ann", "bea", "cal"];

/// The state of the log `counter`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Total(pub(super) u64);

impl StateMachine for Total {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

struct Idle;

#[actor(remote = "test/idle@1")]
impl Idle {
    #[message]
    fn ping(&mut self) {}
}

/// A node that has started the log `counter` and the actor type `idle`.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) cluster: Cluster,
    pub(super) log: ReplicatedLog<Total>,
}

impl Service {
    async fn start(builder: ClusterBuilder, system: &System) -> Result<Self, ClusterError> {
        let cluster = builder.start(system).await?;
        let actors = cluster.sharded_actors("idle", |_: &u32, _| Idle);
        let (log, _) = try_join(cluster.log::<Total>("counter"), actors).await?;
        Ok(Self { cluster, log })
    }
}

/// A disk, and the process that was last started on it.
#[derive(Clone, Default)]
struct Host {
    disk: MemoryDisk,
    /// The address to which the host's name resolves, once it has one.
    listen: Option<String>,
    previous_generation: Option<NodeGeneration>,
    system: Option<System>,
    service: Option<Service>,
}

/// Nodes that find each other by host name.
#[derive(Clone)]
pub(super) struct Hosts {
    pub(super) world: TestCluster,
    voters: &'static [&'static str],
    hosts: Rc<RefCell<BTreeMap<&'static str, Host>>>,
}

fn address(host: &str) -> String {
    format!("{host}:7000")
}

impl Hosts {
    /// Runs `test` with a cluster of `voters`, none of which has started.
    pub(super) fn run(seed: u64, voters: &'static [&'static str], test: impl AsyncFnOnce(&Self)) {
        run_cluster(seed, async move |world| {
            world.set_time_limit(600 * SECOND);
            let hosts = Self {
                world: world.clone(),
                voters,
                hosts: Rc::default(),
            };
            test(&hosts).await;

            // Nodes that have failed cannot shut down cleanly.
            let names: Vec<_> = hosts.hosts.borrow().keys().copied().collect();
            names.into_iter().for_each(|host| world.kill(host));
        });
    }

    /// Starts each voter on the host of its name, and waits until all are healthy.
    pub(super) async fn start_all(&self) {
        join_all(self.voters.iter().map(|&name| self.start(name, name))).await;
        self.assert_recovers(self.voters).await;

        // A node can be ready before that.
        let is_leader = |name: &&'static str| self.service(name).log.leadership().is_some();
        let has_leader = async || self.voters.iter().any(is_leader);
        eventually("the log has a leader", has_leader).await;
    }

    /// Starts the voter `node` on the new `host`.
    pub(super) async fn start(&self, host: &'static str, node: &'static str) {
        let hosts = self.clone();
        let main = async move |system: System, _: NodeBuilder| hosts.main(host, node, system).await;
        self.world.start(host, main).await;
        self.restart_at(host, host).await;
    }

    /// Restarts the process of `host` on the first address of the host `other`.
    pub(super) async fn restart_at(&self, host: &'static str, other: &str) {
        let listen = address(other);
        self.with_host(host, |state| state.listen = Some(listen.clone()));
        self.world.set_dns(&address(host), &[listen.as_str()]);
        self.world.restart_at(host, &listen).await;
    }

    /// Runs the `main` function of a process. An error during startup is fatal.
    async fn main(&self, host: &'static str, node: &'static str, system: System) {
        let state = self.with_host(host, |state| state.clone());
        let Some(listen) = state.listen else {
            return;
        };

        self.with_host(host, |state| {
            state.system = Some(system.clone());
            state.service = None;
        });

        let host_of = |voter: &'static str| if voter == node { host } else { voter };
        let voters = self
            .voters
            .iter()
            .map(|&voter| (voter, address(host_of(voter))));

        let network = self.world.network().clone();
        let previous = state.previous_generation;
        let replicas = MemoryStorage::with_disk(&state.disk);
        let builder = Cluster::builder()
            .cluster_name("greenroom")
            .voters(voters)
            .node_name(node)
            .listen(listen)
            .toml("raft.heartbeat_interval = '100ms'\nsharding.shard_count = 16")
            .gossip(GossipConfig::default().reconnect_interval(5 * SECOND))
            .storage(replicas, MemoryStorage::default())
            .configure_node(move |node| match previous {
                Some(previous) => node.with_network(&network).previous_generation(previous),
                None => node.with_network(&network),
            });

        match Box::pin(Service::start(builder, &system)).await {
            Ok(service) => self.with_host(host, |state| state.service = Some(service)),
            Err(error) => system.fail(error),
        }
    }

    fn with_host<T>(&self, host: &'static str, access: impl FnOnce(&mut Host) -> T) -> T {
        access(self.hosts.borrow_mut().entry(host).or_default())
    }

    /// Returns the disk of the host's replicas.
    pub(super) fn disk(&self, host: &'static str) -> MemoryDisk {
        self.with_host(host, |state| state.disk.clone())
    }

    /// Makes the processes of `host` start with a generation above `previous`.
    pub(super) fn set_previous_generation(&self, host: &'static str, previous: NodeGeneration) {
        self.with_host(host, |state| state.previous_generation = Some(previous));
    }

    pub(super) fn service(&self, host: &'static str) -> Service {
        let service = self.with_host(host, |state| state.service.clone());
        service.expect("the node has started")
    }

    /// Returns the fatal error of the host's process, if it has had one.
    pub(super) fn failure(&self, host: &'static str) -> Option<String> {
        let system = self.with_host(host, |state| state.system.clone())?;
        Some(system.failed().now_or_never()?.to_string())
    }

    /// Returns the [`NODES`], with the leader of the log `counter` first.
    pub(super) fn by_role(&self) -> [&'static str; 3] {
        let mut names = NODES;
        names.sort_by_key(|&name| self.service(name).log.leadership().is_none());
        names
    }

    pub(super) async fn increment(&self, host: &'static str) -> Option<u64> {
        let service = self.with_host(host, |state| state.service.clone())?;
        service.log.propose(&1).await.ok()
    }

    /// Returns whether `host` is ready, and sees all of `hosts` as members.
    pub(super) async fn is_healthy(&self, host: &'static str, hosts: &[&str]) -> bool {
        let Some(Service { cluster, .. }) = self.with_host(host, |state| state.service.clone())
        else {
            return false;
        };

        let members = cluster.membership().members().await.unwrap_or_default();
        let is_member = |host: &&str| members.iter().any(|member| member.address == address(host));
        hosts.iter().all(is_member) && cluster.readiness().await.is_ok()
    }

    pub(super) async fn assert_recovers(&self, hosts: &[&'static str]) {
        for &host in hosts {
            let is_healthy = async || {
                assert_eq!(self.failure(host), None, "{host} has failed");
                self.is_healthy(host, hosts).await
            };
            eventually(&format!("{host} recovers"), is_healthy).await;
        }
    }
}
