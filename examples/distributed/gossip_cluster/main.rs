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

mod node;
mod views;

use std::error::Error;
use std::time::Duration;

use clap::Parser;
use greenroom_support::processes::{NodeSpec, ProcessCluster, View};
use node::Members;
use tokio::time::Instant;
use views::{all_received, generation, views_agree};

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
    if let Some(node_args) = NodeSpec::from_env() {
        return node::run(&node_args).await;
    }
    let args = Args::parse();
    let mut cluster = ProcessCluster::start(args.nodes.into()).await?;
    if args.headless {
        return check(&mut cluster).await;
    }
    let columns = cluster.nodes().iter();
    let view = View {
        title: &|_| " who is there? ".to_owned(),
        columns: columns
            .map(|observer| format!("{} knows", observer.name))
            .collect(),
        cells: &views::row,
        send_key_help: "let it tell all a word",
    };
    greenroom_support::processes::run_tui(&mut cluster, view).await
}

/// Longer than any of this takes, also on a machine that does something else.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

async fn check(cluster: &mut ProcessCluster<Members>) -> Result<(), Box<dyn Error>> {
    let start = Instant::now();
    let log = |message: &str| println!("{:6.2} s  {message}", start.elapsed().as_secs_f64());
    let all: Vec<_> = (0..cluster.nodes().len()).collect();
    let all_except = |excluded: &[usize]| -> Vec<_> {
        let remaining = all.iter().filter(|node| !excluded.contains(node));
        remaining.copied().collect()
    };
    let (survivors, connected) = (all_except(&[2]), all_except(&[2, 3]));
    let wait_until =
        async |cluster: &mut ProcessCluster<Members>,
               condition: &dyn Fn(&ProcessCluster<Members>) -> bool| {
            cluster
                .wait_until(WAIT_TIMEOUT, |nodes| condition(nodes).then_some(()))
                .await
        };
    wait_until(cluster, &|nodes| views_agree(nodes, &all)).await?;
    log(&format!("all {} know each other", all.len()));

    cluster.send_line(1, "hello").await?;
    wait_until(cluster, &|nodes| all_received(nodes, &all, 1, "hello")).await?;
    log("all know the word that node-2 told");

    cluster.kill(2).await?;
    wait_until(cluster, &|nodes| views_agree(nodes, &survivors)).await?;
    log("node-3 was killed, and all others know");

    let old_generation = generation(cluster, 0, 3);
    cluster.set_isolated(3, true)?;
    wait_until(cluster, &|nodes| views_agree(nodes, &connected)).await?;
    log("node-4 was cut off, and is lost to all others");
    cluster.set_isolated(3, false)?;
    wait_until(cluster, &|nodes| {
        views_agree(nodes, &survivors) && generation(nodes, 0, 3) > old_generation
    })
    .await?;
    log("it is back, in another life");

    let old_generation = generation(cluster, 0, 3);
    cluster.set_paused(3, true)?;
    wait_until(cluster, &|nodes| views_agree(nodes, &connected)).await?;
    log("it stands still, and is lost again");
    cluster.set_paused(3, false)?;
    wait_until(cluster, &|nodes| {
        views_agree(nodes, &survivors) && generation(nodes, 0, 3) > old_generation
    })
    .await?;
    log("it goes on, in another life");
    Ok(())
}
