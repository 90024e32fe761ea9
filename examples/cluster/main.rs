//! A shop on five nodes, over TLS: customers and articles are entities, orders are sagas.
//!
//! ```sh
//! cargo run --release -p greenroom-cluster --example cluster
//! ```
//!
//! It replays orders from a file, and shows in a browser who is there, who leads, who has what, and
//! how the orders go on. With `--token word` the page has buttons that break it for who says the
//! word: they kill a node, stop it, cut it off, and more. After each trouble it waits until every
//! order has an end, and counts: what customers and articles have given, what the bank has paid and
//! what the nodes have noted has to be what was sent, and no two nodes may have led at a time.
//! `--headless --chaos 1 --seconds 50` does that by itself:
//!
//! ```text
//! all 5 nodes were there after 3.1 s
//!   14.7 s  node-4 is killed, for 8.5 s: orders go on after 3.4 s, whole again after 0.4 s ..
//!   31.7 s  the bank fails, for 3.3 s: whole again after 0.0 s, no order is left after 0.7 s
//!   50.1 s  node-1 is killed, for 5.2 s: another one leads after 1.6 s, whole again after 1.1 s ..
//! ...
//! seconds, half and all within
//! until             all others know   another one leads        orders go on ..
//!   3 Kill            1x 6.6 to 6.6       1x 1.6 to 1.6       2x 6.6 to 6.6 ..
//! ...
//! 7123 orders were sent, 19 refused: 59 a second; money was moved 490 times
//! all pieces and cents are accounted for
//! ```

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    reason = "this is a command-line program"
)]

mod bank;
mod chaos;
mod dashboard;
mod deployment;
mod experiment;
mod fault;
mod gateway;
mod inventory;
mod load;
mod node;
mod order;
mod recovery;
mod saga;
mod status;
mod totals;
mod wallet;

use std::error::Error;
use std::fs;
use std::io::{BufReader, stdout};
use std::path::PathBuf;
use std::time::Duration;

use chaos::FaultSchedule;
use clap::Parser;
use clap::builder::NonEmptyStringValueParser;
use dashboard::Dashboard;
use deployment::Deployment;
use experiment::Experiment;
use greenroom_support::processes::{Net, NodeSpec, wait_for_shutdown_signal};
use load::LoadGenerator;
use order::Order;
use tokio::time::Instant;

fn parse_node_count(text: &str) -> Result<u8, &'static str> {
    let number = text.parse().ok();
    let number = number.filter(|count| matches!(count, 3 | 5 | 7 | 9));
    number.ok_or("it can be 3, 5, 7 or 9")
}

#[derive(Parser)]
struct Args {
    /// How many nodes there are: 3, 5, 7 or 9, since of an even number no more may be missing than
    /// of one less.
    #[arg(long, default_value_t = 5, value_parser = parse_node_count)]
    nodes: u8,
    /// How many orders are brought to each node at a time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..))]
    load: u16,
    /// For how long, in seconds. Without a page ten unless set, or until the script has ended.
    #[arg(long)]
    seconds: Option<u64>,
    /// Lets one thing after the other go wrong, by this seed.
    #[arg(long, value_name = "SEED")]
    chaos: Option<u64>,
    /// Lets things go wrong by a file: a line for each, as `kill 3 10` for the third node and ten
    /// seconds. There are kill, upgrade, pause, cut, part, slow and flood, and without a node
    /// blackout, slowbank and nobank.
    #[arg(long, value_name = "FILE")]
    script: Option<PathBuf>,
    /// Orders, in place of those that come with it: rows of id,customer,article,pieces,cents, with
    /// customers up to 1000 and articles up to 200. A row that is none is named, and skipped.
    #[arg(long, value_name = "CSV")]
    orders: Option<PathBuf>,
    /// Where the nodes keep what has to survive them, also for the next time. Without one, that
    /// goes with them.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Gives each node a host of its own, a network namespace, so that what is sent to one that is
    /// cut off is lost without a word. Takes Linux, root, and the program `ip`.
    #[arg(long)]
    netns: bool,
    /// Where the page is, on this machine.
    #[arg(long, default_value_t = 8080)]
    port: u16,
    /// Who says this to the page may break something.
    #[arg(long, conflicts_with_all = ["chaos", "script"])]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    token: Option<String>,
    /// Prints a report, without a page.
    #[arg(long)]
    headless: bool,
    /// Prints the orders that come with it.
    #[arg(long)]
    generate: bool,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(node_args) = NodeSpec::from_env() {
        return node::run(&node_args).await;
    }
    let args = Args::parse();
    if args.generate {
        return Ok(order::generate(stdout().lock())?);
    }
    let nodes = args.nodes.into();
    let orders = load_orders(args.orders)?;
    let mut schedule = match (args.script, args.chaos) {
        (Some(file), _) => Some(FaultSchedule::from_script(
            &fs::read_to_string(file)?,
            nodes,
        )?),
        (None, seed) => seed.map(FaultSchedule::from_seed),
    };
    let dashboard = match args.headless {
        true => None,
        false => Some(Dashboard::start(args.port, args.token).await?),
    };
    let has_dashboard = dashboard.is_some();

