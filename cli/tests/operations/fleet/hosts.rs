//! [`Fleet`]: the nodes, two PgBouncers, and a primary with its synchronous standby.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use greenroom_harness::http::{self, send};
use greenroom_harness::process::{Log, NodeProcess};
use greenroom_harness::{DEADLINE, program};
use greenroom_support::namespaces::Namespaces;
use greenroom_support::postgres::{PgBouncer, Server};
use greenroom_support::wait::{Wait, eventually};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The host of the PgBouncers. Those below it are for the nodes, which use them in turn.
pub(super) const POOLER: usize = 7;

/// The port of the PgBouncer of each server.
const POOLER_PORTS: [u16; 2] = [6432, 6433];

const SCHEMA: &str = "greenroom_greenroom";

/// A request can wait for a failover, but not for a node that is paused for long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// How long a load balancer takes to stop sending requests to a node.
const REMOVAL_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Fleet {
    // The processes are dropped before their databases and namespaces.
    nodes: BTreeMap<usize, NodeProcess>,
    _poolers: Vec<PgBouncer>,
    servers: [Server; 2],
    primary: usize,
    namespaces: Namespaces,
    /// The working directory of all nodes, which must stay empty.
    workspace: TempDir,
    logs: TempDir,
    spawned: usize,
    pub(super) client: reqwest::Client,
    /// The URLs of the nodes that get requests.
    pub(super) in_service: watch::Sender<BTreeSet<String>>,
}

impl Fleet {
    /// Starts `count` nodes at the same time, on a new database.
    pub(super) async fn start(count: usize) -> Self {
        let namespaces = Namespaces::create(POOLER + 1).expect("the test runs as root");
        let options = "-c fsync=off -c shared_preload_libraries=pg_stat_statements";
        let primary = Server::start_with_options(options).expect("PostgreSQL is installed");
        primary.psql("CREATE EXTENSION pg_stat_statements");
        let standby = primary.start_standby();
        let servers = [primary, standby];

        let pooler = |(server, port): (&Server, u16)| {
            let command = |program: &Path| namespaces.command(POOLER, program);
            server.pgbouncer_through(command, &format!("listen_addr = *\nlisten_port = {port}"))
        };

        let mut fleet = Self {
            nodes: BTreeMap::new(),
            _poolers: servers.iter().zip(POOLER_PORTS).map(pooler).collect(),
            servers,
            primary: 0,
            namespaces,
            workspace: TempDir::new().expect("create a directory"),
            logs: TempDir::new().expect("create a directory"),
            spawned: 0,
            client: http::client(REQUEST_TIMEOUT),
            in_service: watch::Sender::default(),
        };

        for _ in 0..count {
            fleet.spawn();
        }
        fleet.wait_until_ready().await;
        fleet
    }

    /// Returns the hosts that have a node.
    pub(super) fn hosts(&self) -> Vec<usize> {
        self.nodes.keys().copied().collect()
    }

    fn url(&self, host: usize) -> String {
        format!("http://{}:8080", self.namespaces.ip_address(host))
    }

    /// Starts a node on the next free host, and returns that. All nodes get the same environment.
    pub(super) fn spawn(&mut self) -> usize {
        let mut hosts = (self.spawned..).map(|number| number % POOLER);
        let host = hosts.find(|host| !self.nodes.contains_key(host));
        let host = host.expect("the range is endless");
        self.spawned += 1;

        let pooler = self.namespaces.ip_address(POOLER);
        let [first, second] = POOLER_PORTS;
        let url = format!(
            "postgres://greenroom@{pooler}:{first},{pooler}:{second}/postgres?\
             target_session_attrs=primary&sslmode=disable"
        );

        let mut command = self.namespaces.command(host, &program("test_node"));
        command.args(["--http", "0.0.0.0:8080"]);
        command.env("GREENROOM__POSTGRES__URL", url);
        command.current_dir(&self.workspace);

        let log = Log::new(self.logs.path(), &format!("{:03}-on-{host}", self.spawned));
        self.nodes
            .insert(host, NodeProcess::spawn_with_log(command, &log));
        host
    }

    /// Starts a node, and waits until it is ready.
    pub(super) async fn add(&mut self) {
        let host = self.spawn();
        self.wait_for_node(host).await;
    }

    pub(super) async fn wait_until_ready(&mut self) {
        for host in self.hosts() {
            self.wait_for_node(host).await;
        }

        let files = fs::read_dir(&self.workspace).expect("the directory exists");
        assert_eq!(files.count(), 0, "a node has written a file");
    }

    /// Waits until the node on `host` is ready, and then sends it requests.
    async fn wait_for_node(&mut self, host: usize) {
        let url = self.url(host);
        let is_ready = async || {
            let process = &mut self.nodes.get_mut(&host).expect("it has a node").child;
            assert_eq!(process.exit_status(), None, "host {host} has exited");

            for path in ["/starts", "/readyz"] {
                match send(self.client.get(format!("{url}{path}"))).await {
                    (200, _) => {}
                    (_, problem) => return Err(format!("host {host}: {problem}")),
                }
            }
            Ok(())
        };

        // A node that has been impaired again and again waits minutes before it takes shards.
        let wait = Wait::up_to(3 * DEADLINE).every(Duration::from_millis(20));
        wait.until_ok(is_ready).await;
        self.in_service.send_modify(|urls| _ = urls.insert(url));
    }

