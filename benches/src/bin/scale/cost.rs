//! The cases that compare the cost of a command with that of something simpler.

use std::cell::Cell;
use std::fs;
use std::num::NonZeroUsize;

use greenroom::prelude::*;
use greenroom_benches::{BoxError, clock};
use greenroom_support::postgres::Server;
use serde_json::json;

use crate::ledger::{ACTIVE, EVENT_SIZE, Ledger};
use crate::node::Request;
use crate::report::{self, Row, row};
use crate::scale_out::server_cpu_seconds;
use crate::testbed::{Layout, Testbed, share};
use crate::workload::{Kind, Run, Workloads};

pub const CALLERS: u64 = 64;

const APPEND: Kind = Kind::Append(ACTIVE);

#[derive(clap::Args)]
pub struct Options {
    /// The number of requests or ticks in each measurement. One caller makes a tenth of them.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1_000..))]
    requests: u64,
    /// The number of consumed or cancelled timers in `timers`.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    size: u64,
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
}

/// A cluster that runs [`Workloads`].
pub struct Meter {
    pub testbed: Testbed,
    /// The number of the next request.
    next: Cell<u64>,
}

impl Meter {
    /// Starts a cluster, and loads the entities of `kinds`.
    fn start(layout: Layout, kinds: &[Kind]) -> Result<Self, BoxError> {
        Self::on(Testbed::start(layout)?, kinds)
    }

    /// Like [`start`](Self::start), on a cluster that is running.
    pub fn on(testbed: Testbed, kinds: &[Kind]) -> Result<Self, BoxError> {
        let meter = Self {
            testbed,
            next: Cell::new(0),
        };
        let has_many_types = kinds.contains(&Kind::ManyTypes);
        meter.ask_all(|_| Request::StartWorkloads { has_many_types })?;
        meter.testbed.settle()?;

        for kind in kinds {
            meter.run(*kind, ACTIVE, CALLERS)?;
        }

        Ok(meter)
    }

    fn ask_all(&self, request: impl Fn(usize) -> Request) -> Result<(), BoxError> {
        for (index, node) in self.testbed.nodes.iter().enumerate() {
            node.send(&request(index))?;
        }
        self.testbed
            .nodes
            .iter()
            .try_for_each(|node| node.receive())
    }

    pub fn run(&self, kind: Kind, count: u64, callers: u64) -> Result<(), BoxError> {
        let first = self.next.replace(self.next.get() + count);
        let nodes = self.testbed.nodes.len();
        self.ask_all(|index| {
            Request::Run(Run {
                kind,
                numbers: share(first..first + count, index, nodes),
                callers: share(0..callers, index, nodes).count() as u64,
            })
        })
    }

    /// Returns the CPU seconds of the nodes and of the database, and the bytes of its WAL.
    fn totals(&self) -> Result<[f64; 3], BoxError> {
        let mut nodes = 0.0;
        for node in &self.testbed.nodes {
            nodes += node.usage()?.cpu_seconds;
        }

        let Some(server) = self.testbed.servers.first() else {
            return Ok([nodes, 0.0, 0.0]);
        };

        let wal = server
            .query("SELECT pg_current_wal_lsn() - '0/0'")
            .parse()?;
        Ok([nodes, server_cpu_seconds(server)?, wal])
    }

    /// Returns the cost of each of the `count` requests that `work` makes.
    pub fn measure(
        &self,
        load: &str,
        count: u64,
        work: impl FnOnce() -> Result<(), BoxError>,
    ) -> Result<Row, BoxError> {
        let before = self.totals()?;
        let started = clock::now();
        work()?;

        let elapsed = started.elapsed();
        let after = self.totals()?;
        let [nodes, database, wal] =
            [0, 1, 2].map(|index| (after[index] - before[index]) / count as f64);
        Ok(row! {
            "load": load,
            "per_s": count as f64 / elapsed.as_secs_f64(),
            "nodes_cpu_us": nodes * 1e6,
            "database_cpu_us": database * 1e6,
            "total_cpu_us": (nodes + database) * 1e6,
            "wal_bytes": wal,
        })
    }

    /// Measures `loads` in turn, and compares each with the first.
    fn compare(&self, options: &Options, loads: &[(&str, Kind)]) -> Result<Vec<Row>, BoxError> {
        let count = options.requests;
        let measure = |(name, kind)| self.measure(name, count, || self.run(kind, count, CALLERS));
        let rows = report::rounds(options.rounds, loads, measure)?;
        Ok(with_ratios(rows, "total_cpu_us"))
    }
}

/// Adds the ratio of `column` to that of the first row.
pub fn with_ratios(mut rows: Vec<Row>, column: &str) -> Vec<Row> {
    let base = report::number(&rows[0], column);
    for row in &mut rows {
        row.push(("ratio", json!(report::number(row, column) / base)));
    }
    rows
}

/// Compares a task, including the command that starts it and its outcome, with a command.
pub fn tasks(options: &Options) -> Result<Vec<Row>, BoxError> {
    let meter = Meter::start(Layout::new(1, 0), &[APPEND, Kind::Task])?;
    meter.compare(options, &[("command", APPEND), ("task", Kind::Task)])
}

