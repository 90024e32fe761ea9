//! [`Cluster`]: nodes that a test starts, kills and starts again.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use greenroom_sim::{Link, LinkDelayModel};
use tokio::time::timeout;

use super::links::SimLinks;
use crate::process::{SimProcess, TaskSpawner};
use crate::remote::{MemoryNetwork, Node, NodeBuilder};
use crate::system::System;
use crate::testkit::run::in_virtual_time;

/// After so much virtual time nothing will come of a test any more.
const TEST_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// Runs a test on a [`Cluster`], from a seed: nodes with systems of their own, real connections
/// between them, one thread and one clock, which is virtual. The same seed gives the same run,
/// which its [trace](Cluster::trace) shows.
///
/// All nodes that are up are shut down at the end, after everything between them was
/// [healed](Cluster::heal_all).
///
/// # Panics
///
/// When the test panics or takes longer than a day of virtual time, or a node can't be shut down.
///
/// ```
/// use greenroom::prelude::*;
/// use greenroom::testkit;
///
/// # #[derive(Default)] struct Counter(u64);
/// # #[actor(remote = "shop/counter@1")]
/// # impl Counter { #[message] fn add(&mut self, n: u64) -> u64 { self.0 += n; self.0 } }
/// testkit::for_seeds(0..5, |seed| {
///     testkit::run_cluster(seed, async |cluster| {
///         cluster.start("shop", async |system, node| {
///             let node = node.start(&system).await.unwrap();
///             node.publish("counter", &system.spawn("counter", Counter::default).await.unwrap());
///         }).await;
///         let till = cluster.start("till", async |system, node| {
///             node.start(&system).await.unwrap()
///         }).await;
///         let shop = till.connect("shop").await.unwrap();
///         let counter: ActorRef<CounterMsg> = shop.lookup("counter").await.unwrap();
///         assert_eq!(counter.add(3).await.unwrap(), 3);
///
///         cluster.kill("shop"); // It says nothing to anybody.
///         assert!(counter.add(3).await.is_err());
///         cluster.restart("shop").await; // Its actors are others now.
///         assert!(counter.add(3).await.is_err());
///     });
/// });
/// ```
pub fn run_cluster<T>(seed: u64, test: impl AsyncFnOnce(&TestCluster) -> T) -> T {
    in_virtual_time(async {
        let cluster = TestCluster::new(seed);
        let Ok(result) = timeout(TEST_TIMEOUT, test(&cluster)).await else {
            panic!("nothing came of the test with seed {seed} within a day");
        };
        cluster.shutdown(seed).await;
        result
    })
}

/// Nodes in one thread, for a test of what they do together: see [`run_cluster`].
///
/// Nodes have names, by which they also reach each other. Links can be set before their nodes are
/// there.
pub struct TestCluster {
    network: MemoryNetwork,
    links: SimLinks,
    hosts: RefCell<BTreeMap<String, Host>>,
}

type SetupFn = Rc<dyn Fn(System, NodeBuilder) -> LocalBoxFuture<'static, ()>>;

/// Where a node is, or was.
struct Host {
    node_name: String,
    address: String,
    setup: SetupFn,
    running: Option<RunningNode>,
}

#[derive(Clone)]
struct RunningNode {
    process: Arc<SimProcess>,
    system: System,
}

impl TestCluster {
    fn new(seed: u64) -> Self {
        let ms = Duration::from_millis;
        let links = SimLinks::new(seed, Link::stream(ms(1)..ms(5)));
        Self {
            network: MemoryNetwork::with_links(Arc::new(links.clone())),
            links,
            hosts: RefCell::default(),
        }
    }

    /// Starts a node by a function, which is called again when the node is
    /// [restarted](Self::restart): it has a system for its actors and a node that is not started
    /// yet. What it returns the test can use, if only in this life of the node.
    ///
    /// The node is what its system runs: actors, their tasks and timers, connections. What a
    /// handler starts by `tokio::spawn` outlives it.
    ///
    /// # Panics
    ///
    /// When there is a node of that name already, or it is killed before the function has ended.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it leaves a node that is set up in part.
    pub async fn start<T>(
        &self,
        name: &str,
        setup: impl AsyncFn(System, NodeBuilder) -> T + 'static,
    ) -> T {
        self.start_as(name, name, setup).await
    }

