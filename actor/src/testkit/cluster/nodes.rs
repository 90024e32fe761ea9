//! [`Cluster`]: nodes that a test starts, kills and starts again.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use greenroom_sim::{Arrivals, Link};
use tokio::time::timeout;

use super::cables::Cables;
use crate::process::{Held, Process};
use crate::remote::{Network, Node, NodeBuilder};
use crate::system::System;
use crate::testkit::run::in_virtual_time;

/// After so much virtual time nothing will come of a test any more.
const LONG: Duration = Duration::from_secs(24 * 60 * 60);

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
pub fn run_cluster<T>(seed: u64, test: impl AsyncFnOnce(&Cluster) -> T) -> T {
    in_virtual_time(async {
        let cluster = Cluster::new(seed);
        let Ok(result) = timeout(LONG, test(&cluster)).await else {
            panic!("nothing came of the test with seed {seed} within a day");
        };
        cluster.shut_down(seed).await;
        result
    })
}

/// Nodes in one thread, for a test of what they do together: see [`run_cluster`].
///
/// Nodes have names, by which they also reach each other. Links can be set before their nodes are
/// there.
pub struct Cluster {
    network: Network,
    cables: Cables,
    places: RefCell<BTreeMap<String, Place>>,
}

type SetUp = Rc<dyn Fn(System, NodeBuilder) -> LocalBoxFuture<'static, ()>>;

/// Where a node is, or was.
struct Place {
    node: String,
    address: String,
    set_up: SetUp,
    life: Option<Life>,
}

#[derive(Clone)]
struct Life {
    process: Arc<Held>,
    system: System,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let ms = Duration::from_millis;
        let cables = Cables::new(seed, Link::stream(ms(1)..ms(5)));
        Self {
            network: Network::over(Arc::new(cables.clone())),
            cables,
            places: RefCell::default(),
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
        set_up: impl AsyncFn(System, NodeBuilder) -> T + 'static,
    ) -> T {
        self.start_as(name, name, set_up).await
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
    /// # async fn demo(cluster: &greenroom::testkit::Cluster) {
    /// let twin = cluster.start_as("twin", "shop", async |system, node| node.start(&system).await);
    /// assert_eq!(twin.await.unwrap().name(), "shop");
    /// # }
    /// ```
    pub async fn start_as<T>(
        &self,
        name: &str,
        node: &str,
        set_up: impl AsyncFn(System, NodeBuilder) -> T + 'static,
    ) -> T {
        let set_up = Rc::new(set_up);
        let first = Rc::clone(&set_up);
        let again: SetUp = Rc::new(move |system, node| {
            let set_up = Rc::clone(&set_up);
            Box::pin(async move { drop(set_up(system, node).await) })
        });
        let place = Place {
            node: node.to_owned(),
            address: name.to_owned(),
            set_up: again,
            life: None,
        };
        let before = self.places.borrow_mut().insert(name.to_owned(), place);
        assert!(before.is_none(), "there is a node `{name}` already");
        let started = self.begin(name, async |system, node| first(system, node).await);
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
        let set_up = self.at(name, |place| Rc::clone(&place.set_up));
        self.begin(name, async |system, node| set_up(system, node).await)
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
    /// # async fn demo(cluster: &greenroom::testkit::Cluster) {
    /// cluster.kill("shop-2");
    /// cluster.restart_at("shop-1", "shop-2").await;
    /// cluster.restart_at("shop-2", "spare").await;
    /// # }
    /// ```
    pub async fn restart_at(&self, name: &str, address: &str) {
        self.at(name, |place| place.address = address.to_owned());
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
        if let Some(life) = self.at(name, |place| place.life.take()) {
            self.cables.note(("kill", name));
            life.process.kill();
            // They refer to the system, which goes with the last reference to it.
            let hooks = std::mem::take(&mut life.system.environment().shutdown.lock().hooks);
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
        if let Some(life) = self.at(name, |place| place.life.clone()) {
            self.cables.note(("pause", name));
            life.process.pause();
        }
    }

    /// Lets a paused node go on.
    ///
    /// # Panics
    ///
    /// When there never was a node of that name.
    pub fn resume(&self, name: &str) {
        if let Some(life) = self.at(name, |place| place.life.clone()) {
            self.cables.note(("resume", name));
            life.process.resume();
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
        let _ = Arrivals::new(0).next(&link, Duration::ZERO);
        self.cables.set_link(from, to, link);
    }

    /// Blocks the way from one node to another: what is sent there waits until it is
    /// [free](Self::heal) again.
    pub fn block(&self, from: &str, to: &str) {
        self.cables.block(from, to);
    }

    /// [Blocks](Self::block) the ways between two nodes in both directions.
    pub fn partition(&self, a: &str, b: &str) {
        self.cables.block(a, b);
        self.cables.block(b, a);
    }

    /// [Partitions](Self::partition) the nodes of `group` from all other nodes.
    ///
    /// ```
    /// # fn demo(cluster: &greenroom::testkit::Cluster) {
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
    pub fn cut(&self, a: &str, b: &str) {
        self.cables.cut(a, b);
    }

    /// Frees the ways between two nodes, and makes their links as they were at first.
    pub fn heal(&self, a: &str, b: &str) {
        self.cables.heal(a, b);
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
    pub fn trace(&self) -> u64 {
        self.cables.trace()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.places.borrow().keys().cloned().collect()
    }

    /// One of so many numbers, from 0.
    pub(super) fn draw(&self, numbers: u64) -> u64 {
        self.cables.draw() % numbers
    }

    fn at<T>(&self, name: &str, what: impl FnOnce(&mut Place) -> T) -> T {
        match self.places.borrow_mut().get_mut(name) {
            Some(place) => what(place),
            None => panic!("there never was a node `{name}`"),
        }
    }

    /// Begins a life of a node; nothing if it is killed before it is set up.
    async fn begin<T>(
        &self,
        name: &str,
        set_up: impl AsyncFnOnce(System, NodeBuilder) -> T,
    ) -> Option<T> {
        self.cables.note(("start", name));
        let mut seed = [0; 32];
        for part in seed.chunks_mut(8) {
            part.copy_from_slice(&self.cables.draw().to_le_bytes());
        }
        let process = Arc::new(Held::default());
        let held = Process {
            held: Some(Arc::clone(&process)),
        };
        let system = System::builder(name).seed(seed).process(held).build();
        let life = Life {
            process: Arc::clone(&process),
            system: system.clone(),
        };
        self.at(name, |place| place.life = Some(life));
        let node = self.at(name, |place| Node::bind(&place.node, &place.address));
        let node = node.over(&self.network);
        process.hold(set_up(system, node)).await
    }

    async fn shut_down(&self, seed: u64) {
        self.heal_all();
        let places = std::mem::take(&mut *self.places.borrow_mut());
        let ends = places.into_iter().map(async |(name, place)| {
            if let Some(life) = place.life
                && let Err(error) = life.system.shutdown().await
            {
                panic!("the node `{name}` of seed {seed} did not shut down well: {error}");
            }
        });
        join_all(ends).await;
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("nodes", &self.names())
            .finish_non_exhaustive()
    }
}
