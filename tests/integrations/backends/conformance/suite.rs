//! The faults of the suite, and the backends on which it runs.

use std::collections::{BTreeMap, BTreeSet};

use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom_support::wait::eventually;

use super::grants::{Grants, Holder, Resource};
use super::node::Node;

const NODES: usize = 3;
const SHARDING: &str = "sharding.shard_count = 6\nsharding.lease_duration = '1s'";

struct Suite<'a> {
    configure: &'a dyn Fn(usize) -> ClusterBuilder,
    resources: Vec<Resource>,
    grants: Grants,
    nodes: BTreeMap<usize, Node>,
    processes: usize,
}

impl Drop for Suite<'_> {
    /// Tells a resource that nobody got from one whose worker has outlived its lease.
    fn drop(&mut self) {
        for &resource in self.resources.iter().filter(|_| std::thread::panicking()) {
            eprintln!("{resource:?} has {} workers", self.grants.running(resource));
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Pause,
    Crash,
    Shutdown,
}

impl<'a> Suite<'a> {
    /// Starts the nodes. Locks and shards are included if the backend `has_state`.
    async fn start(configure: &'a dyn Fn(usize) -> ClusterBuilder, has_state: bool) -> Self {
        let mut resources = vec![Resource::Election, Resource::Singleton];
        if has_state {
            resources.extend([Resource::Lock, Resource::Shard]);
        }

        let mut suite = Self {
            configure,
            resources,
            grants: Grants::new(),
            nodes: BTreeMap::new(),
            processes: 0,
        };
        (0..NODES).for_each(|node| suite.start_node(node));
        suite.settle().await;

        suite
    }

    fn start_node(&mut self, node: usize) {
        self.processes += 1;
        let builder = (self.configure)(node).node_name(format!("n{node}"));
        let has_state = self.resources.contains(&Resource::Lock);
        let id = (node, self.processes);
        let started = Node::start(builder, id, has_state, self.grants.clone());
        self.nodes.insert(node, started);
    }

    /// Waits until all nodes know the leader, and only the holder of each resource is working.
    async fn settle(&self) {
        for (index, node) in &self.nodes {
            let knows_leader = async || {
                let holder = self.grants.holder(Resource::Election);
                let (Some(election), Some(holder)) = (node.election(), holder) else {
                    return false;
                };

                let leader = election.leader().await;
                leader.is_some_and(|leader| leader.node == format!("n{}", holder.node))
            };
            eventually(&format!("n{index} knows the leader"), knows_leader).await;
        }

        for &resource in &self.resources {
            let is_held = async || {
                self.grants.holder(resource).is_some() && self.grants.running(resource) == 1
            };
            eventually(&format!("one node works on {resource:?}"), is_held).await;
        }
    }

    async fn holder(&self, resource: Resource, condition: impl Fn(Holder) -> bool) -> Holder {
        let found = std::cell::Cell::new(None);
        let is_found = async || {
            // A node that has failed would otherwise show only as a timeout.
            self.nodes.values().for_each(|node| drop(node.election()));
            let holder = self.grants.holder(resource);
            found.set(holder.filter(|holder| condition(*holder)));
            found.get().is_some()
        };
        eventually(&format!("{resource:?} has the expected holder"), is_found).await;

        found.get().expect("the holder was found")
    }

    /// Applies `fault` to the holder of each resource in turn, and waits for its successor.
    #[expect(clippy::print_stdout, reason = "it orders the logs of a failed test")]
    async fn fail_holders(&mut self, fault: Fault) {
        let mut remaining: BTreeSet<_> = self.resources.iter().copied().collect();
        while let Some(resource) = remaining.pop_first() {
            let victim = self.holder(resource, |_| true).await.node;
            remaining.retain(|&other| self.grants.holder(other).is_none_or(|h| h.node != victim));
            let node = self.nodes.remove(&victim).expect("the holder is running");
            println!("{fault:?} of n{victim}, which holds {resource:?}");

            // The pause must end before the node is dropped, also if an assertion fails.
            let mut paused = None;
            match fault {
                Fault::Pause => paused = Some((node.pause().await, node)),
                Fault::Crash => drop(node),
                Fault::Shutdown => node.shut_down().await,
            }

            for &resource in &self.resources {
                self.holder(resource, |holder| holder.node != victim).await;
            }

            match paused {
                Some((_resume, node)) => drop(self.nodes.insert(victim, node)),
                None => self.start_node(victim),
            }

            self.settle().await;
        }
    }

    /// Runs all faults of nodes. The last one crashes all of them, so only stored state is left.
    async fn fail_nodes(&mut self) {
        for fault in [Fault::Pause, Fault::Crash, Fault::Shutdown] {
            self.fail_holders(fault).await;
        }

        self.nodes.clear();
        (0..NODES).for_each(|node| self.start_node(node));
        self.settle().await;
    }

    /// Waits until all leases have expired, which they must while the backend is down.
    #[cfg(unix)]
    async fn wait_for_expiry(&self) {
        for &resource in &self.resources {
            let has_expired = async || self.grants.holder(resource).is_none();
            eventually(&format!("{resource:?} has expired"), has_expired).await;
        }
    }
}

#[tokio::test]
async fn embedded_raft() {
    let addresses = [(); NODES].map(|()| greenroom_support::ports::reserve().to_string());
    let disks: [(MemoryDisk, MemoryDisk); NODES] = Default::default();
    let configure = |node: usize| {
        let (replicated, local) = &disks[node];
        Cluster::builder()
            .voters((0..NODES).map(|voter| (format!("n{voter}"), &addresses[voter])))
            .toml(SHARDING)
            .storage(
                MemoryStorage::with_disk(replicated),
                MemoryStorage::with_disk(local),
            )
    };

    // The nodes are the backend, so restarting all of them restarts it.
    Suite::start(&configure, true).await.fail_nodes().await;
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "requires kube-apiserver"]
async fn kubernetes_lease() {
    let server = greenroom_support::kubernetes::Server::start().await;
    let configure = |_| crate::lease::builder(&server.kubeconfig(), "conformance", 2);
    let mut suite = Suite::start(&configure, false).await;
    server.kill();
    suite.wait_for_expiry().await;
    server.start_process().await;
    suite.settle().await;

    let before = suite.holder(Resource::Election, |_| true).await;
    server.delete(&crate::lease::path("conformance")).await;
    let is_new = |holder: Holder| holder.token > before.token;
    suite.holder(Resource::Election, is_new).await;
    suite.fail_nodes().await;
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn etcd_and_postgres() {
    let etcd = greenroom_support::etcd::Server::start();
    let postgres = greenroom_support::postgres::Server::start_with_options("-c fsync=off");
    let postgres = postgres.expect("PostgreSQL is installed");
    let configure = |_| {
        Cluster::builder()
            .etcd([etcd.url()])
            .postgres(postgres.connection_string())
            .toml(SHARDING)
            .toml("etcd.lease_ttl = '2s'")
    };

    let mut suite = Suite::start(&configure, true).await;
    etcd.kill();
    postgres.kill();
    suite.wait_for_expiry().await;
    etcd.start_process();
    postgres.start_process();
    suite.settle().await;
    suite.fail_nodes().await;
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn postgres_alone() {
    let postgres = greenroom_support::postgres::Server::start_with_options("-c fsync=off");
    let postgres = postgres.expect("PostgreSQL is installed");
    let pooler = postgres.pgbouncer();
    let configure = |_| {
        Cluster::builder()
            .postgres(&pooler.connection_string)
            .toml(SHARDING)
            .toml("postgres.lease_ttl = '2s'")
    };

    let mut suite = Suite::start(&configure, true).await;
    postgres.kill();
    suite.wait_for_expiry().await;
    postgres.start_process();
    suite.settle().await;
    suite.fail_nodes().await;
}

/// A new etcd leader resets every lease, so the TTL does not bound the failover time.
#[cfg(unix)]
#[tokio::test]
#[ignore = "requires etcd"]
async fn etcd_leader_change_delays_the_takeover_safely() {
    use greenroom_support::etcd;
    use tokio::time::{Duration, Instant, sleep};

    const TTL: Duration = Duration::from_secs(2);

    let etcd = etcd::Cluster::start();
    let configure = |_| {
        Cluster::builder()
            .etcd(etcd.members().iter().map(etcd::Server::url))
            .toml(SHARDING)
            .toml(&format!("etcd.lease_ttl = '{TTL:?}'"))
    };

    let mut suite = Suite::start(&configure, true).await;
    let replaces = |old: Holder| move |new: Holder| new.node != old.node && new.token > old.token;

    // On a slow machine, the lease can expire between two leader changes.
    for attempt in 1.. {
        let old = suite.holder(Resource::Election, |_| true).await;
        let resume = suite.nodes[&old.node].pause().await;

        let end = Instant::now() + 2 * TTL;
        while Instant::now() < end {
            etcd.move_leader();
            sleep(TTL / 4).await;
        }

        let holder = suite.grants.holder(Resource::Election);
        let keys = etcd
            .leader()
            .etcdctl(&["get", "--prefix", "--keys-only", "/"]);
        let has_lease = keys.contains(&format!("/members/n{}", old.node));

        // The paused node has given up on time, and the others wait for etcd.
        assert!(!has_lease || holder.is_none(), "{holder:?} leads");
        suite.holder(Resource::Election, replaces(old)).await;
        drop(resume);
        suite.settle().await;

        if has_lease {
            break;
        }

        assert!(attempt < 5, "the lease never outlived its TTL");
    }

    // The holder and etcd's leader crash together, as when they share a machine.
    let leader = etcd.leader();
    let old = suite.holder(Resource::Election, |_| true).await;
    suite.nodes.remove(&old.node);
    leader.kill();
    suite.holder(Resource::Election, replaces(old)).await;
    suite.settle().await;
}
