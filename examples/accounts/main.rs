//! Accounts that are spread over three processes: each is at one of them at a time, and moves when
//! they come and go. Kill one, pause it or cut it off, and see how long it takes until its accounts
//! answer from another one.
//!
//! ```sh
//! cargo run --release --example accounts
//! ```
//!
//! It is the service of `http_service`, at each node, and takes the same requests; the screen says
//! where:
//!
//! ```sh
//! curl 127.0.0.1:PORT/accounts/ann/deposits --json '{"amount":500}'
//! curl 127.0.0.1:PORT/accounts/ann/transfers --json '{"to":"bob","amount":200}'
//! curl 127.0.0.1:PORT/accounts/bob
//! ```
//!
//! All nodes deposit on all accounts as fast as they are answered. `--headless` does all that to
//! one node after the other, checks that no acknowledged deposit is lost, and prints who has which
//! shard, as a row for each change:
//!
//! ```text
//!   1.4 s  2111111222222321112221221111122112122222211221121222111122221121
//! node-3 comes
//!   2.0 s  3111111322222321332221321113122113122332211221121232311323321121
//!   7.0 s  3222323322222322332222323223222333322332233223322232332322332322
//! node-1 was killed: all accounts answer again after 6.7 s
//! ...
//! 10117 deposits were acknowledged, and none is lost
//! all that accounts have sent each other has arrived: 10274 cents are there
//! ```

mod account;
mod http;
mod member;

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::iter;
use std::time::Duration;

use clap::Parser;
use greenroom_support::http::Client;
use greenroom_support::processes::{Cluster, Net, Seat, View};
use member::Known;
use ratatui::widgets::Cell;
use tokio::time::Instant;

#[derive(Parser)]
struct Args {
    /// Checks what it claims, without a screen.
    #[arg(long)]
    headless: bool,
    /// How often a node is killed.
    #[arg(long, default_value_t = 1)]
    kills: u32,
    /// How often a node stands still for longer than it may have an account.
    #[arg(long, default_value_t = 1)]
    pauses: u32,
    /// How often a node is cut off from the others.
    #[arg(long, default_value_t = 1)]
    cuts: u32,
}

const NODES: usize = 3;
pub const ACCOUNTS: usize = 30;

/// The accounts of a node that was killed answer again after a lease, an election if it has led the
/// log, and what a busy machine takes for all that.
const BOUND: Duration = Duration::from_secs(10);

/// Longer than any of this takes, also on a machine that does something else.
const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(seat) = Seat::taken() {
        return member::run(&seat).await;
    }
    let args = Args::parse();
    if !args.headless {
        return watch(&mut Cluster::start(NODES).await?).await;
    }
    let mut cluster = Cluster::prepare(NODES, Net::relays(NODES).await?, None)?;
    cluster.run(0).await?;
    cluster.run(1).await?;
    let mut chart = Chart::default();
    let mut acknowledged = 0;
    let two = |it: &Cluster<Known>| have_some(it, &['1', '2']);
    chart.until(&mut cluster, PATIENCE, two).await?;
    println!("node-3 comes");
    cluster.run(2).await?;
    chart.until(&mut cluster, PATIENCE, all_have_some).await?;
    let troubles = [
        ('k', "killed", args.kills),
        ('p', "paused", args.pauses),
        ('c', "cut off", args.cuts),
    ];
    let troubles = troubles
        .iter()
        .flat_map(|it| iter::repeat_n(it, it.2 as usize));
    for (key, trouble, _) in troubles {
        let node = RandomState::new().hash_one(0) as usize % NODES;
        let before = deposited(&cluster);
        // What it was told in a life that ends now; but not since it has said so last.
        let ends = cluster.known(node).filter(|_| *key == 'k');
        acknowledged += ends.map_or(0, |known| known.acknowledged);
        cluster.disturb(node, *key).await?;
        let begun = Instant::now();
        let again =
            |it: &Cluster<Known>| deposited(it).iter().zip(&before).all(|(now, it)| now > it);
        chart.until(&mut cluster, BOUND, again).await?;
        let took = begun.elapsed().as_secs_f64();
        println!(
            "node-{} was {trouble}: all accounts answer again after {took:.1} s",
            node + 1
        );
        cluster.disturb(node, *key).await?;
        chart.until(&mut cluster, PATIENCE, all_have_some).await?;
    }
    let known = (0..NODES).filter_map(|node| cluster.known(node));
    acknowledged += known.map(|known| known.acknowledged).sum::<u64>();
    let sum = |it: &Cluster<Known>| deposited(it).iter().sum::<u64>() >= acknowledged;
    let none_lost = chart.until(&mut cluster, BOUND, sum).await;
    none_lost.map_err(|_| format!("of {acknowledged} deposits some are lost"))?;
    let known = (0..NODES).filter_map(|node| cluster.known(node));
    if known.into_iter().any(|it| it.has_lost) {
        return Err("a deposit was acknowledged, and then forgotten".into());
    }
    println!("{acknowledged} deposits were acknowledged, and none is lost");
    balance(&mut cluster).await
}

