//! Why a distributed lock needs fencing tokens: the holder pauses just before a write and resumes
//! after another node has acquired the lock.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example distributed_lock
//! ```
//!
//! Three processes replicate the lock, and two of them write prices to a store in turn. The first
//! writer is paused with SIGSTOP after it has verified that it holds the lock. No lock service can
//! prevent its stale write, but the store can reject the write if it carries a fencing token:
//!
//! ```text
//! without fencing
//!   node-1 acquires the lock and pauses
//!   node-2 acquires the lock and writes "today's prices"
//!   node-1 resumes and writes "yesterday's prices"
//!   the store contains "yesterday's prices"
//! with fencing
//!   node-1 acquires the lock and pauses
//!   node-2 acquires the lock and writes "today's prices"
//!   node-1 resumes and writes "yesterday's prices"
//!   the store rejects the write: stale fencing token: epoch 3 was superseded by epoch 4
//!   the store contains "today's prices"
//! ```

mod store;
mod writer;

use std::error::Error;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_launcher::{NodeSpec, ProcessCluster};
use store::{Store, StoreCalls as _, StoreMsg};
use writer::WriteRequest;

/// The time limit for each step, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return writer::run(&spec).await;
    }

    compare_with_and_without_fencing().await
}

async fn compare_with_and_without_fencing() -> Result<(), Box<dyn Error>> {
    let system = System::new("store");
    let node = Node::builder("store", "127.0.0.1:0").start(&system).await?;
    let mut cluster = ProcessCluster::start(3).await?;

    // The first start of a cluster needs all voters, so none may pause yet.
    for writer in 0..3 {
        cluster.response(writer).await?;
    }

    for (title, is_fenced, expected) in [
        ("without fencing", false, "yesterday's prices"),
        ("with fencing", true, "today's prices"),
    ] {
        println!("{title}");

        let actor_name = title.replace(' ', "-");
        let store = system.spawn(actor_name, Store::default).await?;
        node.publish("store", &store);

        run_scenario(&mut cluster, &node, &store, is_fenced).await?;

        let content = store.read_after(2).await?;
        println!("  the store contains {content:?}");
        if content != expected {
            return Err(format!("expected the store to contain {expected:?}").into());
        }
    }

    system.shutdown().await?;
    Ok(())
}

async fn run_scenario(
    cluster: &mut ProcessCluster<String>,
    node: &Node,
    store: &ActorRef<StoreMsg>,
    is_fenced: bool,
) -> Result<(), Box<dyn Error>> {
    let stale_write = WriteRequest {
        store_address: node.address().to_string(),
        text: "yesterday's prices".to_owned(),
        is_fenced,
        pause_before_write: true,
    };
    cluster
        .send_line(0, &serde_json::to_string(&stale_write)?)
        .await?;
    print_next_report(cluster, 0).await?;

    let current_write = WriteRequest {
        text: "today's prices".to_owned(),
        pause_before_write: false,
        ..stale_write
    };
    cluster
        .send_line(1, &serde_json::to_string(&current_write)?)
        .await?;
    print_next_report(cluster, 1).await?;

    // The node reports before it writes, so wait until the write has arrived.
    store.read_after(1).await?;

    cluster.set_paused(0, false)?;
    print_next_report(cluster, 0).await
}

/// Waits for the next report from `node` and prints it.
async fn print_next_report(
    cluster: &mut ProcessCluster<String>,
    node: usize,
) -> Result<(), Box<dyn Error>> {
    loop {
        let sender = cluster
            .recv_status(WAIT_TIMEOUT)
            .await
            .ok_or("timed out waiting for a report from a node")?;
        if sender == node {
            break;
        }
    }

    let report = cluster.status(node).ok_or("the node has exited")?;
    println!("  {} {report}", cluster.nodes()[node].name);
    Ok(())
}
