//! [`Testbed`]: three nodes under a steady load, whose disks, clocks and links can be broken.

mod network;
mod traffic;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use greenroom_support::wait::eventually;
use greenroom_support::{etcd, postgres};
use rustix::process::Signal;
use serde_json::Value;

use self::network::{DATABASE, Network};
pub use self::traffic::Request;
use self::traffic::Traffic;
use crate::cli::TOKEN;
use crate::http::send;
use crate::proxy::Upstream;
use crate::rig::Rig;

pub const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Four times the default timeouts.
pub const LONG_TIMEOUTS: [(&str, &str); 7] = [
    ("raft.heartbeat_interval", "200ms"),
    ("raft.election_timeout_min", "2s"),
    ("raft.election_timeout_max", "4s"),
    ("sharding.lease_duration", "6s"),
    ("sharding.impaired_handoff_timeout", "2s"),
    ("health.timeout", "3200ms"),
    ("health.failure_duration", "6s"),
];

/// Where the logs and the entities are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    Raft,
    RaftAndPostgres,
    EtcdAndPostgres,
    Postgres,
}

/// A fault of a node that keeps running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrayFailure {
    /// Each sync takes this many milliseconds longer.
    SlowDisk(usize),
    /// The node cannot reach PostgreSQL, or else the leader of the log with the entities.
    LostStore,
    /// The node reaches its stores, but no other node.
    Isolated,
    ClockAhead,
}

pub struct Testbed {
    pub rig: Rig,
    pub postgres: Option<postgres::Server>,
    _etcd: Option<etcd::Server>,
    network: Network,
    proxies: Vec<String>,
    traffic: Option<Traffic>,
}

impl Testbed {
    /// Starts the nodes with the default timeouts, unless `configure` changes them.
    pub async fn start(backend: Backend, configure: impl FnOnce(&mut Rig)) -> Self {
        let mut rig = Rig::new(3, 0);
        let mut network = Network::default();
        let mut proxies = Vec::new();
        rig.install_faulty_hosts();

        for (number, node) in rig.nodes.values().enumerate() {
            let proxy = network.proxy(number, Upstream::Tcp(node.address)).await;
            proxies.push(proxy.to_string());
        }

        let etcd = (backend == Backend::EtcdAndPostgres).then(etcd::Server::start);
        let voters = NODES.iter().zip(&proxies);
        let voters: Vec<_> = voters
            .map(|(name, address)| format!("{name}={address}"))
            .collect();
        match &etcd {
            Some(etcd) => rig.settings.insert("etcd.endpoints", etcd.url().to_owned()),
            None if backend == Backend::Postgres => None,
            None => rig.settings.insert("cluster.voters", voters.join(",")),
        };

        let postgres = (backend != Backend::Raft).then(postgres::Server::start);
        let postgres = postgres.map(|server| server.expect("PostgreSQL is installed"));
        if let Some(postgres) = &postgres {
            let proxy = network
                .proxy(DATABASE, Upstream::Unix(postgres.socket()))
                .await;
            let url = format!("postgres://greenroom@{proxy}/postgres");
            rig.settings.insert("postgres.url", url);
        }

        configure(&mut rig);
        let mut testbed = Self {
            rig,
            postgres,
            _etcd: etcd,
            network,
            proxies,
            traffic: None,
        };

        (0..3).for_each(|node| testbed.spawn(node));
        testbed.wait_until_settled().await;
        testbed
    }

    pub fn start_traffic(&mut self, rate: u32) {
        self.traffic = Some(Traffic::start(&self.rig, rate));
    }

    /// Stops the load, checks that no request has had its effect twice, and returns the requests.
    pub async fn finish_traffic(&mut self) -> Vec<Request> {
        let traffic = self.traffic.take().expect("the load runs");
        traffic.finish(&self.rig).await
    }

    fn spawn(&mut self, node: usize) {
        self.rig
            .settings
            .insert("node.advertise", self.proxies[node].clone());
        self.rig.spawn(NODES[node]);
    }

    /// Returns the result of `greenroom status`, or `null` if the node does not respond.
    pub async fn status(&self, node: usize) -> Value {
        let address = self.rig.nodes[NODES[node]].admin;
        let request = self.rig.client.get(format!("http://{address}/v1/status"));
        let (_, body) = send(request.bearer_auth(TOKEN)).await;
        serde_json::from_str(&body).unwrap_or_default()
    }

