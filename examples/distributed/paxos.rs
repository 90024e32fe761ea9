//! Single-decree Paxos across three processes. Competing proposers get the same value, and neither
//! a crash nor a lost disk changes it.
//!
//! ```sh
//! cargo run -p greenroom-examples --example paxos
//! ```
//!
//! Output (the chosen values vary):
//!
//! ```text
//! region: the nodes proposed ["east", "north", "west"], and all got "west"
//! owner: node-3 was killed during the proposals, and the others got "node-2"
//! owner: node-3 restarted, proposed "node-3 again" and got "node-2"
//! region: all nodes restarted, and node-1 had lost its disk
//! region: each node proposed "south" and got "west"
//! one value was chosen in each register
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::ops::Range;
use std::time::Duration;

use greenroom_launcher::{NodeSpec, ProcessCluster, serve_requests, start_node};

const NODES: usize = 3;

/// The time limit for a proposal, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(50);

/// A request is the name of a register and a value to propose. The response is the chosen value.
type Nodes = ProcessCluster<String>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return run_node(&spec).await;
    }

    let mut nodes = Nodes::start(NODES).await?;
    let region = compete(&mut nodes).await?;
    kill_a_proposer(&mut nodes).await?;
    lose_a_disk(&mut nodes, &region).await?;

    println!("one value was chosen in each register");
    Ok(())
}

async fn run_node(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = start_node(spec).await?;

    let mut registers = BTreeMap::new();
    for name in ["region", "owner"] {
        let register = cluster.paxos::<String>(name).await?;
        // A new register needs all voters once. After that, a majority is enough.
        register.wait_until_joined().await?;
        registers.insert(name, register);
    }

    serve_requests(async |(name, value): (String, String)| {
        let register = registers.get(name.as_str()).ok_or("unknown register")?;
        Ok(register.propose(&value, TIMEOUT).await?)
    })
    .await?;

    cluster.system().shutdown().await?;
    Ok(())
}

/// Makes all nodes propose at once, and returns the chosen value.
async fn compete(nodes: &mut Nodes) -> Result<String, Box<dyn Error>> {
    let proposed = ["east", "north", "west"];
    for (node, value) in proposed.into_iter().enumerate() {
        nodes.send_request(node, &("region", value)).await?;
    }

    let chosen = agreement(nodes, 0..NODES, &proposed).await?;
    println!("region: the nodes proposed {proposed:?}, and all got {chosen:?}");
    Ok(chosen)
}

/// Kills a node during its proposal. Its value may still be chosen, if an acceptor has accepted it.
async fn kill_a_proposer(nodes: &mut Nodes) -> Result<(), Box<dyn Error>> {
    let proposed = ["node-1", "node-2", "node-3"];
    for (node, value) in proposed.into_iter().enumerate().rev() {
        nodes.send_request(node, &("owner", value)).await?;
    }

    nodes.kill(2).await?;
    let chosen = agreement(nodes, 0..2, &proposed).await?;
    println!("owner: node-3 was killed during the proposals, and the others got {chosen:?}");

    nodes.start_node(2).await?;
    nodes.send_request(2, &("owner", "node-3 again")).await?;
    agreement(nodes, 2..3, &[&chosen]).await?;
    println!("owner: node-3 restarted, proposed \"node-3 again\" and got {chosen:?}");

    Ok(())
}

/// Kills all processes and deletes the files of one, so that the value can come only from the two
/// remaining disks.
async fn lose_a_disk(nodes: &mut Nodes, chosen: &str) -> Result<(), Box<dyn Error>> {
    for node in 0..NODES {
        nodes.kill(node).await?;
    }

    fs::remove_dir_all(nodes.data_dir.join("node-1"))?;

    for node in 0..NODES {
        nodes.start_node(node).await?;
        nodes.send_request(node, &("region", "south")).await?;
    }
    println!("region: all nodes restarted, and node-1 had lost its disk");

    agreement(nodes, 0..NODES, &[chosen]).await?;
    println!("region: each node proposed \"south\" and got {chosen:?}");

    Ok(())
}

/// Returns the value with which all of `responders` respond. It must be one of `allowed`.
async fn agreement(
    nodes: &mut Nodes,
    responders: Range<usize>,
    allowed: &[&str],
) -> Result<String, Box<dyn Error>> {
    let mut values = BTreeSet::new();
    for node in responders {
        values.insert(nodes.response(node).await?);
    }

    match values.first() {
        Some(value) if values.len() == 1 && allowed.contains(&value.as_str()) => Ok(value.clone()),
        _ => Err(format!("expected one value of {allowed:?}, got {values:?}").into()),
    }
}
