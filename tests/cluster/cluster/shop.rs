//! The entity and the in-memory deployment that the tests share.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::{Body, to_bytes};
use axum::http::Request;
use futures::future::join_all;
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::durable::Schedule;
use greenroom::prelude::*;
use greenroom::testkit::{ClusterFault, MemoryNetwork, Simulation};
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom::unstable::sim::FaultMix;
use greenroom_support::wait::Wait;
use tokio::time::Instant;
use tower::ServiceExt;

pub(crate) const VOTERS: [&str; 3] = ["n1", "n2", "n3"];

pub(crate) struct Counter;

#[entity(pub(crate), name = "counters", state = u64, event = u64)]
impl Counter {
    fn apply(count: &mut u64, added: &u64) {
        *count += added;
    }

    /// Stores an event even if `amount` is 0.
    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.persist(amount)
    }

    #[message]
    fn add_after(&self, delay: Duration, amount: u64, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("later", Schedule::after(delay)).add(amount);
    }

    #[message]
    fn forward(&self, to: String, amount: u64, ctx: &mut EntityContext<Self>) {
        ctx.send::<Self>(&to).add(amount);
    }
}

pub(crate) type Counters = DurableEntities<Counter>;

pub(crate) async fn counters(cluster: &Cluster) -> Counters {
    let counters = cluster.durable::<Counter>(|_| Counter).await;
    counters.expect("start the counters")
}

pub(crate) async fn add(counters: &Counters, key: &str, amount: u64) -> u64 {
    let call = counters.get(key).add(amount);
    let count = call.timeout(Duration::from_secs(60)).await;
    count.expect("the counter replies")
}

/// Configures the node `name` of a cluster of [`VOTERS`], with its replicated and its local disk.
pub(crate) fn node_builder(name: &str, disks: &(MemoryDisk, MemoryDisk)) -> ClusterBuilder {
    Cluster::builder()
        .voters(VOTERS.map(|voter| (voter, format!("{voter}:7000"))))
        .node_name(name)
        .listen(format!("{name}:7000"))
        .storage(
            MemoryStorage::with_disk(&disks.0),
            MemoryStorage::with_disk(&disks.1),
        )
}

/// Configures a node as the only voter, which keeps Raft even if there is a database.
#[allow(dead_code, reason = "only the tests with servers use it")]
pub(crate) fn sole_voter(builder: ClusterBuilder) -> ClusterBuilder {
    let address = greenroom_support::ports::reserve().to_string();
    builder.node_name("local").voters([("local", address)])
}

/// Returns a simulation in which `setup` cannot fail, and no seed is repeated. It does not suit
/// random faults, because a full disk makes any setup fail.
pub(crate) fn simulation<T: 'static>(
    nodes: usize,
    setup: impl AsyncFn(Cluster) -> T + 'static,
) -> Simulation<T> {
    let setup = async move |cluster| Ok::<_, !>(setup(cluster).await);
    Simulation::new(nodes, setup).repeat_every(0)
}

/// Makes the first three nodes the voters, with timeouts and a shard count that make virtual time
/// cheaper.
pub(crate) fn three_slow_voters(_: usize, builder: ClusterBuilder) -> ClusterBuilder {
    let voters = (0..3).map(|node| (format!("n{node}"), format!("n{node}:7000")));
    builder.voters(voters).toml(
        "raft.heartbeat_interval = '250ms'
         raft.election_timeout_min = '750ms'
         raft.election_timeout_max = '1500ms'
         sharding = { lease_duration = '4s', shard_count = 32 }",
    )
}

/// Returns the number of the simulated node `name`.
pub(crate) fn number(name: &str) -> usize {
    name[1..].parse().expect("a name such as n0")
}

/// Returns faults of the network between three nodes, which leave their processes running.
pub(crate) fn network_faults(within: Duration) -> FaultMix<ClusterFault> {
    let link = |fault: fn(usize, usize) -> ClusterFault| {
        move |sampler: &mut greenroom::unstable::sim::FaultSampler| {
            let from = sampler.node().index();
            fault(from, (from + sampler.integer(1..3) as usize) % 3)
        }
    };

    let delay = Duration::from_millis(300);
    FaultMix::new(3, within)
        .with(4, link(ClusterFault::ConnectionReset))
        .with(4, link(ClusterFault::OneWayPartition))
        .with(4, link(ClusterFault::PartialPartition))
        .with(2, move |choice| {
            ClusterFault::Delay(choice.node().index(), delay)
        })
}

/// Nodes on an in-memory network, whose disks survive restarts.
#[derive(Default)]
pub(crate) struct Deployment {
    network: MemoryNetwork,
    origin: Option<Instant>,
    /// The replicated and the local disk of each node.
    pub(crate) disks: BTreeMap<String, (MemoryDisk, MemoryDisk)>,
}

impl Deployment {
    /// Returns a system whose wall clock follows virtual time, as durable timers need.
    pub(crate) fn system(&mut self) -> System {
        let origin = *self.origin.get_or_insert_with(Instant::now);
        let clock = move || UNIX_EPOCH + Duration::from_secs(1 << 30) + origin.elapsed();
        System::builder("shop").wall_clock(clock).build()
    }

    pub(crate) fn builder(&mut self, name: &str) -> ClusterBuilder {
        let disks = self.disks.entry(name.to_owned()).or_default();
        let network = self.network.clone();
        node_builder(name, disks).configure_node(move |node| node.with_network(&network))
    }

    pub(crate) async fn start(&mut self, name: &str) -> Cluster {
        start(self.builder(name)).await
    }

    pub(crate) async fn start_all(&mut self, names: &[&str]) -> Vec<Cluster> {
        join_all(names.iter().map(|name| start(self.builder(name)))).await
    }
}

/// Starts a node in a task, which also checks that the future is `Send`.
pub(crate) async fn start(builder: ClusterBuilder) -> Cluster {
    start_in(System::new("shop"), builder).await
}

pub(crate) async fn start_in(system: System, builder: ClusterBuilder) -> Cluster {
    let task = tokio::spawn(async move { builder.start(&system).await });
    task.await.expect("no panic").expect("start the node")
}

pub(crate) async fn stop(cluster: &Cluster) {
    cluster.system().shutdown().await.expect("a clean shutdown");
}

/// Returns the message with which `builder` is refused.
pub(crate) async fn refusal(builder: ClusterBuilder) -> String {
    let system = System::new("shop");
    let error = builder
        .start(&system)
        .await
        .expect_err("the node is refused");
    system.shutdown().await.expect("a clean shutdown");

    error.to_string()
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in {text:?}");
    }
}

pub(crate) async fn wait_until_ready(clusters: &[Cluster]) {
    for cluster in clusters {
        let readiness = async || {
            let result = cluster.readiness().await;
            result.map_err(|error| format!("{cluster:?}: {error}"))
        };
        Wait::DEFAULT.until_ok(readiness).await;
    }
}

/// Returns the status and the body of `GET path`.
pub(crate) async fn get(cluster: &Cluster, path: &str) -> (u16, String) {
    let request = Request::get(path)
        .body(Body::empty())
        .expect("a valid request");
    let Ok(response) = cluster.routes().oneshot(request).await;
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX)
        .await
        .expect("a complete body");
    (status, String::from_utf8_lossy(&body).into_owned())
}
