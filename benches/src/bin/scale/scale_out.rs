//! The `nodes`, `databases` and `backends` cases: the cost of a command in several clusters.

use std::fs;
use std::num::NonZeroUsize;

use greenroom_benches::BoxError;
use greenroom_support::postgres::Server;

use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};

const CALLERS: u64 = 64;

#[derive(clap::Args)]
pub struct Options {
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// The duration of each round, after a warm-up of a fifth of that.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
}

pub fn nodes(options: &Options) -> Result<Vec<Row>, BoxError> {
    let setups = [3, 5, 9].map(|nodes| (Layout::new(nodes, 0), CALLERS));
    let mut rows = report::rounds(options.rounds, &setups, |setup| round(options, setup))?;
    add_ratio(&mut rows, "all_nodes_cpu_us", "all_nodes_ratio");
    Ok(rows)
}

pub fn databases(options: &Options) -> Result<Vec<Row>, BoxError> {
    let small = Layout::new(2, 1);
    let large = Layout::new(6, 3);
    let setups = [(small, CALLERS), (large, CALLERS), (large, 3 * CALLERS)];
    let mut rows = report::rounds(options.rounds, &setups, |setup| round(options, setup))?;
    add_ratio(&mut rows, "busiest_node_cpu_us", "node_ratio");
    add_ratio(&mut rows, "busiest_database_cpu_us", "database_ratio");

    Ok(rows)
}

pub fn backends(options: &Options) -> Result<Vec<Row>, BoxError> {
    let layouts = [Layout::new(3, 1), Layout::on_postgres_alone(3)];
    let mut rows = report::rounds(options.rounds, &layouts, |layout| {
        round(options, (layout, CALLERS))
    })?;
    add_ratio(&mut rows, "appends_per_s", "ratio");

    for (row, name) in rows
        .iter_mut()
        .zip(["Raft beside PostgreSQL", "PostgreSQL alone"])
    {
        row.insert(0, ("backend", name.into()));
    }
    Ok(rows)
}

/// Adds the column `ratio`, which compares `column` with its value in the first row.
fn add_ratio(rows: &mut [Row], column: &str, ratio: &'static str) {
    let first = report::number(&rows[0], column);
    for row in rows {
        row.push((ratio, (report::number(row, column) / first).into()));
    }
}

fn round(options: &Options, (layout, callers): (Layout, u64)) -> Result<Row, BoxError> {
    let mut testbed = Testbed::start(layout)?;
    testbed.load_for(options.seconds / 5.0, callers)?;
    let before = cpu_seconds(&testbed)?;
    let appends = testbed.load_for(options.seconds, callers)?;
    let per_command = |(after, before)| (after - before) * 1e6 / appends.appended as f64;
    let cpu_us = cpu_seconds(&testbed)?.into_iter().zip(before);
    let cpu_us: Vec<f64> = cpu_us.map(per_command).collect();
    let (nodes, databases) = cpu_us.split_at(layout.nodes);
    testbed.verify()?;

    let busiest = |cpu_us: &[f64]| cpu_us.iter().copied().fold(0.0, f64::max);
    let mut row = row! {
        "nodes": layout.nodes,
        "callers": callers,
        "appends_per_s": appends.per_second,
        "failed": testbed.total.failed,
        "all_nodes_cpu_us": nodes.iter().sum::<f64>(),
        "busiest_node_cpu_us": busiest(nodes),
    };

    if layout.databases > 0 {
        row.extend(row! {
            "databases": layout.databases,
            "busiest_database_cpu_us": busiest(databases),
        });
    }

    Ok(row)
}

/// Returns the CPU time of each node, and then of each server.
fn cpu_seconds(testbed: &Testbed) -> Result<Vec<f64>, BoxError> {
    let nodes = testbed
        .nodes
        .iter()
        .map(|node| Ok(node.usage()?.cpu_seconds));
    let servers = testbed.servers.iter().map(server_cpu_seconds);
    nodes.chain(servers).collect()
}

/// Returns the CPU time of the postmaster and of its running and exited children.
pub fn server_cpu_seconds(server: &Server) -> Result<f64, BoxError> {
    let postmaster = server.process_id().to_string();
    let mut ticks = 0;
    for process in fs::read_dir("/proc")?.flatten() {
        // Not each entry is a process, and a process can exit meanwhile.
        let stat = fs::read_to_string(process.path().join("stat")).unwrap_or_default();
        // The second field is the program's name in parentheses, which can contain spaces.
        let Some((_, fields)) = stat.rsplit_once(')') else {
            continue;
        };

        let parent = fields.split_whitespace().nth(1);
        if process.file_name() == *postmaster || parent == Some(&postmaster) {
            for time in fields.split_whitespace().skip(11).take(4) {
                ticks += time.parse::<u64>()?;
            }
        }
    }

    Ok(ticks as f64 / 100.0)
}