    let boot_start = Instant::now();
    let net = match args.netns {
        true => Net::with_namespaces(nodes)?,
        false => Net::with_relays(nodes).await?,
    };
    let deployment = Deployment::start(nodes, net, args.data).await?;
    let boot_secs = boot_start.elapsed().as_secs_f64();
    println!("all {nodes} nodes were there after {boot_secs:.1} s");

    let load = LoadGenerator::start(orders, &deployment, args.load.into());
    let mut experiment = Experiment::start(deployment, load, dashboard).await?;
    let start = Instant::now();
    let default_seconds = match (args.headless, &schedule) {
        (false, _) => u64::from(u32::MAX),
        (true, Some(FaultSchedule::Scripted(_))) => 0,
        (true, _) => 10,
    };
    let duration = Duration::from_secs(args.seconds.unwrap_or(default_seconds));
    let mut result = tokio::select! {
        biased;
        signal = wait_for_shutdown_signal() => Ok(signal?),
        result = run_schedule(&mut experiment, schedule.as_mut(), duration) => result,
    };
    let elapsed_secs = start.elapsed().as_secs_f64();
    if result.is_ok() {
        result = tokio::select! {
            biased;
            _ = wait_for_shutdown_signal() => return Err("it was ended at once".into()),
            result = experiment.finish() => result,
        };
    }
    report(&experiment, elapsed_secs);
    if let Err(error) = &result {
        experiment.log_event(&format!("✗ {error}"));
        experiment.refresh_dashboard();
        if has_dashboard {
            println!("the page shows it until ctrl-c");
            wait_for_shutdown_signal().await?;
        }
    } else {
        println!("all pieces and cents are accounted for");
    }
    result
}

/// Those of a file, or those that come with it.
fn load_orders(file: Option<PathBuf>) -> Result<Vec<Order>, Box<dyn Error>> {
    let (orders, errors) = match file {
        Some(file) => order::read(BufReader::new(fs::File::open(file)?))?,
        None => order::read(&include_bytes!("orders.csv")[..])?,
    };
    errors.iter().for_each(|error| eprintln!("{error}"));
    match orders.is_empty() {
        true => Err("there is no order in that file".into()),
        false => Ok(orders),
    }
}

/// Lets everything go wrong that is to, and then time pass.
async fn run_schedule(
    experiment: &mut Experiment,
    mut schedule: Option<&mut FaultSchedule>,
    duration: Duration,
) -> Result<(), Box<dyn Error>> {
    let start = Instant::now();
    // A script comes to its end, however long that takes.
    while let Some(schedule) = &mut schedule
        && (start.elapsed() < duration || matches!(schedule, FaultSchedule::Scripted(_)))
        && let Some(fault) = schedule.next(experiment.node_count())
    {
        experiment.run_fault(fault).await?;
    }
    experiment
        .run_for(duration.saturating_sub(start.elapsed()))
        .await
}

/// Says what has become of all orders, and what all of it took.
fn report(experiment: &Experiment, seconds: f64) {
    if !experiment.recovery_times.is_empty() {
        println!("{}", experiment.recovery_times);
    }
    if experiment.upgraded_count() > 0 {
        println!("{} nodes run the next release", experiment.upgraded_count());
    }
    let rss_mb = experiment.rss_mb();
    if let (Some(min), Some(max)) = (rss_mb.iter().min(), rss_mb.iter().max()) {
        println!("a node occupies {min} to {max} MB");
    }
    let stats = experiment.load.stats();
    let rate = (stats.completed + stats.compensated) as f64 / seconds;
    println!(
        "{} orders were sent, {} refused: {rate:.0} a second; money was moved {} times",
        stats.completed, stats.compensated, stats.transfers
    );
    let [p50, p99] =
        [0.5, 0.99].map(|quantile| stats.latency.value_at_quantile(quantile) as f64 / 1e3);
    println!("half of them took {p50:.0} ms at most, and 99 of 100 took {p99:.0} ms");
}