    /// Like [`start`](Self::start), but the process uses the node name `node`, which may be a
    /// duplicate. `name` is its address, and identifies it in the other methods of the cluster.
    ///
    /// # Panics
    ///
    /// As [`start`](Self::start).
    ///
    /// # Cancel safety
    ///
    /// As [`start`](Self::start).
    ///
    /// ```
    /// # async fn demo(cluster: &greenroom::testkit::TestCluster) {
    /// let twin = cluster.start_as("twin", "shop", async |system, node| node.start(&system).await);
    /// assert_eq!(twin.await.unwrap().name(), "shop");
    /// # }
    /// ```
    pub async fn start_as<T>(
        &self,
        name: &str,
        node: &str,
        setup: impl AsyncFn(System, NodeBuilder) -> T + 'static,
    ) -> T {
        let setup = Rc::new(setup);
        let initial_setup = Rc::clone(&setup);
        let restart_setup: SetupFn = Rc::new(move |system, node| {
            let setup = Rc::clone(&setup);
            Box::pin(async move { drop(setup(system, node).await) })
        });
        let host = Host {
            node_name: node.to_owned(),
            address: name.to_owned(),
            setup: restart_setup,
            running: None,
        };
        let previous = self.hosts.borrow_mut().insert(name.to_owned(), host);
        assert!(previous.is_none(), "there is a node `{name}` already");
        let started = self.boot(name, async |system, node| initial_setup(system, node).await);
        match started.await {
            Some(started) => started,
            None => panic!("the node `{name}` was killed before it was set up"),
        }
    }

    /// Starts a node again, as a new process on the same machine; one that is up is killed before.
    ///
    /// # Panics
    ///
    /// When there never was a node of that name.
    ///
    /// # Cancel safety
    ///
    /// As [`start`](Self::start).
    pub async fn restart(&self, name: &str) {
        self.kill(name);
        let setup = self.with_host(name, |host| Rc::clone(&host.setup));
        self.boot(name, async |system, node| setup(system, node).await)
            .await;
    }

    /// [Restarts](Self::restart) a node on another address, and makes its name resolve to that address.
    ///
    /// A node's first address is its name. To simulate address reuse, pass the address of a killed
    /// node: both names resolve to it until that node is moved too.
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    ///
    /// # Cancel safety
    ///
    /// As [`start`](Self::start).
    ///
    /// ```
    /// # async fn demo(cluster: &greenroom::testkit::TestCluster) {
    /// cluster.kill("shop-2");
    /// cluster.restart_at("shop-1", "shop-2").await;
    /// cluster.restart_at("shop-2", "spare").await;
    /// # }
    /// ```
    pub async fn restart_at(&self, name: &str, address: &str) {
        self.with_host(name, |host| host.address = address.to_owned());
        self.network.assign(name, address);
        self.restart(name).await;
    }

    /// Ends a node as SIGKILL ends a process: no hook runs, and nobody is told. Others find their
    /// connections closed, once that gets there: over a way that is [blocked](Self::block) it does
    /// not, as if the whole machine had died.
    ///
    /// # Panics
    ///
    /// When there never was a node of that name.
    pub fn kill(&self, name: &str) {
        if let Some(running) = self.with_host(name, |host| host.running.take()) {
            self.links.record(("kill", name));
            running.process.kill();
            // They refer to the system, which goes with the last reference to it.
            let hooks = std::mem::take(&mut running.system.environment().shutdown.lock().hooks);
            drop(hooks);
        }
    }

    /// Lets nothing of a node go on, as SIGSTOP does: others find that it is silent. Its clock goes
    /// on, so that all that was due meanwhile is so when it is [resumed](Self::resume).
    ///
    /// # Panics
    ///
    /// When there never was a node of that name.
    pub fn pause(&self, name: &str) {
        if let Some(running) = self.with_host(name, |host| host.running.clone()) {
            self.links.record(("pause", name));
            running.process.pause();
        }
    }

    /// Lets a paused node go on.
    ///
    /// # Panics
    ///
    /// When there never was a node of that name.
    pub fn resume(&self, name: &str) {
        if let Some(running) = self.with_host(name, |host| host.running.clone()) {
            self.links.record(("resume", name));
            running.process.resume();
        }
    }

    /// Makes `name` resolve to `addresses`; see [`Network::set_dns`].
    pub fn set_dns(&self, name: &str, addresses: &[&str]) {
        self.network.set_dns(name, addresses);
    }