    /// Waits until each node owns shards, and none has moved for a while.
    pub(super) async fn wait_until_all_have_shards(&self) {
        let owners = format!(
            "SELECT count(DISTINCT writer) FROM {SCHEMA}.greenroom_shards
                WHERE entity_type = 'counters'"
        );
        let has_settled = async || {
            let before = self.terms_and_epochs();
            sleep(Duration::from_secs(2)).await;
            self.primary().query(&owners) == self.nodes.len().to_string()
                && self.terms_and_epochs() == before
        };
        eventually("all nodes have their shards", has_settled).await;
    }

    fn remove(&mut self, host: usize) -> NodeProcess {
        let url = self.url(host);
        self.in_service.send_modify(|urls| _ = urls.remove(&url));
        self.nodes.remove(&host).expect("the host has a node")
    }

    /// Stops the nodes on `hosts` gracefully, and all at once.
    pub(super) async fn stop(&mut self, hosts: &[usize]) {
        let mut nodes = Vec::from_iter(hosts.iter().map(|host| self.remove(*host)));
        sleep(REMOVAL_DELAY).await;

        nodes.iter().for_each(|node| node.signal(Signal::TERM));
        for (host, node) in hosts.iter().zip(&mut nodes) {
            let status = node.exited().await;
            assert!(status.success(), "host {host} has {status}");
        }
    }

    pub(super) fn kill(&mut self, host: usize) {
        self.remove(host).child.kill();
    }

    pub(super) fn signal(&self, host: usize, signal: Signal) {
        self.nodes[&host].signal(signal);
    }

    /// Drops all packets between `host` and the `others` for `duration`. Clients reach it still.
    pub(super) async fn cut(&mut self, host: usize, others: &[usize], duration: Duration) {
        let is_cut = |from, to| from == host && others.contains(&to);
        let cut = self
            .namespaces
            .block_links(|a, b| is_cut(a, b) || is_cut(b, a));
        cut.expect("block the links");

        sleep(duration).await;
        self.namespaces.block_links(|_, _| false).expect("heal");
    }

    pub(super) const fn primary(&self) -> &Server {
        &self.servers[self.primary]
    }

    /// Crashes the primary and promotes the standby. Returns how long after the crash all nodes
    /// were ready. The old primary then becomes the standby.
    pub(super) async fn fail_over(&mut self) -> Duration {
        let old = self.primary;
        self.primary = 1 - old;

        let crashed_at = Instant::now();
        self.servers[old].kill();
        self.primary().promote();

        // Until a node has used the new primary, it may not have noticed the crash.
        let versions = format!("SELECT process, version FROM {SCHEMA}.greenroom_members");
        let before = self.primary().query(&versions);
        let have_renewed = async || {
            let after = self.primary().query(&versions);
            let renewed = after
                .lines()
                .filter(|row| before.lines().all(|old| old != *row));
            renewed.count() >= self.nodes.len()
        };
        eventually("all nodes have renewed", have_renewed).await;
        self.wait_until_ready().await;
        let outage = crashed_at.elapsed();

        self.servers[old].follow(self.primary());
        outage
    }

    /// Returns the host of the node that coordinates the shards, or that did last.
    pub(super) fn leader(&self) -> usize {
        let address = self.primary().query(&format!(
            "SELECT address FROM {SCHEMA}.greenroom_leaders JOIN {SCHEMA}.greenroom_members
                USING (name) WHERE log = 'greenroom.shards'"
        ));

        let hosts = self.hosts();
        let is_at = |host: &&usize| {
            address.starts_with(&format!("{}:", self.namespaces.ip_address(**host)))
        };
        *hosts.iter().find(is_at).unwrap_or(&hosts[0])
    }

    /// Returns a text that changes with each election and each move of a shard.
    pub(super) fn terms_and_epochs(&self) -> String {
        self.primary().query(&format!(
            "SELECT (SELECT sum(term) FROM {SCHEMA}.greenroom_leaders),
                (SELECT sum(epoch) FROM {SCHEMA}.greenroom_shards)"
        ))
    }

    /// Returns how often the running nodes have started an entity.
    pub(super) async fn entity_starts(&self) -> u64 {
        let mut total = 0;
        for host in self.hosts() {
            let (_, starts) = send(self.client.get(self.url(host) + "/starts")).await;
            total += starts.parse::<u64>().expect("a number");
        }
        total
    }

    /// Counts the statements that the primary has got, except those that PgBouncer adds.
    pub(super) fn statement_count(&self) -> u64 {
        let query = "SELECT sum(calls) FROM pg_stat_statements
            WHERE query <> 'DISCARD ALL' AND query NOT LIKE 'SET application_name%'";
        self.primary().query(query).parse().expect("a number")
    }

    /// Counts the connections from the node on `host` to the PgBouncers.
    pub(super) fn connections(&self, host: usize) -> usize {
        let mut list = self.namespaces.command(host, Path::new("ss"));
        let pooler = self.namespaces.ip_address(POOLER);
        list.args([
            "--no-header",
            "--tcp",
            "state",
            "established",
            "dst",
            &pooler,
        ]);

        let output = list.output().expect("run ss");
        String::from_utf8_lossy(&output.stdout).lines().count()
    }

    pub(super) async fn wait_until_dead_rows_are_removed(&self) {
        let count = format!("SELECT count(*) FROM {SCHEMA}.greenroom_members");
        let is_clean = async || self.primary().query(&count) == self.nodes.len().to_string();
        eventually("only the running nodes have rows", is_clean).await;
    }
}

impl Drop for Fleet {
    /// Keeps the logs of a failed test.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.logs.disable_cleanup(true);
            eprintln!(
                "the logs of the nodes are in {}",
                self.logs.path().display()
            );
        }
    }
}
