//! A shop that runs on five nodes over TLS. Customers and articles are sharded, event-sourced
//! entities, orders are sagas, and transfers between the nodes' wallets use two-phase commit.
//!
//! ```sh
//! cargo run --profile demo -p greenroom-cluster-example --example cluster
//! ```
//!
//! The program replays a generated list of orders and serves a dashboard that shows throughput,
//! latency and the `Cluster::dashboard` of each node. The link that it prints has a token, with
//! which the dashboard can inject faults, such as killing, pausing or isolating a node.
//!
//! After each fault the program drains the in-flight orders and checks its invariants: reserved
//! stock and funds, bank payments and shipment records must match the completed orders, and the sum
//! of all wallets must be unchanged. It also checks that each Raft term has at most one leader.
//!
//! The nodes run embedded Raft on their own disks. With `--etcd URL --postgres URL` (cargo feature
//! `etcd`), the same code runs on those servers instead, and the nodes have no disk.
//!
//! `--headless --rate 200,400,800` sends orders at each of these rates, whether or not the cluster
//! keeps up, and reports goodput, refusals and latency.
//!
//! `--headless --load 2 --chaos 1 --seconds 50` injects random faults and prints a report:
//!
//! ```text
//! cluster of 5 nodes converged after 3.1 s
//!   14.7 s  kill node-4 for 8.5 s: orders resumed after 3.4 s, cluster converged after 0.4 s ...
//!   31.7 s  bank-down for 3.3 s: cluster converged after 0.0 s, orders drained after 0.7 s
//!   50.1 s  kill node-1 for 5.2 s: leader elected after 1.6 s, cluster converged after 1.1 s ...
//! ...
//! recovery time in seconds, p50 / max (Nx: reached in only N of the runs)
//!   n fault        failure detected      leader elected      orders resumed ...
//!   3 Kill             1x 6.6 / 6.6        1x 1.6 / 1.6        2x 6.6 / 6.6 ...
//! ...
//! 7123 orders completed, 19 compensated (59 orders/s); 490 wallet transfers committed
//! ...
//! all invariants hold
//! ```

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    reason = "this is a command-line program"
)]

mod backend;
mod bank;
mod chaos;
mod chart;
mod dashboard;
mod deployment;
mod experiment;
mod fault;
mod gateway;
mod inventory;
mod load;
mod node;
mod open_loop;
mod order;
#[path = "../../cli/template/src/prometheus.rs"]
mod prometheus;
mod recovery;
mod saga;
mod signal;
mod status;
mod throttle;
mod totals;
mod wallet;

use std::error::Error;
use std::fs;
use std::io::{BufReader, stdout};
use std::path::PathBuf;
use std::time::Duration;

use backend::Backend;
use chaos::FaultSchedule;
use clap::Parser;
use clap::builder::NonEmptyStringValueParser;
use dashboard::{Access, Dashboard};
use deployment::Deployment;
use experiment::Experiment;
use greenroom_launcher::NodeSpec;
use greenroom_support::namespaces::Namespaces;
use load::LoadGenerator;
use order::Order;
use signal::wait_for_shutdown_signal;
use tokio::time::Instant;

fn parse_node_count(text: &str) -> Result<u8, &'static str> {
    match text.parse() {
        Ok(count @ (3 | 5 | 7 | 9)) => Ok(count),
        _ => Err("the node count must be 3, 5, 7 or 9"),
    }
}

