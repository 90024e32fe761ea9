//! A lock whose holder stands still just before it writes, and wakes up after another one has it.
//!
//! ```sh
//! cargo run --release --example distributed_lock
//! ```
//!
//! Three processes keep the lock. Two of them write the prices into a store, one after the other.
//! The first one is stopped by a real SIGSTOP, after it has made sure that it holds the lock. No
//! lock of any system can help here; who does the thing can, if it is told whose turn it was:
//!
//! ```text
//! without a fence
//!   node-1 has the lock, and stands still
//!   node-2 has the lock, and writes "the prices of today"
//!   node-1 wakes up, and writes "the prices of yesterday"
//!   the store has "the prices of yesterday"
//! with a fence
//!   node-1 has the lock, and stands still
//!   node-2 has the lock, and writes "the prices of today"
//!   node-1 wakes up, and writes "the prices of yesterday"
//!   the store refuses that: epoch 3 is over: 4 has begun
//!   the store has "the prices of today"
//! ```

mod store;
mod writer;

use std::error::Error;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_support::processes::{NodeSpec, ProcessCluster};
use store::{Store, StoreCalls as _, StoreMsg};
use writer::WriteRequest;

/// Longer than any of this takes, also on a machine that does something else.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(node_args) = NodeSpec::from_env() {
        return writer::run(&node_args).await;
    }
    let system = System::new("store");
    let node = Node::builder("store", "127.0.0.1:0").start(&system).await?;
    let mut cluster = ProcessCluster::start(3).await?;
    for (title, is_fenced, expected) in [
        ("without a fence", false, "the prices of yesterday"),
        ("with a fence", true, "the prices of today"),
    ] {
        println!("{title}");
        let store = system
            .spawn(title.replace(' ', "-"), Store::default)
            .await?;
        node.publish("store", &store);
        run_scenario(&mut cluster, &node, &store, is_fenced).await?;
        let content = store.read_after(2).await?;
        println!("  the store has {content:?}");
        if content != expected {
            return Err(format!("it should have {expected:?}").into());
        }
    }
    Ok(())
}

async fn run_scenario(
    cluster: &mut ProcessCluster<String>,
    node: &Node,
    store: &ActorRef<StoreMsg>,
    is_fenced: bool,
) -> Result<(), Box<dyn Error>> {
    let request = |text: &str, pause_before_write| WriteRequest {
        store_address: node.address().to_string(),
        text: text.to_owned(),
        is_fenced,
        pause_before_write,
    };
    let first = serde_json::to_string(&request("the prices of yesterday", true))?;
    let second = serde_json::to_string(&request("the prices of today", false))?;
    cluster.send_line(0, &first).await?;
    print_next_report(cluster, 0).await?;
    cluster.send_line(1, &second).await?;
    print_next_report(cluster, 1).await?;
    // It says so just before it does it.
    store.read_after(1).await?;
    cluster.set_paused(0, false)?;
    print_next_report(cluster, 0).await
}

/// Waits for the next thing that a node says.
async fn print_next_report(
    cluster: &mut ProcessCluster<String>,
    node: usize,
) -> Result<(), Box<dyn Error>> {
    while cluster
        .recv_status(WAIT_TIMEOUT)
        .await
        .ok_or("nobody says anything")?
        != node
    {}
    let report = cluster.status(node).ok_or("it has ended")?;
    println!("  {} {report}", cluster.nodes()[node].name);
    Ok(())
}
