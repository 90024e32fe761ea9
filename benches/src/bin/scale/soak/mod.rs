//! The `soak` case: a whole service on three identical nodes, for hours under load and faults.
//!
//! It reports the resources of each minute, and fails if an acknowledged effect is lost or doubled.

mod clients;
pub mod parcels;

use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{env, thread};

use greenroom_benches::{BoxError, check_eq, clock};
use greenroom_harness::ports;
use greenroom_harness::process::NodeProcess;
use greenroom_support::postgres::Server;
use rustix::process::Signal;
use tokio::runtime::Runtime;

use self::clients::Clients;
use crate::report::{self, Row, row};
use crate::testbed::pause;

const NODES: usize = 3;

const MINUTE: Duration = Duration::from_secs(60);

/// It exceeds the lease, so a paused node loses its shards.
const OUTAGE: Duration = Duration::from_secs(15);

/// The first node is never restarted, so that a leak adds up there.
const FAULTS: [Fault; 4] = [
    Fault::Kill(1),
    Fault::Pause(0),
    Fault::Deploy(2),
    Fault::CloseConnections,
];

/// The bytes of Greenroom's tables, with their indexes and their free space.
const STORE_SIZE: &str = "SELECT sum(pg_total_relation_size(oid)) FROM pg_class
    WHERE relkind = 'r' AND relnamespace = 'greenroom_parcels'::regnamespace";

const CLOSE_CONNECTIONS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

#[derive(clap::Args)]
pub struct Options {
    /// The duration of the load.
    #[arg(long, default_value_t = 120)]
    minutes: u32,
    /// The minutes from one fault to the next.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    fault_interval: u32,
    /// The retention of request IDs, tasks and sagas. Clients retry for up to a minute.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    retention_minutes: u32,
    /// The parcels that are created or deleted per second.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
}

/// What happens to the node with an index, or to the database.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill(usize),
    Pause(usize),
    Deploy(usize),
    CloseConnections,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let server = Server::start().ok_or("this case requires PostgreSQL; install it")?;

    let ports = ports::below_ephemeral(NODES);
    let nodes = ports.iter().map(|port| start_node(&server, *port, options));
    let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;

    let runtime = Runtime::new()?;
    let clients = runtime.block_on(Clients::start(ports))?;
    let start = clock::now();
    let load = clients.run(options.rate, start + MINUTE * options.minutes);

    let rows = thread::scope(|scope| {
        let load = scope.spawn(|| runtime.block_on(load));

        let mut rows = Vec::new();
        for minute in (1..=options.minutes).take_while(|_| !load.is_finished()) {
            let fault = options.fault_in(minute);
            if let Some(fault) = fault {
                inject(fault, &mut nodes, &server)?;
            }

            pause((MINUTE * minute).saturating_sub(start.elapsed()));
            rows.push(
                sample(minute, fault, &nodes[0], &clients, &server).inspect(report::progress)?,
            );
        }

        load.join().map_err(|_| "the load has panicked")??;
        Ok::<_, BoxError>(rows)
    })?;

    for node in &mut nodes {
        if let Some(status) = node.child.exit_status() {
            return Err(format!("a node has ended by itself: {status}").into());
        }
    }

    let bookings = server.query("SELECT count(*) FROM bookings").parse()?;
    check_eq(
        "bookings",
        bookings,
        clients.created.load(Ordering::Relaxed),
    )?;
    Ok(rows)
}

impl Options {
    /// Returns the fault at the start of `minute`, which counts from 1.
    fn fault_in(&self, minute: u32) -> Option<Fault> {
        let number = minute / self.fault_interval;
        let is_due = minute.is_multiple_of(self.fault_interval);
        is_due.then(|| FAULTS[(number as usize - 1) % FAULTS.len()])
    }
}

fn inject(fault: Fault, nodes: &mut [NodeProcess], server: &Server) -> Result<(), BoxError> {
    match fault {
        Fault::Kill(index) => {
            nodes[index].child.kill();
            pause(OUTAGE);
            nodes[index].restart();
        }
        Fault::Pause(index) => {
            nodes[index].signal(Signal::STOP);
            pause(OUTAGE);
            nodes[index].signal(Signal::CONT);
        }
        Fault::Deploy(index) => {
            nodes[index].signal(Signal::TERM);
            let status = nodes[index].child.block_until_exit();
            if !status.success() {
                return Err(format!("a shutdown has failed: {status}").into());
            }
            nodes[index].restart();
        }
        Fault::CloseConnections => server.psql(CLOSE_CONNECTIONS),
    }

    Ok(())
}

fn sample(
    minute: u32,
    fault: Option<Fault>,
    node: &NodeProcess,
    clients: &Clients,
    server: &Server,
) -> Result<Row, BoxError> {
    let mut latencies = clients.take_latencies();
    latencies.sort_unstable();
    let p99 = latencies.get(latencies.len() * 99 / 100);
    let p99 = p99.ok_or("no request has been answered for a minute")?;

    let resources = node.resources()?;
    let store_bytes: f64 = server.query(STORE_SIZE).parse()?;
    let records: u64 = server
        .query("SELECT count(*) FROM greenroom_parcels.greenroom_records")
        .parse()?;

    Ok(row! {
        "minute": minute,
        "fault": fault.map(|fault| format!("{fault:?}")),
        "steps": latencies.len(),
        "retries": clients.retries.swap(0, Ordering::Relaxed),
        "p99_ms": p99.as_secs_f64() * 1e3,
        "rss_mb": resources.rss_kib as f64 * 1_024.0 / 1e6,
        "descriptors": resources.descriptors,
        "store_mb": store_bytes / 1e6,
        "records": records,
    })
}

/// Starts a node. Only the `port` differs between them, because they share a host.
fn start_node(server: &Server, port: u16, options: &Options) -> Result<NodeProcess, BoxError> {
    let retention = MINUTE * options.retention_minutes;

    let mut command = Command::new(env::current_exe()?);
    command.arg("parcels").envs([
        ("GREENROOM__CLUSTER__NAME", "parcels".to_owned()),
        ("GREENROOM__NODE__LISTEN", "127.0.0.1:0".to_owned()),
        ("GREENROOM__POSTGRES__URL", server.connection_string()),
        ("PARCELS_CARRIER_URL", server.connection_string()),
        ("PARCELS_HTTP", format!("127.0.0.1:{port}")),
        ("PARCELS_RETENTION_SECONDS", retention.as_secs().to_string()),
    ]);

    Ok(NodeProcess::spawn(command))
}
