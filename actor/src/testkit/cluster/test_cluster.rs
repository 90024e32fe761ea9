//! [`TestCluster`]: simulated nodes that a test can start, kill and restart.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::future::{Either, LocalBoxFuture, join_all, select};
use greenroom_sim::{Link, LinkDelayModel};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::Dispatch;

use super::links::SimLinks;
use crate::process::{SimProcess, TaskSpawner};
use crate::remote::{MemoryNetwork, Node, NodeBuilder};
use crate::shutdown_hooks::ShutdownError;
use crate::system::System;
use crate::testkit::run::{in_virtual_time, wall_time};

const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Runs `test` on a deterministic [`TestCluster`].
///
/// Each node has its own actor system and uses the real remoting protocol. All nodes share one
/// thread and one virtual clock. The same `seed` produces the same run, which
/// [`trace_hash`](TestCluster::trace_hash) can verify.
///
/// After the test, all faults are [healed](TestCluster::heal_all) and the running nodes are shut
/// down.
///
/// # Panics
///
/// Panics if the test panics or exceeds its [time limit](TestCluster::set_time_limit), or if a node
/// fails to shut down. Also panics if an actor has panicked, unless the test has called
/// [`expect_panic`](crate::testkit::expect_panic).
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
///         let client = cluster.start("client", async |system, node| {
///             node.start(&system).await.unwrap()
///         }).await;
///         let shop = client.connect("shop").await.unwrap();
///         let counter: ActorRef<CounterMsg> = shop.lookup("counter").await.unwrap();
///         assert_eq!(counter.add(3).await.unwrap(), 3);
///
///         cluster.kill("shop"); // The node crashes without notifying its peers.
///         assert!(counter.add(3).await.is_err());
///         cluster.restart("shop").await; // Old references do not reach the new actors.
///         assert!(counter.add(3).await.is_err());
///     });
/// });
/// ```
pub fn run_cluster<T>(seed: u64, test: impl AsyncFnOnce(&TestCluster) -> T) -> T {
    in_virtual_time(seed, async {
        let cluster = TestCluster::new(seed);
        let result = match select(pin!(test(&cluster)), pin!(cluster.time_limit.expired())).await {
            Either::Left((result, _)) => result,
            Either::Right((limit, _)) => {
                panic!("the test with seed {seed} did not finish within {limit:?} of virtual time")
            }
        };

        cluster.shutdown(seed).await;
        result
    })
}

/// A simulated cluster whose nodes all run on one thread. See [`run_cluster`].
///
/// Nodes are identified by name, and also connect to each other by name. Links can be configured
/// before their nodes are started. Clones control the same cluster.
#[derive(Clone)]
pub struct TestCluster {
    network: MemoryNetwork,
    links: SimLinks,
    hosts: Rc<RefCell<BTreeMap<String, Host>>>,
    time_limit: Rc<TimeLimit>,
}

/// The virtual time after which a test is considered stuck.
struct TimeLimit {
    started_at: Instant,
    limit: Cell<Duration>,
    /// The total of all fast-forwards, which do not count.
    skipped: Cell<Duration>,
    changed: Notify,
}

impl TimeLimit {
    /// Waits until the limit is reached, and returns it.
    async fn expired(&self) -> Duration {
        loop {
            let allowed = self.limit.get().saturating_add(self.skipped.get());
            let remaining = sleep(allowed.saturating_sub(self.started_at.elapsed()));
            if let Either::Right(_) = select(pin!(self.changed.notified()), pin!(remaining)).await {
                return self.limit.get();
            }
        }
    }
}

type SetupFn = Rc<dyn Fn(System, NodeBuilder) -> LocalBoxFuture<'static, ()>>;

