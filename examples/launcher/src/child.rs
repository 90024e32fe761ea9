//! The child's side: finds out what to run, starts a node and answers the parent's requests.

use std::error::Error;
use std::{env, io, process};

use greenroom::System;
use greenroom::cluster::Cluster;
use greenroom::remote::{Node, NodeBuilder};
#[cfg(unix)]
use rustix::process::{Pid, Signal, getpid, kill_process};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// The environment variable that passes a job or a [`NodeSpec`] to a child process, as JSON.
pub(crate) const JOB_ENV: &str = "GREENROOM_EXAMPLE_JOB";

/// Returns the job of this process if it was started by [`run_job`](crate::run_job).
pub fn current_job<J: DeserializeOwned>() -> Option<J> {
    serde_json::from_str(&env::var(JOB_ENV).ok()?).ok()
}

/// A node's index, its listen address and the addresses at which it reaches each node.
#[derive(Serialize, Deserialize)]
pub struct NodeSpec {
    pub index: usize,
    pub listen_address: String,
    pub peer_addresses: Vec<String>,
}

impl NodeSpec {
    /// Reads the spec of this process from the environment. Returns `None` in the parent process.
    pub fn from_env() -> Option<Self> {
        current_job()
    }

    pub fn name(&self) -> String {
        node_name(self.index)
    }

    /// Returns the names of all nodes, including this one. They also serve as logical addresses.
    pub fn node_names(&self) -> impl Iterator<Item = String> {
        (0..self.peer_addresses.len()).map(node_name)
    }

    /// Returns a function that maps a peer's name, with or without a port, to a link that can be
    /// blocked.
    pub fn address_map(&self) -> impl Fn(&str) -> String + Send + Sync + use<> {
        let routes: Vec<_> = self.node_names().zip(self.peer_addresses.clone()).collect();
        move |address| {
            let host = address.split_once(':').map_or(address, |(host, _)| host);
            let route = routes.iter().find(|(name, _)| name == host);
            route.map_or(address, |(_, mapped)| mapped).to_owned()
        }
    }

    /// Returns a builder for this node that uses the [`address_map`](Self::address_map).
    pub fn node_builder(&self) -> NodeBuilder {
        Node::builder(self.name(), &self.listen_address).map_address(self.address_map())
    }
}

pub(crate) fn node_name(index: usize) -> String {
    format!("node-{}", index + 1)
}

/// Starts the node that `spec` describes, in a cluster whose nodes are all voters (except the last
/// of an even number), and prints its address for the parent process.
pub async fn start_node(spec: &NodeSpec) -> Result<Cluster, Box<dyn Error>> {
    let name = spec.name();
    let address = |name: &str| format!("{name}:7000");

    let mut voters: Vec<_> = spec.node_names().collect();
    if voters.len().is_multiple_of(2) {
        voters.pop();
    }

    let links = spec.address_map();

    // Each system has its node's name, so the cluster needs an explicit one. Plain nodes, such as
    // the examples' clients, have this one by default.
    let cluster = Cluster::builder()
        .cluster_name("greenroom")
        .node_name(&name)
        .listen(spec.listen_address.as_str())
        .advertise(address(&name))
        .voters(voters.iter().map(|voter| (voter.clone(), address(voter))))
        .data_dir(&name)
        .configure_node(|node| node.map_address(links))
        .start(&System::new(name))
        .await?;

    println!("{}", cluster.node().address());
    Ok(cluster)
}

/// Answers the [requests](crate::ProcessCluster::call) of the parent process one at a time, until
/// it closes stdin. Requests bypass the network, so they also reach an isolated node.
pub async fn serve_requests<Q: DeserializeOwned, R: Serialize>(
    mut handler: impl AsyncFnMut(Q) -> Result<R, Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let response = handler(serde_json::from_str(&line)?).await?;
        println!("{}", serde_json::to_string(&response)?);
    }

    Ok(())
}

/// Sends SIGKILL to this process, so that no destructor runs and no buffer is flushed.
#[cfg(unix)]
pub fn kill_self() -> ! {
    kill_process(getpid(), Signal::KILL).expect("send SIGKILL to this process");
    loop {
        std::thread::park();
    }
}

/// Pauses this process until it receives SIGCONT, like a VM migration or a memory stall.
pub fn pause_self() -> io::Result<()> {
    set_process_paused(process::id(), true)
}

/// Sends SIGSTOP or SIGCONT to the process `pid`.
#[cfg(unix)]
pub fn set_process_paused(pid: u32, is_paused: bool) -> io::Result<()> {
    let pid = Pid::from_raw(pid as i32).ok_or(io::ErrorKind::NotFound)?;
    let signal = if is_paused {
        Signal::STOP
    } else {
        Signal::CONT
    };
    Ok(kill_process(pid, signal)?)
}

#[cfg(not(unix))]
pub fn set_process_paused(_pid: u32, is_paused: bool) -> io::Result<()> {
    if is_paused {
        return Err(io::Error::other("pausing a process needs Unix"));
    }
    Ok(())
}
