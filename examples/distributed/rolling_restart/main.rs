//! Chat rooms that keep their state and their guests through a rolling restart of three servers.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example rolling_restart
//! ```
//!
//! The rooms are sharded actors with a `#[handoff]` hook, and store nothing. A fourth process has a
//! guest in each room, and talks throughout. The program prints:
//!
//! ```text
//! 36 rooms are open on 3 servers
//! node-1 was restarted
//! node-2 was restarted
//! node-3 was restarted
//! the rooms moved 67 times, and their guests heard all 2404 lines
//! ```

mod chat;
mod node;

use std::error::Error;
use std::time::Duration;

use greenroom_launcher::{NodeSpec, ProcessCluster};
use node::{ROOMS, Report};
use tokio::time::timeout;

const SERVERS: usize = 3;

/// The index of the gateway's process.
const GATEWAY: usize = SERVERS;

/// The time limit of a shutdown, generous enough for a loaded machine.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    match NodeSpec::from_env() {
        Some(spec) if spec.index == GATEWAY => node::run_gateway(&spec).await,
        Some(spec) => node::run_server(&spec).await,
        None => deploy().await,
    }
}

async fn deploy() -> Result<(), Box<dyn Error>> {
    let mut cluster = ProcessCluster::new(SERVERS + 1).await?;
    for server in 0..SERVERS {
        cluster.start_node(server).await?;
    }
    for server in 0..SERVERS {
        cluster.call(server, &()).await?;
    }

    cluster.start_node(GATEWAY).await?;
    cluster.response(GATEWAY).await?;
    println!("{ROOMS} rooms are open on {SERVERS} servers");

    for server in 0..SERVERS {
        stop(&mut cluster, server).await?;
        cluster.start_node(server).await?;
        cluster.call(server, &()).await?;
        println!("{} was restarted", cluster.nodes()[server].name);
    }

    let Report::Finished { lines, moves } = cluster.call(GATEWAY, &()).await? else {
        return Err("expected the gateway's result".into());
    };
    if moves < ROOMS {
        return Err(format!("{ROOMS} rooms moved only {moves} times").into());
    }

    println!("the rooms moved {moves} times, and their guests heard all {lines} lines");
    stop(&mut cluster, GATEWAY).await
}

/// Shuts a process down gracefully, by closing its stdin.
async fn stop(cluster: &mut ProcessCluster<Report>, node: usize) -> Result<(), Box<dyn Error>> {
    let mut process = cluster
        .take_process(node)
        .ok_or("the node is not running")?;
    process.stdin = None;

    let status = timeout(STOP_TIMEOUT, process.wait()).await??;
    if !status.success() {
        return Err(format!("{} failed: {status}", cluster.nodes()[node].name).into());
    }

    Ok(())
}