    async fn wait_until_ready(&self, node: usize) {
        let rig = &self.rig;
        let name = NODES[node];
        let is_ready = async || {
            assert!(!rig.log(name).contains("Error: "), "{name} has exited");
            rig.is_serving(name).await
        };
        eventually(&format!("{name} is ready"), is_ready).await;
    }

    /// Waits until all nodes are ready, and have their share of the shards.
    pub async fn wait_until_settled(&self) {
        for (node, name) in NODES.into_iter().enumerate() {
            self.wait_until_ready(node).await;
            let has_shards = async || self.status(node).await["shards"].as_u64() >= Some(4);
            eventually(&format!("{name} has shards"), has_shards).await;
        }
    }

    /// Returns the node that leads `log`.
    pub async fn leader_of(&self, log: &str) -> usize {
        let mut leader = None;
        let is_known = async || {
            let status = self.status(0).await;
            leader = NODES
                .iter()
                .position(|node| status["logs"][log]["leader"] == *node);
            leader.is_some()
        };
        eventually("there is a leader", is_known).await;

        leader.expect("the leader is known")
    }

    /// Returns the node that coordinates the shards. With Raft, it then leads all logs.
    pub async fn concentrate_leaders(&self) -> usize {
        let leader = self.leader_of("greenroom.shards").await;
        let transfer = format!("transfer-leader {}", NODES[leader]);
        let is_done = async || self.rig.cli("n1").run(&transfer).await.is_ok();
        if self.rig.settings.contains_key("cluster.voters") {
            eventually("one node leads all logs", is_done).await;
        }

        leader
    }

    /// Ends a node with `signal`, and starts it again after `downtime` with the current program and
    /// settings. It gets requests until it has exited, and again once it is ready.
    pub async fn restart(&mut self, node: usize, signal: Signal, downtime: Duration) {
        let has_succeeded = self.rig.stop(NODES[node], signal).await;
        assert_eq!(has_succeeded, signal == Signal::TERM, "the exit status");

        (self.traffic.iter()).for_each(|traffic| traffic.set_in_service(node, false));
        tokio::time::sleep(downtime).await;
        self.spawn(node);
        self.wait_until_ready(node).await;
        (self.traffic.iter()).for_each(|traffic| traffic.set_in_service(node, true));
    }

    pub async fn rolling_restart(&mut self) {
        for node in 0..3 {
            self.restart(node, Signal::TERM, Duration::ZERO).await;
        }
    }

    /// Raises the timeouts one node at a time, and lowers them again.
    pub async fn raise_and_lower_timeouts(&mut self) {
        let before = self.rig.settings.clone();
        self.rig
            .settings
            .extend(LONG_TIMEOUTS.map(|(key, value)| (key, value.to_owned())));

        if before.contains_key("etcd.endpoints") {
            self.rig.settings.insert("etcd.lease_ttl", "8s".to_owned());
        } else if !before.contains_key("cluster.voters") {
            self.rig
                .settings
                .insert("postgres.lease_ttl", "8s".to_owned());
            self.rig.settings.remove("sharding.lease_duration");
        }

        self.rolling_restart().await;
        self.rig.settings = before;
        self.rolling_restart().await;
    }

    fn fault_file(&self, node: usize, fault: &str) -> PathBuf {
        self.rig.dir.path().join(format!("{}.{fault}", NODES[node]))
    }

    pub async fn inject(&self, node: usize, failure: GrayFailure) {
        let create = |fault, len| fs::write(self.fault_file(node, fault), vec![0; len]);
        let cut = match failure {
            GrayFailure::SlowDisk(millis) => return create("slow", millis).expect("create a file"),
            GrayFailure::ClockAhead => return create("ahead", 0).expect("create a file"),
            GrayFailure::LostStore if self.postgres.is_some() => vec![DATABASE],
            GrayFailure::LostStore => vec![self.leader_of("greenroom.events").await],
            GrayFailure::Isolated => vec![(node + 1) % 3, (node + 2) % 3],
        };

        let cut = cut.into_iter().map(|other| [node, other]);
        self.network
            .links
            .send_modify(|links| links.cut.extend(cut));
    }

    pub fn heal(&self) {
        self.network.links.send_modify(|links| links.cut.clear());
        for (node, fault) in (0..3).flat_map(|node| [(node, "slow"), (node, "ahead")]) {
            _ = fs::remove_file(self.fault_file(node, fault));
        }
    }

    pub fn set_round_trip_time(&self, time: Duration) {
        self.network
            .links
            .send_modify(|links| links.delay = time / 2);
    }
}
