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
mod books;
mod chaos;
mod desk;
mod fleet;
mod known;
mod load;
mod node;
mod order;
mod page;
mod plan;
mod supply;
mod till;
mod times;
mod trial;
mod trouble;

use std::error::Error;
use std::fs;
use std::io::{BufReader, stdout};
use std::path::PathBuf;
use std::time::Duration;

use chaos::Chaos;
use clap::Parser;
use clap::builder::NonEmptyStringValueParser;
use fleet::Fleet;
use greenroom_support::processes::{Net, Seat, told_to_end};
use load::Load;
use order::Order;
use page::Page;
use tokio::time::Instant;
use trial::Trial;

fn odd(text: &str) -> Result<u8, &'static str> {
    let number = text.parse().ok();
    let number = number.filter(|it| matches!(it, 3 | 5 | 7 | 9));
    number.ok_or("it can be 3, 5, 7 or 9")
}

#[derive(Parser)]
struct Args {
    /// How many nodes there are: 3, 5, 7 or 9, since of an even number no more may be missing than
    /// of one less.
    #[arg(long, default_value_t = 5, value_parser = odd)]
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
    hosts: bool,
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
    if let Some(seat) = Seat::taken() {
        return node::run(&seat).await;
    }
    let args = Args::parse();
    if args.generate {
        return Ok(order::generate(stdout().lock())?);
    }
    let nodes = args.nodes.into();
    let orders = orders(args.orders)?;
    let mut chaos = match (args.script, args.chaos) {
        (Some(file), _) => Some(Chaos::script(&fs::read_to_string(file)?, nodes)?),
        (None, seed) => seed.map(Chaos::seed),
    };
    let page = match args.headless {
        true => None,
        false => Some(Page::open(args.port, args.token).await?),
    };
    let has_page = page.is_some();

    let began = Instant::now();
    let net = match args.hosts {
        true => Net::hosts(nodes)?,
        false => Net::relays(nodes).await?,
    };
    let fleet = Fleet::start(nodes, net, args.data).await?;
    let took = began.elapsed().as_secs_f64();
    println!("all {nodes} nodes were there after {took:.1} s");

    let load = Load::start(orders, &fleet, args.load.into());
    let mut trial = Trial::begin(fleet, load, page).await?;
    let begun = Instant::now();
    let unless_set = match (args.headless, &chaos) {
        (false, _) => u64::from(u32::MAX),
        (true, Some(Chaos::Written(_))) => 0,
        (true, _) => 10,
    };
    let time = Duration::from_secs(args.seconds.unwrap_or(unless_set));
    let mut ended = tokio::select! {
        biased;
        told = told_to_end() => Ok(told?),
        ended = go_on(&mut trial, chaos.as_mut(), time) => ended,
    };
    let took = begun.elapsed().as_secs_f64();
    if ended.is_ok() {
        ended = tokio::select! {
            biased;
            _ = told_to_end() => return Err("it was ended at once".into()),
            ended = trial.end() => ended,
        };
    }
    report(&trial, took);
    if let Err(why) = &ended {
        trial.tell(&format!("✗ {why}"));
        trial.show();
        if has_page {
            println!("the page shows it until ctrl-c");
            told_to_end().await?;
        }
    } else {
        println!("all pieces and cents are accounted for");
    }
    ended
}

/// Those of a file, or those that come with it.
fn orders(file: Option<PathBuf>) -> Result<Vec<Order>, Box<dyn Error>> {
    let (orders, problems) = match file {
        Some(file) => order::read(BufReader::new(fs::File::open(file)?))?,
        None => order::read(&include_bytes!("orders.csv")[..])?,
    };
    problems.iter().for_each(|problem| eprintln!("{problem}"));
    match orders.is_empty() {
        true => Err("there is no order in that file".into()),
        false => Ok(orders),
    }
}

/// Lets everything go wrong that is to, and then time pass.
async fn go_on(
    trial: &mut Trial,
    mut chaos: Option<&mut Chaos>,
    time: Duration,
) -> Result<(), Box<dyn Error>> {
    let begun = Instant::now();
    // A script comes to its end, however long that takes.
    while let Some(chaos) = &mut chaos
        && (begun.elapsed() < time || matches!(chaos, Chaos::Written(_)))
        && let Some(step) = chaos.next(trial.nodes())
    {
        trial.suffer(step).await?;
    }
    trial.pass(time.saturating_sub(begun.elapsed())).await
}

/// Says what has become of all orders, and what all of it took.
fn report(trial: &Trial, seconds: f64) {
    if !trial.times.is_empty() {
        println!("{}", trial.times);
    }
    if trial.upgraded() > 0 {
        println!("{} nodes run the next release", trial.upgraded());
    }
    let memory = trial.memory();
    if let (Some(least), Some(most)) = (memory.iter().min(), memory.iter().max()) {
        println!("a node occupies {least} to {most} MB");
    }
    let done = trial.load.done();
    let rate = (done.sent + done.refused) as f64 / seconds;
    println!(
        "{} orders were sent, {} refused: {rate:.0} a second; money was moved {} times",
        done.sent, done.refused, done.moved
    );
    let [half, most] = [0.5, 0.99].map(|part| done.took.value_at_quantile(part) as f64 / 1e3);
    println!("half of them took {half:.0} ms at most, and 99 of 100 took {most:.0} ms");
}
