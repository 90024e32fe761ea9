//! A cluster of five processes that find each other by gossip, and what each of them thinks of the
//! others, live: kill one, pause one, cut one off, and see them notice.
//!
//! ```sh
//! cargo run --release --example gossip_cluster
//! ```
//!
//! Each column is what one node knows: who is there, suspected or down, how often it has
//! contradicted, how sure it is by now that it is gone (phi), and the last word that it was told.
//! `--headless` plays that through by itself, checks that all agree in time, and prints:
//!
//! ```text
//!   0.29 s  all 5 know each other
//!   0.40 s  all know the word that node-2 told
//!   1.95 s  node-3 was killed, and all others know
//!   3.30 s  node-4 was cut off, and is lost to all others
//!   4.28 s  it is back, in another life
//!   6.02 s  it stands still, and is lost again
//!   7.11 s  it goes on, in another life
//! ```

mod member;
mod views;

use std::error::Error;
use std::time::Duration;

use clap::Parser;
use greenroom_support::processes::{Cluster, Seat, View};
use member::Members;
use tokio::time::Instant;
use views::{agree, have_heard, life};

#[derive(Parser)]
struct Args {
    /// How many nodes there are.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(5..=9))]
    nodes: u8,
    /// Checks what it claims, without a screen.
    #[arg(long)]
    headless: bool,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(seat) = Seat::taken() {
        return member::run(&seat).await;
    }
    let args = Args::parse();
    let mut cluster = Cluster::start(args.nodes.into()).await?;
    if args.headless {
        return check(&mut cluster).await;
    }
    let columns = cluster.nodes().iter();
    let view = View {
        title: &|_| " who is there? ".to_owned(),
        columns: columns.map(|by| format!("{} knows", by.name)).collect(),
        cells: &views::row,
        told: "let it tell all a word",
    };
    greenroom_support::processes::show(&mut cluster, view).await
}

/// Longer than any of this takes, also on a machine that does something else.
const PATIENCE: Duration = Duration::from_secs(60);

async fn check(cluster: &mut Cluster<Members>) -> Result<(), Box<dyn Error>> {
    let began = Instant::now();
    let say = |what: &str| println!("{:6.2} s  {what}", began.elapsed().as_secs_f64());
    let all: Vec<_> = (0..cluster.nodes().len()).collect();
    let but = |gone: &[usize]| -> Vec<_> {
        let rest = all.iter().filter(|node| !gone.contains(node));
        rest.copied().collect()
    };
    let (rest, fewer) = (but(&[2]), but(&[2, 3]));
    let until = async |cluster: &mut Cluster<Members>,
                       is_so: &dyn Fn(&Cluster<Members>) -> bool| {
        cluster.until(PATIENCE, |it| is_so(it).then_some(())).await
    };
    until(cluster, &|it| agree(it, &all)).await?;
    say(&format!("all {} know each other", all.len()));

    cluster.tell(1, "hello").await?;
    until(cluster, &|it| have_heard(it, &all, 1, "hello")).await?;
    say("all know the word that node-2 told");

    cluster.kill(2).await?;
    until(cluster, &|it| agree(it, &rest)).await?;
    say("node-3 was killed, and all others know");

    let before = life(cluster, 0, 3);
    cluster.cut(3, true)?;
    until(cluster, &|it| agree(it, &fewer)).await?;
    say("node-4 was cut off, and is lost to all others");
    cluster.cut(3, false)?;
    until(cluster, &|it| agree(it, &rest) && life(it, 0, 3) > before).await?;
    say("it is back, in another life");

    let before = life(cluster, 0, 3);
    cluster.pause(3, true)?;
    until(cluster, &|it| agree(it, &fewer)).await?;
    say("it stands still, and is lost again");
    cluster.pause(3, false)?;
    until(cluster, &|it| agree(it, &rest) && life(it, 0, 3) > before).await?;
    say("it goes on, in another life");
    Ok(())
}