/// Lets all rest, and asks each account by HTTP: what was sent has to arrive.
async fn balance(cluster: &mut Cluster<Known>) -> Result<(), Box<dyn Error>> {
    for node in 0..NODES {
        cluster.tell(node, "rest").await?;
    }
    let known = cluster.known(0).ok_or("node-1 says nothing")?;
    let client = Client::new(known.http.parse()?);
    let begun = Instant::now();
    loop {
        let (mut cents, mut deposited) = (0, 0);
        for account in 0..ACCOUNTS {
            let answer = client.request(&format!("/accounts/{account}"), None).await;
            let body = answer.map_err(|error| error.to_string())?.body;
            cents += body["balance"].as_u64().unwrap_or_default();
            deposited += body["deposited"].as_u64().unwrap_or_default();
        }
        if cents == deposited {
            println!("all that accounts have sent each other has arrived: {cents} cents are there");
            return Ok(());
        }
        if begun.elapsed() > BOUND {
            return Err(format!("{deposited} were paid in, and there are {cents}").into());
        }
    }
}

/// The most that any node knows to have been paid into each account.
fn deposited(cluster: &Cluster<Known>) -> Vec<u64> {
    let known = |account: usize| {
        let known = (0..NODES).filter_map(|node| cluster.known(node));
        known
            .map(|it| it.deposited[account])
            .max()
            .unwrap_or_default()
    };
    (0..ACCOUNTS).map(known).collect()
}

fn all_have_some(cluster: &Cluster<Known>) -> bool {
    have_some(cluster, &['1', '2', '3'])
}

/// Whether these nodes have about their shares and vote, as all that are there know.
fn have_some(cluster: &Cluster<Known>, names: &[char]) -> bool {
    let known: Vec<_> = (0..NODES).filter_map(|node| cluster.known(node)).collect();
    let has = |known: &Known, name: &char| {
        known.owners.matches(*name).count() > known.owners.len() / (names.len() + 1)
    };
    let is_so = |it: &&Known| it.voters == names.len() && names.iter().all(|name| has(it, name));
    known.len() == names.len() && known.iter().all(is_so)
}

/// Who has had which shard.
struct Chart {
    began: Instant,
    last: String,
}

impl Default for Chart {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            last: String::new(),
        }
    }
}

impl Chart {
    /// Listens until something is so, and prints what changes.
    async fn until(
        &mut self,
        cluster: &mut Cluster<Known>,
        patience: Duration,
        is_so: impl Fn(&Cluster<Known>) -> bool,
    ) -> Result<(), Box<dyn Error>> {
        let begun = Instant::now();
        while !is_so(cluster) {
            if begun.elapsed() > patience {
                return Err(format!("that did not come true within {patience:?}").into());
            }
            cluster.listen(patience).await;
            let owners = agreed(cluster);
            if owners != self.last && !owners.contains('.') && !owners.is_empty() {
                println!("{:5.1} s  {owners}", self.began.elapsed().as_secs_f64());
                self.last = owners;
            }
        }
        Ok(())
    }
}

/// Who has which shard, as most nodes know: one that is cut off does not hear of changes. Of four
/// shards one is shown, so that they fit into a line.
fn agreed(cluster: &Cluster<Known>) -> String {
    let owners = (0..NODES).filter_map(|node| Some(&cluster.known(node)?.owners));
    let owners: Vec<_> = owners.collect();
    let is_agreed = |it: &&&String| owners.iter().filter(|other| other == it).count() > NODES / 2;
    let agreed = owners.iter().find(is_agreed);
    agreed.map_or(String::new(), |it| it.chars().step_by(4).collect())
}

async fn watch(cluster: &mut Cluster<Known>) -> Result<(), Box<dyn Error>> {
    let title = |cluster: &Cluster<Known>| {
        let sum: u64 = deposited(cluster).iter().sum();
        format!(" {sum} are on {ACCOUNTS} accounts ")
    };
    let view = View {
        title: &title,
        columns: ["shards", "deposits", "requests at"]
            .map(str::to_owned)
            .to_vec(),
        cells: &|_, place| {
            let Some(known) = &place.known else {
                return Vec::new();
            };
            let own = place.name.chars().last().unwrap_or_default();
            let shards = known.owners.matches(own).count();
            let numbers = [shards as u64, known.acknowledged].map(|it| it.to_string());
            let cells = numbers.into_iter().chain([known.http.clone()]);
            cells.map(Cell::new).collect()
        },
        told: "nothing",
    };
    greenroom_support::processes::show(cluster, view).await
}