#[derive(Parser)]
struct Args {
    /// Number of nodes: 3, 5, 7 or 9. An even number would tolerate no more failures than the next
    /// smaller odd number.
    #[arg(long, default_value_t = 5, value_parser = parse_node_count)]
    nodes: u8,
    /// Number of concurrent orders per node. Concurrent orders share their writes to disk.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..))]
    load: u16,
    /// Send this many orders per second in total, without waiting for earlier ones. A refused order
    /// is not repeated. With a comma-separated list, each rate runs for --seconds.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(requires = "headless", conflicts_with_all = ["load", "chaos", "script"])]
    rate: Vec<u32>,
    /// Write an SVG chart of the results of --rate to this file.
    #[arg(long, value_name = "FILE", requires = "rate")]
    chart: Option<PathBuf>,
    /// Run time in seconds. Default: unlimited with the dashboard; with --headless, 10 seconds or
    /// the length of the script.
    #[arg(long)]
    seconds: Option<u64>,
    /// Inject random faults, one at a time, using this seed.
    #[arg(long, value_name = "SEED")]
    chaos: Option<u64>,
    /// Inject the faults listed in this file, one per line. For example, `kill 3 10` kills node 3
    /// and restarts it after 10 seconds. Node faults: kill, upgrade, pause, isolate, partition,
    /// slow, flood. Faults without a node: power-loss, slow-bank, bank-down.
    #[arg(long, value_name = "FILE")]
    script: Option<PathBuf>,
    /// Replay the orders in this file instead of the generated ones. Columns:
    /// id,customer,article,quantity,cents. Customers range from 1 to 1000 and articles from 1 to
    /// 200. Invalid rows are reported and skipped.
    #[arg(long, value_name = "CSV")]
    orders: Option<PathBuf>,
    /// Directory for the nodes' durable state, which a later run can reuse. Default: a temporary
    /// directory that is removed on exit.
    #[arg(long)]
    data: Option<PathBuf>,
    #[command(flatten)]
    backend: Backend,
    /// Run each node in its own network namespace, so that a partition drops packets silently
    /// instead of closing connections. Requires Linux, root and iproute2.
    #[arg(long, conflicts_with = "postgres")]
    netns: bool,
    /// Port of the dashboard on 127.0.0.1.
    #[arg(long, default_value_t = 8080)]
    port: u16,
    /// The token with which the dashboards inject faults and show keys. Default: a random one,
    /// which is printed. With --chaos or --script, the dashboard is read-only.
    #[arg(long, conflicts_with_all = ["chaos", "script"])]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    token: Option<String>,
    /// Print a report without serving the dashboard.
    #[arg(long)]
    headless: bool,
    /// Print the generated orders as CSV and exit.
    #[arg(long)]
    generate: bool,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return node::run(&spec).await;
    }

    let args = Args::parse();
    if args.generate {
        order::generate(stdout().lock())?;
        return Ok(());
    }

    let nodes = args.nodes.into();
    let mut config = args.backend.config()?;
    let orders = load_orders(args.orders)?;

    let mut schedule = match args.script {
        Some(file) => {
            let script = fs::read_to_string(file)?;
            Some(FaultSchedule::from_script(&script, nodes)?)
        }
        None => args.chaos.map(FaultSchedule::from_seed),
    };

    let access = Access::new(args.token, schedule.is_some())?;
    if let Some(token) = access.token() {
        config.toml += &format!("admin.token = {}\n", serde_json::json!(token));
    }

    let dashboard = if args.headless {
        None
    } else {
        Some(Dashboard::start(args.port, access).await?)
    };

    let boot_start = Instant::now();
    let namespaces = if args.netns {
        Some(Namespaces::create(nodes)?)
    } else {
        None
    };
    let deployment = Deployment::start(nodes, namespaces, args.data, config).await?;
    let boot_secs = boot_start.elapsed().as_secs_f64();
    println!("cluster of {nodes} nodes converged after {boot_secs:.1} s");

    // With `--rate`, the open-loop generator sends all orders.
    let clients = if args.rate.is_empty() { args.load } else { 0 };
    let load = LoadGenerator::start(orders, &deployment, clients.into());
    let mut experiment = Experiment::start(deployment, load, dashboard).await?;
    let start = Instant::now();

    let default_seconds = if !args.headless {
        // In effect, until the user presses Ctrl-C.
        u64::from(u32::MAX)
    } else if let Some(FaultSchedule::Scripted(_)) = schedule {
        // The run ends with the script.
        0
    } else {
        10
    };
    let duration = Duration::from_secs(args.seconds.unwrap_or(default_seconds));

    let run = async {
        match &args.rate[..] {
            [] => run_schedule(&mut experiment, schedule.as_mut(), duration).await,
            rates => open_loop::sweep(&mut experiment, rates, duration, args.chart).await,
        }
    };
    let result = tokio::select! {
        biased;
        signal = wait_for_shutdown_signal() => Ok(signal?),
        result = run => result,
    };

    finish(&mut experiment, result, start.elapsed(), args.headless).await
}

