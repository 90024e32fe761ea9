//! [`Testbed`]: the processes, files and databases of one cluster, and the load on it.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use greenroom_benches::{BoxError, clock};
use greenroom_harness::ports;
use greenroom_support::postgres::Server;
use serde_json::json;
use tempfile::TempDir;

use crate::ledger::{self, ACTIVE};
use crate::load::{Load, Outcomes, WAIT_TIMEOUT};
use crate::node::Request;
use crate::process::BenchNode;

/// The default of `sharding.shard_count`.
const SHARDS: usize = 256;

/// More appends than any load that is stopped after some time gets to send.
const ENDLESS: u64 = 1 << 40;

#[derive(Clone, Copy)]
pub struct Layout {
    /// The number of nodes. The first three are voters, or the first one if there are fewer.
    pub nodes: usize,
    /// The number of those that host entities and run callers.
    pub hosts: usize,
    /// The number of PostgreSQL servers, or 0 for the embedded store.
    pub databases: usize,
    pub backend: Backend,
}

/// What keeps the logs and elects the leaders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    Raft,
    /// The first database. There are no voters.
    Postgres,
}

impl Layout {
    pub const fn new(nodes: usize, databases: usize) -> Self {
        Self {
            nodes,
            hosts: nodes,
            databases,
            backend: Backend::Raft,
        }
    }

    pub const fn on_postgres_alone(nodes: usize) -> Self {
        Self {
            backend: Backend::Postgres,
            ..Self::new(nodes, 1)
        }
    }
}

pub struct Testbed {
    // The nodes are dropped before their databases and files.
    pub nodes: Vec<BenchNode>,
    pub servers: Vec<Server>,
    directory: TempDir,
    backend: Backend,
    hosts: usize,
    ports: Vec<u16>,
    shards: usize,
    cluster_id: u8,
    /// Further tables for the TOML document of each node.
    settings: String,
    /// The number of the next append.
    next: u64,
    /// The number of ledgers that may have events.
    entities: u64,
    /// The outcomes of all loads so far.
    pub total: Outcomes,
}

impl Testbed {
    /// Starts the databases and the nodes, and waits until they have settled.
    pub fn start(layout: Layout) -> Result<Self, BoxError> {
        Self::start_with(layout, "")
    }