/// Compares the database's work for a command with that for a prepared `INSERT` of pgbench.
pub fn sql(options: &Options) -> Result<Vec<Row>, BoxError> {
    let meter = Meter::start(
        Layout::new(1, 1),
        &[APPEND, Kind::WithRequestId, Kind::ManyTypes],
    )?;

    let server = &meter.testbed.servers[0];
    server.psql(
        "CREATE TABLE events (
            key bigint, number bigserial, event bytea, PRIMARY KEY (key, number)
        )",
    );

    let compare = |callers, count, loads: &[(&str, Option<Kind>)]| {
        let count = count / callers * callers;
        let measure = |(name, kind)| {
            meter.measure(name, count, || match kind {
                Some(kind) => meter.run(kind, count, callers),
                None => pgbench(server, count, callers),
            })
        };

        let rows = report::rounds(options.rounds, loads, measure)?;
        Ok::<_, BoxError>(with_ratios(rows, "database_cpu_us"))
    };

    let many = [
        ("INSERT, 64 callers", None),
        ("command, 64 callers", Some(APPEND)),
        ("with request IDs", Some(Kind::WithRequestId)),
        ("over 20 types", Some(Kind::ManyTypes)),
    ];

    let one = [
        ("INSERT, one caller", None),
        ("command, one caller", Some(APPEND)),
    ];
    let many = compare(CALLERS, options.requests, &many)?;
    Ok([many, compare(1, options.requests / 10, &one)?].concat())
}

fn pgbench(server: &Server, count: u64, clients: u64) -> Result<(), BoxError> {
    let script = tempfile::NamedTempFile::new()?;
    let insert = format!(
        "INSERT INTO events (key, event) VALUES (:key, '{}')",
        "x".repeat(EVENT_SIZE)
    );
    fs::write(&script, format!("\\set key random(1, {ACTIVE})\n{insert}"))?;

    let output = server
        .client("pgbench")
        .args(["--no-vacuum", "--protocol=prepared", "--file"])
        .arg(script.path())
        .args([
            format!("--client={clients}"),
            format!("--transactions={}", count / clients),
        ])
        .arg(server.connection_string())
        .output()?;

    if output.status.success() {
        Ok(())
    } else {
        Err(format!(
            "pgbench failed: {}",
            String::from_utf8_lossy(&output.stderr)
        )
        .into())
    }
}

/// Compares a command on the embedded store with a put to a plain log, and with a projection.
pub fn commands(options: &Options) -> Result<Vec<Row>, BoxError> {
    let mut rows = Vec::new();
    for (nodes, loads) in [
        (
            1,
            [
                ("put, one node", Kind::LogPut),
                ("command, one node", APPEND),
            ],
        ),
        (
            3,
            [
                ("put, three nodes", Kind::LogPut),
                ("command, three nodes", APPEND),
            ],
        ),
        (
            1,
            [
                ("no projection", APPEND),
                ("one projection", Kind::Projected),
            ],
        ),
    ] {
        let meter = Meter::start(Layout::new(nodes, 0), &loads.map(|(_, kind)| kind))?;
        rows.extend(meter.compare(options, &loads)?);
    }

    Ok(rows)
}

/// Compares the first ticks of timers with those after many were consumed or cancelled.
pub fn timers(options: &Options) -> Result<Vec<Row>, BoxError> {
    let mut rows = Vec::new();
    for (store, databases, has_snapshot) in [
        ("embedded", 0, false),
        ("PostgreSQL", 1, false),
        ("open snapshot", 1, true),
    ] {
        let meter = Meter::start(Layout::new(1, databases), &[Kind::Ticks(1)])?;
        if has_snapshot {
            // Like the snapshot of `pg_dump`, it keeps dead rows from being removed.
            meter.testbed.servers[0]
                .psql("BEGIN; SELECT txid_current(); PREPARE TRANSACTION 'old'");
        }

        let tick = |count| meter.run(Kind::Ticks(count / ACTIVE), ACTIVE, CALLERS);
        let measure = |age| {
            let name = format!("{store}, {age}");
            let count = options.requests / ACTIVE * ACTIVE;
            meter
                .measure(&name, count, || tick(count))
                .inspect(report::progress)
        };

        let first = measure("first")?;
        tick((options.size / 2).saturating_sub(options.requests))?;
        rows.extend(with_ratios(vec![first, measure("later")?], "total_cpu_us"));
    }

    Ok(rows)
}

/// Counts the allocations of a node and its callers, except those of the threads that write files.
pub fn allocations(options: &Options) -> Result<Vec<Row>, BoxError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    let directory = tempfile::tempdir()?;
    let data_dir = json!(directory.path());
    let config = format!("[node]\nlisten = \"127.0.0.1:0\"\ndata_dir = {data_dir}");
    let (_system, workloads) = runtime.block_on(async {
        let system = System::new("bench");
        let cluster = Cluster::builder().toml(&config).start(&system).await?;
        let workloads = Workloads::start(&cluster, cluster.durable(|_| Ledger).await?, false);
        Ok::<_, BoxError>((system, workloads.await?))
    })?;

    let loads = [("put", Kind::LogPut), ("command", APPEND)];
    report::rounds(options.rounds, &loads, |(name, kind)| {
        let run = Run {
            kind,
            numbers: 0..options.requests,
            callers: CALLERS,
        };
        let mut result = Ok(());
        let counted = allocation_counter::measure(|| result = runtime.block_on(workloads.run(run)));
        let allocations = counted.count_total as f64 / options.requests as f64;
        result.map(|()| row! { "load": name, "allocations": allocations, })
    })
}