    /// Sets the link from one node to another, for that direction alone: a
    /// [stream](Link::stream) with its delay, and how often and long it [stalls](Link::stalls).
    /// Unless set, it takes 1 to 5 ms, and never stalls.
    ///
    /// What is under way then arrives as it would have.
    ///
    /// # Panics
    ///
    /// For a link of datagrams.
    pub fn set_link(&self, from: &str, to: &str, link: Link) {
        // It would do so later, in a task where nobody saw it.
        let _ = LinkDelayModel::new(0).next_arrival(&link, Duration::ZERO);
        self.links.set_link(from, to, link);
    }

    /// Blocks the way from one node to another: what is sent there waits until it is
    /// [free](Self::heal) again.
    pub fn block(&self, from: &str, to: &str) {
        self.links.block(from, to);
    }

    /// [Blocks](Self::block) the ways between two nodes in both directions.
    pub fn partition(&self, a: &str, b: &str) {
        self.links.block(a, b);
        self.links.block(b, a);
    }

    /// [Partitions](Self::partition) the nodes of `group` from all other nodes.
    ///
    /// ```
    /// # fn demo(cluster: &greenroom::testkit::TestCluster) {
    /// cluster.isolate(&["shop-1", "shop-2"]);
    /// # }
    /// ```
    pub fn isolate(&self, group: &[&str]) {
        for other in self.names() {
            if !group.contains(&other.as_str()) {
                group.iter().for_each(|name| self.partition(name, &other));
            }
        }
    }

    /// Ends all connections between two nodes, with what is under way. They can open others at
    /// once.
    pub fn reset_connections(&self, a: &str, b: &str) {
        self.links.reset_connections(a, b);
    }

    /// Frees the ways between two nodes, and makes their links as they were at first.
    pub fn heal(&self, a: &str, b: &str) {
        self.links.heal(a, b);
    }

    /// [Heals](Self::heal) what is between any two nodes, and [resumes](Self::resume) all.
    pub fn heal_all(&self) {
        let names = self.names();
        for name in &names {
            self.resume(name);
            names.iter().for_each(|other| self.heal(name, other));
        }
    }

    /// A number that stands for all that has happened between the nodes: each byte that was sent,
    /// by whom, to whom and when, and each start and end of a node. With the same seed it is the
    /// same each time that one program runs, in one process or in two.
    ///
    /// Where they differ, something in the test or in an actor is decided by something else than
    /// the seed: the iteration order of a `HashMap`, `tokio::select!` without `biased`, a clock of
    /// the standard library, a [pipeline](greenroom_resilience::Pipeline) without a seed.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.links.trace_hash()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.hosts.borrow().keys().cloned().collect()
    }

    /// One of so many numbers, from 0.
    pub(super) fn random_below(&self, bound: u64) -> u64 {
        self.links.next_random() % bound
    }

    fn with_host<T>(&self, name: &str, f: impl FnOnce(&mut Host) -> T) -> T {
        match self.hosts.borrow_mut().get_mut(name) {
            Some(host) => f(host),
            None => panic!("there never was a node `{name}`"),
        }
    }

    /// Begins a life of a node; nothing if it is killed before it is set up.
    async fn boot<T>(
        &self,
        name: &str,
        setup: impl AsyncFnOnce(System, NodeBuilder) -> T,
    ) -> Option<T> {
        self.links.record(("start", name));
        let mut seed = [0; 32];
        for chunk in seed.chunks_mut(8) {
            chunk.copy_from_slice(&self.links.next_random().to_le_bytes());
        }
        let process = Arc::new(SimProcess::default());
        let runtime_process = TaskSpawner {
            simulated: Some(Arc::clone(&process)),
        };
        let system = System::builder(name)
            .seed(seed)
            .spawner(runtime_process)
            .build();
        let running = RunningNode {
            process: Arc::clone(&process),
            system: system.clone(),
        };
        self.with_host(name, |host| host.running = Some(running));
        let node = self.with_host(name, |host| Node::builder(&host.node_name, &host.address));
        let node = node.with_network(&self.network);
        process.wrap(setup(system, node)).await
    }

    async fn shutdown(&self, seed: u64) {
        self.heal_all();
        let hosts = std::mem::take(&mut *self.hosts.borrow_mut());
        let shutdowns = hosts.into_iter().map(async |(name, host)| {
            if let Some(running) = host.running
                && let Err(error) = running.system.shutdown().await
            {
                panic!("the node `{name}` of seed {seed} did not shut down well: {error}");
            }
        });
        join_all(shutdowns).await;
    }
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster")
            .field("nodes", &self.names())
            .finish_non_exhaustive()
    }
}