    /// Like [`start`](Self::start), and adds the TOML tables in `settings` to each node.
    pub fn start_with(layout: Layout, settings: &str) -> Result<Self, BoxError> {
        let server =
            |_| Server::start_with_options("-c max_connections=300 -c max_prepared_transactions=1");
        let servers: Option<_> = (0..layout.databases).map(server).collect();

        let mut testbed = Self {
            nodes: Vec::new(),
            servers: servers.ok_or("this case requires PostgreSQL; install it")?,
            directory: tempfile::tempdir()?,
            backend: layout.backend,
            hosts: layout.hosts,
            shards: SHARDS,
            cluster_id: 0,
            settings: settings.to_owned(),
            ports: ports::below_ephemeral(layout.nodes),
            next: 0,
            entities: ACTIVE,
            total: Outcomes::default(),
        };

        for _ in 0..layout.nodes {
            testbed.spawn_next()?;
        }

        testbed.settle()?;
        Ok(testbed)
    }

    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.directory.path().join(name(index))
    }

    /// Starts the first node that is not running, without waiting for it.
    pub fn spawn_next(&mut self) -> Result<(), BoxError> {
        let index = self.nodes.len();
        let node = BenchNode::spawn(name(index), &self.config(index)?)?;
        self.nodes.push(node);
        Ok(())
    }

    /// Deletes the data of the only node, which has stopped, and configures it for an import.
    pub fn replace_cluster(&mut self, shards: usize) -> Result<(), BoxError> {
        self.cluster_id += 1;
        self.shards = shards;

        for server in &self.servers {
            server.psql("DROP SCHEMA greenroom_greenroom CASCADE");
        }
        Ok(std::fs::remove_dir_all(self.data_dir(0))?)
    }

    /// Returns the TOML document of a node. A JSON string is also a TOML string.
    pub fn config(&self, index: usize) -> Result<String, BoxError> {
        let id = self.cluster_id;
        let shard_count = self.shards;
        let mut config = format!(
            "[node]\nname = {}\nlisten = \"127.0.0.1:{}\"\ndata_dir = {}\n\
             [sharding]\nshard_count = {shard_count}\nweight = {}\n\
             [cluster]\nid = {id}\n",
            json!(name(index)),
            self.ports[index],
            json!(self.data_dir(index)),
            u8::from(index < self.hosts),
        );

        let voters = match self.backend {
            Backend::Postgres => 0,
            Backend::Raft if self.ports.len() < 3 => 1,
            Backend::Raft => 3,
        };
        for (voter, port) in self.ports.iter().take(voters).enumerate() {
            writeln!(config, "voters.{} = \"127.0.0.1:{port}\"", name(voter))?;
        }

        let url = |server: &Server| json!(server.connection_string());
        match &self.servers[..] {
            [] => {}
            [server] => writeln!(config, "[postgres]\nurl = {}", url(server))?,
            servers => {
                config += "[postgres]\ndatabases = [\n";
                for (index, server) in servers.iter().enumerate() {
                    let shards = share(0..shard_count as u64, index, servers.len());
                    let url = url(server);
                    let first = shards.start;
                    let last = shards.end - 1;
                    writeln!(config, "{{ url = {url}, shards = \"{first}-{last}\" }},")?;
                }

                config += "]\n";
            }
        }

        Ok(config + &self.settings)
    }

    /// Waits until all nodes are ready, and each host has about its share of the shards.
    pub fn settle(&self) -> Result<(), BoxError> {
        let started = clock::now();
        while let Some(problem) = self.problem()? {
            if started.elapsed() > WAIT_TIMEOUT {
                return Err(format!("the cluster has not settled: {problem}").into());
            }
            pause(Duration::from_millis(100));
        }

        // Waits for the shards to open, which is not part of any measurement.
        self.nodes[0].call::<u64>(&Request::CountEvents(ACTIVE))?;
        Ok(())
    }

    fn problem(&self) -> Result<Option<String>, BoxError> {
        for (index, node) in self.nodes.iter().enumerate() {
            if let Some(problem) = node.problem(WAIT_TIMEOUT)? {
                return Ok(Some(format!("{}: {problem}", name(index))));
            }
        }

        for (index, node) in self.nodes[..self.hosts].iter().enumerate() {
            let owners: Vec<Option<String>> = node.call(&Request::Owners)?;
            let name = name(index);
            let owned = owners
                .iter()
                .flatten()
                .filter(|owner| **owner == name)
                .count();

            // A share is rounded down once more if it is part of a database's range.
            if owners.contains(&None) || owned + 1 < self.shards * 9 / 10 / self.hosts {
                return Ok(Some(format!("shards are moving, and {name} has {owned}")));
            }
        }

        Ok(None)
    }

    /// Reserves the numbers of `count` appends of a growing load.
    pub const fn grow(&mut self, count: u64) -> Range<u64> {
        self.next += count;
        self.entities = (ledger::growing_index(self.next) / ACTIVE + 1) * ACTIVE;
        self.next - count..self.next
    }

    /// Appends `count` events, 99 to each entity.
    pub fn fill(&mut self, count: u64, callers: u64) -> Result<Throughput, BoxError> {
        let numbers = self.grow(count);
        let started = self.start_callers(&numbers, callers, true)?;
        self.finish(started, false)
    }

    /// Appends to the same entities for as long as `meanwhile` runs. No fill may follow.
    pub fn under_load<T>(
        &mut self,
        callers: u64,
        meanwhile: impl FnOnce(&mut Self) -> Result<T, BoxError>,
    ) -> Result<(Throughput, T), BoxError> {
        let numbers = self.next..self.next + ENDLESS;
        self.next = numbers.end;
        let started = self.start_callers(&numbers, callers, false)?;
        let result = meanwhile(self)?;
        Ok((self.finish(started, true)?, result))
    }

    /// Like [`under_load`](Self::under_load), for a fixed time.
    pub fn load_for(&mut self, seconds: f64, callers: u64) -> Result<Throughput, BoxError> {
        let duration = Duration::try_from_secs_f64(seconds)?;
        let wait = |_: &mut Self| {
            pause(duration);
            Ok(())
        };
        Ok(self.under_load(callers, wait)?.0)
    }

    fn start_callers(
        &self,
        numbers: &Range<u64>,
        callers: u64,
        is_growing: bool,
    ) -> Result<Instant, BoxError> {
        let started = clock::now();
        for (index, node) in self.nodes[..self.hosts].iter().enumerate() {
            let callers = share(0..callers, index, self.hosts);
            node.call::<()>(&Request::Start(Load {
                numbers: share(numbers.clone(), index, self.hosts),
                callers: (callers.end - callers.start).max(1),
                is_growing,
            }))?;
        }

        Ok(started)
    }

    fn finish(&mut self, started: Instant, stop: bool) -> Result<Throughput, BoxError> {
        let hosts = &self.nodes[..self.hosts];
        let mut outcomes = Outcomes::default();

        for node in hosts {
            node.send(&Request::Finish { stop })?;
        }

        for node in hosts {
            outcomes.add(node.receive()?);
        }

        self.total.add(outcomes);
        Ok(Throughput {
            appended: outcomes.appended,
            per_second: outcomes.appended as f64 / started.elapsed().as_secs_f64(),
        })
    }

    /// Checks that the entities have one event for each append, and returns their number. A failed
    /// append may have taken effect.
    pub fn verify(&self) -> Result<u64, BoxError> {
        let events = self.nodes[0].call(&Request::CountEvents(self.entities))?;
        let Outcomes { appended, failed } = self.total;
        if (appended..=appended + failed).contains(&events) {
            Ok(events)
        } else {
            Err(format!("{events} events for {appended} appends, {failed} failed").into())
        }
    }
}

/// The successful appends of a load.
pub struct Throughput {
    pub appended: u64,
    pub per_second: f64,
}

fn name(index: usize) -> String {
    format!("node-{index}")
}

/// Returns the part `index` of `range`, which is divided into `parts` of nearly equal length.
pub const fn share(range: Range<u64>, index: usize, parts: usize) -> Range<u64> {
    let len = range.end - range.start;
    let index = index as u64;
    let parts = parts as u64;
    range.start + len * index / parts..range.start + len * (index + 1) / parts
}

#[expect(clippy::disallowed_methods, reason = "the nodes run in real time")]
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}