/// Checks the invariants after a run that took `elapsed` and had `result`, and prints the report.
async fn finish(
    experiment: &mut Experiment,
    mut result: Result<(), Box<dyn Error>>,
    elapsed: Duration,
    is_headless: bool,
) -> Result<(), Box<dyn Error>> {
    if result.is_ok() {
        if !is_headless {
            println!("checking the invariants; press Ctrl-C to quit at once");
        }
        result = tokio::select! {
            biased;
            _ = wait_for_shutdown_signal() => return Err("final check interrupted".into()),
            result = experiment.finish() => result,
        };
    }

    report(experiment, elapsed.as_secs_f64());

    if let Err(error) = &result {
        experiment.log_event(&format!("✗ {error}"));
        experiment.refresh_dashboard();

        if !is_headless {
            println!("the dashboard stays available; press Ctrl-C to exit");
            wait_for_shutdown_signal().await?;
        }
    } else {
        println!("all invariants hold");
    }

    result
}

/// Reads the orders from `file`, or generates them if it is `None`. Prints invalid rows to stderr.
fn load_orders(file: Option<PathBuf>) -> Result<Vec<Order>, Box<dyn Error>> {
    let (orders, errors) = match file {
        Some(file) => order::read(BufReader::new(fs::File::open(file)?))?,
        None => {
            let mut csv = Vec::new();
            order::generate(&mut csv)?;
            order::read(csv.as_slice())?
        }
    };

    for error in errors {
        eprintln!("{error}");
    }

    if orders.is_empty() {
        return Err("the orders file contains no valid orders".into());
    }
    Ok(orders)
}

/// Injects the faults of `schedule`, then keeps the load running until `duration` has elapsed.
async fn run_schedule(
    experiment: &mut Experiment,
    schedule: Option<&mut FaultSchedule>,
    duration: Duration,
) -> Result<(), Box<dyn Error>> {
    let start = Instant::now();
    if let Some(schedule) = schedule {
        // A script runs to completion even if it takes longer than `duration`.
        let is_script = matches!(schedule, FaultSchedule::Scripted(_));
        while is_script || start.elapsed() < duration {
            let Some(fault) = schedule.next(experiment.node_count()) else {
                break;
            };
            experiment.run_fault(fault).await?;
        }
    }

    let remaining = duration.saturating_sub(start.elapsed());
    experiment.run_for(remaining).await
}

/// Prints recovery times, memory use, throughput and latency for a run that took `seconds`.
fn report(experiment: &Experiment, seconds: f64) {
    if !experiment.recovery_times.is_empty() {
        println!("{}", experiment.recovery_times);
    }

    if experiment.upgraded_count() > 0 {
        println!("{} nodes run the new release", experiment.upgraded_count());
    }

    let rss_mb = experiment.rss_mb();
    if let (Some(min), Some(max)) = (rss_mb.iter().min(), rss_mb.iter().max()) {
        println!("resident memory per node: {min} to {max} MB");
    }

    let stats = experiment.load.stats();
    let rate = (stats.completed + stats.compensated) as f64 / seconds;
    println!(
        "{} orders completed, {} compensated ({rate:.0} orders/s); {} wallet transfers committed",
        stats.completed, stats.compensated, stats.transfers
    );

    if stats.refused > 0 {
        println!("{} requests refused because of overload", stats.refused);
    }

    let [p50, p99] =
        [0.5, 0.99].map(|quantile| stats.latency.value_at_quantile(quantile) as f64 / 1e3);
    println!("order latency: p50 {p50:.0} ms, p99 {p99:.0} ms");
}
