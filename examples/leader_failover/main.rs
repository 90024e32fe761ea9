//! Five processes that keep one log, and elect who leads it. Kill the leader, pause it, cut it off,
//! and see how long it takes until another one leads.
//!
//! ```sh
//! cargo run --release --example leader_failover
//! ```
//!
//! All nodes count in the log, 5 ms after each other count. `--headless` plays through what can
//! happen to a leader, checks that no count is lost, and prints:
//!
//! ```text
//! node-2 leads
//! node-2 was killed: node-5 leads after 0.77 s
//! node-5 was paused: node-1 leads after 0.91 s
//! node-1 was cut off: node-3 leads after 0.68 s
//! node-3 stood still just before it did something: node-4 leads after 0.83 s
//! node-3 wakes up, and does it: refused, since epoch 9 is over: 10 has begun
//! 412 were counted, and no count is lost
//! ```

mod member;

use std::cell::Cell;
use std::error::Error;
use std::time::Duration;

use clap::Parser;
use greenroom_protocols::FenceGuard;
use greenroom_support::processes::{Cluster, Place, Seat, View};
use member::Known;
use ratatui::widgets::Cell as Text;
use tokio::time::{Instant, timeout};

#[derive(Parser)]
struct Args {
    /// Checks what it claims, without a screen.
    #[arg(long)]
    headless: bool,
}

const NODES: usize = 5;

/// Longer than any of this takes, also on a machine that does something else.
const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(seat) = Seat::taken() {
        return member::run(&seat).await;
    }
    let args = Args::parse();
    let mut cluster = Cluster::start(NODES).await?;
    match args.headless {
        true => check(&mut cluster).await,
        false => watch(&mut cluster).await,
    }
}

/// Who leads, and since which epoch. Who stands still may believe so too, but not of the last one.
fn leader(cluster: &Cluster<Known>) -> Option<(u64, usize)> {
    let orders = (0..NODES).filter_map(|node| {
        let order = cluster.known(node)?.order.as_ref()?;
        Some((order.epoch().number(), node))
    });
    orders.max()
}

fn count(cluster: &Cluster<Known>) -> u64 {
    let known = (0..NODES).filter_map(|node| cluster.known(node));
    known.map(|it| it.count).max().unwrap_or_default()
}

async fn check(cluster: &mut Cluster<Known>) -> Result<(), Box<dyn Error>> {
    let (mut epoch, mut leads) = cluster.until(PATIENCE, leader).await?;
    println!("node-{} leads", leads + 1);
    let mut counted = 0;
    for (key, trouble) in [('k', "killed"), ('p', "paused"), ('c', "cut off")] {
        go_on_counting(cluster).await?;
        // In a life that ends now.
        counted += cluster
            .known(leads)
            .filter(|_| key == 'k')
            .map_or(0, |it| it.counted);
        cluster.disturb(leads, key).await?;
        let before = leads;
        let took = next_leader(cluster, &mut epoch, &mut leads).await?;
        println!(
            "node-{} was {trouble}: node-{} leads after {took:.2} s",
            before + 1,
            leads + 1
        );
        cluster.disturb(before, key).await?;
    }

    go_on_counting(cluster).await?;

    // What a leader wants done is done here, by who knows the highest epoch.
    let late = leads;
    cluster.tell(late, "stand still").await?;
    let took = next_leader(cluster, &mut epoch, &mut leads).await?;
    println!(
        "node-{} stood still just before it did something: node-{} leads after {took:.2} s",
        late + 1,
        leads + 1
    );
    let order = |cluster: &Cluster<Known>, node| cluster.known(node)?.order.clone();
    let next = order(cluster, leads).ok_or("it leads no more")?;
    let mut guard = FenceGuard::new(*next.epoch().scope(), 0);
    guard.admit(next)?;
    cluster.pause(late, false)?;
    let wakes_up = async { while cluster.listen(PATIENCE).await != Some(late) {} };
    let awake = timeout(PATIENCE, wakes_up).await;
    awake.map_err(|_| format!("node-{} says nothing any more", late + 1))?;
    let refused = order(cluster, late).map(|order| guard.admit(order));
    let why = refused
        .and_then(Result::err)
        .ok_or("it did something, and led no more")?;
    println!(
        "node-{} wakes up, and does it: refused, since {why}",
        late + 1
    );

    // Somebody else's counts would take the place of those that are lost.
    for node in 0..NODES {
        cluster.tell(node, "stop counting").await?;
    }
    let are_done = |it: &Cluster<Known>| {
        let mut all = (0..NODES).map(|node| it.known(node));
        all.all(|it| it.is_some_and(|it| it.is_done)).then_some(())
    };
    cluster.until(PATIENCE, are_done).await?;
    let all = (0..NODES).filter_map(|node| cluster.known(node));
    counted += all.map(|it| it.counted).sum::<u64>();
    let sum = count(cluster);
    if sum < counted {
        return Err(format!("of {counted} counts {} are lost", counted - sum).into());
    }
    println!("{sum} were counted, and no count is lost");
    Ok(())
}

async fn go_on_counting(cluster: &mut Cluster<Known>) -> Result<(), Box<dyn Error>> {
    let before = count(cluster);
    let goes_on = |it: &Cluster<Known>| (count(it) > before + 100).then_some(());
    cluster.until(PATIENCE, goes_on).await
}

/// Waits until somebody else leads, and tells after how many seconds.
async fn next_leader(
    cluster: &mut Cluster<Known>,
    epoch: &mut u64,
    leads: &mut usize,
) -> Result<f64, Box<dyn Error>> {
    let begun = Instant::now();
    let later = |it: &Cluster<Known>| leader(it).filter(|(later, _)| later > epoch);
    (*epoch, *leads) = cluster.until(PATIENCE, later).await?;
    Ok(begun.elapsed().as_secs_f64())
}

async fn watch(cluster: &mut Cluster<Known>) -> Result<(), Box<dyn Error>> {
    let (counted, since, pause) = (Cell::new(0), Cell::new(Instant::now()), Cell::new(0.0));
    let title = |cluster: &Cluster<Known>| {
        let count = count(cluster);
        if count > counted.replace(count) {
            let waited = since.replace(Instant::now()).elapsed().as_secs_f64();
            if waited > 0.3 {
                pause.set(waited);
            }
        }
        let pause = pause.get();
        format!(" {count} were counted; the last time without a leader took {pause:.1} s ")
    };
    let columns = ["", "term", "last entry", "committed"];
    let view = View {
        title: &title,
        columns: columns.map(str::to_owned).to_vec(),
        cells: &|_, place| row(place),
        told: "let it stand still just before it does something; p, p lets it go on",
    };
    greenroom_support::processes::show(cluster, view).await
}

fn row(place: &Place<Known>) -> Vec<Text<'static>> {
    let Some(known) = &place.known else {
        return Vec::new();
    };
    let part = match (&known.order, &known.leader) {
        (Some(_), _) => "★ leads".to_owned(),
        (None, Some(leader)) => format!("follows {leader}"),
        (None, None) => "? nobody leads".to_owned(),
    };
    let numbers = [known.term, known.last, known.committed].map(|it| it.to_string());
    [part].into_iter().chain(numbers).map(Text::new).collect()
}