/// A simulated machine. It persists while its node is killed and restarted.
struct Host {
    node_name: String,
    address: String,
    setup: SetupFn,
    /// How far the wall clock is ahead, in milliseconds.
    clock_offset: Arc<AtomicI64>,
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
            hosts: Rc::default(),
            time_limit: Rc::new(TimeLimit {
                started_at: Instant::now(),
                limit: Cell::new(DEFAULT_TIME_LIMIT),
                skipped: Cell::default(),
                changed: Notify::new(),
            }),
        }
    }

    /// Starts a node called `name` and returns the result of `setup`.
    ///
    /// `setup` receives the node's actor system and a builder for the node, which it must start. It
    /// is called again on every [restart](Self::restart). Its first result remains usable only
    /// until the node is killed or restarted.
    ///
    /// The simulated process consists of everything that the system runs: actors, their tasks and
    /// timers, and connections. Tasks started with `tokio::spawn` are not part of it and survive a
    /// kill, so use [`System::spawn_task`].
    ///
    /// # Panics
    ///
    /// Panics if a node called `name` already exists, or if the node is killed before `setup`
    /// completes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the node partially set up.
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
    /// Panics in the same cases as [`start`](Self::start).
    ///
    /// # Cancel safety
    ///
    /// See [`start`](Self::start).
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
            clock_offset: Arc::default(),
            running: None,
        };

        let previous = self.hosts.borrow_mut().insert(name.to_owned(), host);
        assert!(previous.is_none(), "node `{name}` already exists");

        let started = self.boot(name, async |system, node| initial_setup(system, node).await);
        match started.await {
            Some(started) => started,
            None => panic!("node `{name}` was killed before its setup completed"),
        }
    }

    /// Restarts a node as a new process on the same host. Kills the node first if it is running.
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    ///
    /// # Cancel safety
    ///
    /// See [`start`](Self::start).
    pub async fn restart(&self, name: &str) {
        self.kill(name);
        let setup = self.with_host(name, |host| Rc::clone(&host.setup));
        self.boot(name, async |system, node| setup(system, node).await)
            .await;
    }

    /// [Restarts](Self::restart) a node on another address, and makes its name resolve to that
    /// address.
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
    /// See [`start`](Self::start).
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

    /// Kills a node, like SIGKILL. No hooks run and no peer is notified.
    ///
    /// Peers see their connections close after the link delay. Over a [blocked](Self::block) link
    /// they do not, which simulates a failure of the whole host.
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    pub fn kill(&self, name: &str) {
        if let Some(running) = self.with_host(name, |host| host.running.take()) {
            self.links.record(("kill", name));
            running.process.kill();
            // The hooks hold references to the system and would keep it from being dropped.
            let hooks = std::mem::take(&mut running.system.environment().shutdown.lock().hooks);
            drop(hooks);
        }
    }

    /// Pauses a node, like SIGSTOP. The node stops responding to its peers.
    ///
    /// Its clock keeps running, so timers that expire during the pause fire when it is
    /// [resumed](Self::resume).
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    pub fn pause(&self, name: &str) {
        if let Some(running) = self.with_host(name, |host| host.running.clone()) {
            self.links.record(("pause", name));
            running.process.pause();
        }
    }

    /// Resumes a paused node.
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    pub fn resume(&self, name: &str) {
        if let Some(running) = self.with_host(name, |host| host.running.clone()) {
            self.links.record(("resume", name));
            running.process.resume();
        }
    }

    /// Runs `task` as a part of the node's process, so that it is paused and killed with the node.
    /// Returns `None` if the node is not running, or is killed first.
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `task`.
    pub async fn run_on<T>(&self, name: &str, task: impl Future<Output = T>) -> Option<T> {
        let running = self.with_host(name, |host| host.running.clone())?;
        running.process.wrap(task).await
    }

    /// Sends the logs of the node's current process to `subscriber`, instead of to the subscriber
    /// of the test. Only the first call after each start has an effect.
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    pub fn set_subscriber(&self, name: &str, subscriber: impl Into<Dispatch>) {
        if let Some(running) = self.with_host(name, |host| host.running.clone()) {
            running.process.subscriber.get_or_init(|| subscriber.into());
        }
    }

    /// Steps the node's [wall clock](System::wall_time) to `millis` milliseconds ahead of the true
    /// time, or behind it if that is negative. The offset outlasts a restart. Default: 0.
    ///
    /// # Panics
    ///
    /// Panics if there is no node `name`.
    pub fn set_clock_offset(&self, name: &str, millis: i64) {
        self.with_host(name, |host| {
            host.clock_offset.store(millis, Ordering::Relaxed);
        });
    }

    /// Lets `duration` pass at no cost, by [pausing](Self::pause) all nodes for that long. Their
    /// timers and timeouts that expire meanwhile fire together at the end, when the nodes that were
    /// not paused before are resumed.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the nodes paused.
    pub async fn fast_forward(&self, duration: Duration) {
        let limit = &self.time_limit;
        limit.skipped.update(|total| total.saturating_add(duration));
        limit.changed.notify_one();

        let mut names = self.names();
        names.retain(|name| {
            let running = self.with_host(name, |host| host.running.clone());
            running.is_some_and(|running| !running.process.is_paused())
        });

        for name in &names {
            self.pause(name);
        }
        sleep(duration).await;
        for name in &names {
            self.resume(name);
        }
    }

    /// Sets the virtual time, from the start of the test and not counting
    /// [`fast_forward`](Self::fast_forward), after which the test fails. Default: 24 hours.
    pub fn set_time_limit(&self, limit: Duration) {
        self.time_limit.limit.set(limit);
        self.time_limit.changed.notify_one();
    }

    /// Calls `observer` with the sender, the receiver and the bytes of everything that is sent, in
    /// chunks of up to 4 KiB. An empty chunk opens or closes a connection. `observer` replaces the
    /// previous one, and must not use the cluster.
    pub fn on_send(&self, observer: impl Fn(&str, &str, &[u8]) + Send + 'static) {
        self.links.set_observer(Box::new(observer));
    }

    /// Returns the network, for a node that does not use the builder that `setup` receives. That
    /// node must listen on the [address](Self::restart_at) of its host.
    #[must_use]
    pub const fn network(&self) -> &MemoryNetwork {
        &self.network
    }

    /// Makes `name` resolve to `addresses`. See [`MemoryNetwork::set_dns`].
    pub fn set_dns(&self, name: &str, addresses: &[&str]) {
        self.network.set_dns(name, addresses);
    }

    /// Sets the link from `from` to `to`, in that direction only.
    ///
    /// `link` is a [stream](Link::stream) link, which defines the delay and the frequency and
    /// length of [stalls](Link::stalls). Default: a delay of 1 to 5 ms and no stalls. Data already
    /// in flight is not affected.
    ///
    /// # Panics
    ///
    /// Panics if `link` is a datagram link.
    pub fn set_link(&self, from: &str, to: &str, link: Link) {
        // Panic now for a datagram link, not later in a task where the panic would go unnoticed.
        let _ = LinkDelayModel::new(0).next_arrival(&link, Duration::ZERO);
        self.links.set_link(from, to, link);
    }

    /// Blocks traffic from `from` to `to`. Data is held until the link is [healed](Self::heal).
    pub fn block(&self, from: &str, to: &str) {
        self.links.block(from, to);
    }

    /// Creates a network partition by [blocking](Self::block) both directions between `a` and `b`.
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
                for name in group {
                    self.partition(name, &other);
                }
            }
        }
    }

    /// Resets all connections between `a` and `b`, discarding the data in flight. The nodes can
    /// reconnect immediately.
    pub fn reset_connections(&self, a: &str, b: &str) {
        self.links.reset_connections(a, b);
    }

    /// Unblocks both directions between `a` and `b`, and restores their default links.
    pub fn heal(&self, a: &str, b: &str) {
        self.links.heal(a, b);
    }

    /// [Heals](Self::heal) the links between all nodes and [resumes](Self::resume) all paused
    /// nodes.
    pub fn heal_all(&self) {
        let names = self.names();
        for name in &names {
            self.resume(name);
            for other in &names {
                self.heal(name, other);
            }
        }
    }

    /// Returns a hash of the run so far: every byte sent, with its sender, receiver and time, and
    /// every start and kill of a node.
    ///
    /// For a given binary and seed, the hash is the same in every run, even in separate processes.
    /// A difference means that the test or an actor is nondeterministic. Common causes are
    /// `HashMap` iteration order, `tokio::select!` without `biased`, a standard library clock, and
    /// an unseeded [pipeline](greenroom_resilience::Pipeline).
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.links.trace_hash()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.hosts.borrow().keys().cloned().collect()
    }

    /// Returns a random number in `0..bound`.
    pub(super) fn random_below(&self, bound: u64) -> u64 {
        self.links.next_random() % bound
    }

    fn with_host<T>(&self, name: &str, f: impl FnOnce(&mut Host) -> T) -> T {
        match self.hosts.borrow_mut().get_mut(name) {
            Some(host) => f(host),
            None => panic!("the cluster has no node `{name}`"),
        }
    }

    /// Starts a new process for the node. Returns `None` if it is killed before `setup` completes.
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
        let spawner = TaskSpawner {
            simulated: Some(Arc::clone(&process)),
        };

        let offset = self.with_host(name, |host| Arc::clone(&host.clock_offset));
        let started_at = self.time_limit.started_at;
        let wall_clock = move || {
            let offset = offset.load(Ordering::Relaxed);
            let now = wall_time(started_at);
            let step = Duration::from_millis(offset.unsigned_abs());
            if offset < 0 { now - step } else { now + step }
        };

        let system = System::builder(name)
            .simulated()
            .seed(seed)
            .wall_clock(wall_clock)
            .spawner(spawner)
            .build();
        let running = RunningNode {
            process: Arc::clone(&process),
            system: system.clone(),
        };
        self.with_host(name, |host| host.running = Some(running));

        let node = self
            .with_host(name, |host| Node::builder(&host.node_name, &host.address))
            .with_network(&self.network);
        process.wrap(setup(system, node)).await
    }

    async fn shutdown(&self, seed: u64) {
        self.heal_all();
        let hosts = std::mem::take(&mut *self.hosts.borrow_mut());
        let shutdowns = hosts.into_iter().map(async |(name, host)| {
            if let Some(running) = host.running
                && let Err(error) = running.system.shutdown().await
                && !is_only_lost_work(&error)
            {
                panic!("node `{name}` failed to shut down cleanly (seed {seed}): {error}");
            }
        });

        join_all(shutdowns).await;
    }
}

/// Returns whether actors have lost work, and nothing else went wrong. That is to be expected at
/// the end of a scenario, where all nodes stop at once and in the middle of their work.
fn is_only_lost_work(error: &ShutdownError) -> bool {
    let mut rest = error.clone();
    rest.lost_work.clear();
    rest.into_result().is_ok()
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster")
            .field("nodes", &self.names())
            .finish_non_exhaustive()
    }
}
