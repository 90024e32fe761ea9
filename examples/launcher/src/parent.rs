//! The parent's side: starts child processes, injects faults and collects status reports.

use std::env::current_exe;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use futures::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::child::{JOB_ENV, NodeSpec, node_name, set_process_paused};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The time limit for a node process to answer a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `job` in a child process. Returns what it printed, or `None` if it was killed.
pub async fn run_job(job: &impl Serialize) -> Result<Option<String>> {
    // `output` would also capture the errors that the child prints.
    let child = Command::new(current_exe()?)
        .env(JOB_ENV, serde_json::to_string(job)?)
        .stdout(Stdio::piped())
        .spawn()?;
    let output = child.wait_with_output().await?;

    // A process that was killed by a signal has no exit code.
    match output.status.code() {
        None => Ok(None),
        Some(0) => Ok(Some(str::from_utf8(&output.stdout)?.trim_end().to_owned())),
        Some(_) => Err(format!("the job's process failed: {}", output.status).into()),
    }
}

/// A cluster whose nodes are child processes of the current executable. Each node prints its listen
/// address as its first line, and then one status report of type `K` per line, as JSON.
pub struct ProcessCluster<K> {
    nodes: Vec<NodeHandle<K>>,
    status_rx: mpsc::Receiver<(usize, Option<K>)>,
    status_tx: mpsc::Sender<(usize, Option<K>)>,
    /// The path of the node executable. Each start runs the file that is at this path at that time.
    pub program: PathBuf,
    /// The working directory of the nodes. Default: a temporary one, which is removed on drop.
    pub data_dir: PathBuf,
    _temp_dir: TempDir,
}

/// The state of one node, which may or may not be running.
pub struct NodeHandle<K> {
    pub name: String,
    /// The node's latest status report, or `None` if it is not running or has not reported yet.
    pub status: Option<K>,
    process: Option<Child>,
    /// Dropped when the process is taken out of the cluster.
    is_attached: Option<oneshot::Receiver<()>>,
    /// The link to this node from each node, followed by the one from external clients.
    relays: Vec<Relay>,
    is_isolated: bool,
}

impl<K: DeserializeOwned + Send + 'static> ProcessCluster<K> {
    /// Creates a cluster of `count` nodes, and starts all of them.
    pub async fn start(count: usize) -> Result<Self> {
        let mut cluster = Self::new(count).await?;
        for node in 0..count {
            cluster.start_node(node).await?;
        }
        Ok(cluster)
    }

    /// Creates a cluster of `count` nodes without starting them.
    pub async fn new(count: usize) -> io::Result<Self> {
        let mut nodes = Vec::new();
        for node in 0..count {
            nodes.push(NodeHandle {
                name: node_name(node),
                status: None,
                process: None,
                is_attached: None,
                relays: try_join_all((0..=count).map(|_| Relay::start())).await?,
                is_isolated: false,
            });
        }

        let (status_tx, status_rx) = mpsc::channel(64);
        let temp_dir = TempDir::new()?;
        Ok(Self {
            nodes,
            status_rx,
            status_tx,
            program: current_exe()?,
            data_dir: temp_dir.path().to_owned(),
            _temp_dir: temp_dir,
        })
    }

    pub fn nodes(&self) -> &[NodeHandle<K>] {
        &self.nodes
    }

    /// Returns the latest status report of `node`.
    pub fn status(&self, node: usize) -> Option<&K> {
        self.nodes[node].status.as_ref()
    }

    /// Returns the process ID of `node`, or `None` if it is not running.
    pub fn pid(&self, node: usize) -> Option<u32> {
        self.nodes[node].process.as_ref()?.id()
    }

    /// Returns the address at which an external client reaches `node`.
    pub fn address(&self, node: usize) -> String {
        let relay = &self.nodes[node].relays[self.nodes.len()];
        relay.address.to_string()
    }

    /// Starts the process of `node`, unless it is already running.
    pub async fn start_node(&mut self, node: usize) -> Result {
        let relays = self.nodes.iter().map(|peer| &peer.relays[node]);
        let spec = NodeSpec {
            index: node,
            listen_address: "127.0.0.1:0".to_owned(),
            peer_addresses: relays.map(|relay| relay.address.to_string()).collect(),
        };
        self.spawn(Command::new(&self.program), &spec).await
    }

    /// Like [`start_node`](Self::start_node), but with the caller's command and addresses.
    pub async fn spawn(&mut self, mut command: Command, spec: &NodeSpec) -> Result {
        let node = spec.index;
        let handle = &mut self.nodes[node];
        if handle.process.is_some() {
            return Ok(());
        }

        // A separate process group keeps Ctrl-C from reaching the nodes. The parent stops them.
        #[cfg(unix)]
        command.process_group(0);
        #[cfg(windows)]
        command.creation_flags(0x200); // CREATE_NEW_PROCESS_GROUP

        let mut child = command
            .env(JOB_ENV, serde_json::to_string(spec)?)
            .current_dir(&self.data_dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();

        let address = lines.next_line().await?.unwrap_or_default().parse()?;
        for relay in &handle.relays {
            relay.target.send_replace(Some(address));
        }

        let (mut detached, is_attached) = oneshot::channel();
        handle.is_attached = Some(is_attached);
        handle.process = Some(child);

        let status_tx = self.status_tx.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let status = serde_json::from_str(&line).ok();
                tokio::select! {
                    biased;
                    sent = status_tx.send((node, status)) => if sent.is_err() { return },
                    // Nobody receives reports during a shutdown, and a node cannot exit while its
                    // write to a full pipe is blocked.
                    () = detached.closed() => {}
                }
            }

            // The cluster may have been dropped.
            let _ = status_tx.send((node, None)).await;
        });

        Ok(())
    }

    /// Takes the process of `node` out of the cluster, so that the caller can shut it down.
    pub fn take_process(&mut self, node: usize) -> Option<Child> {
        self.nodes[node].is_attached = None;
        self.nodes[node].process.take()
    }

    /// Kills the process of `node` with SIGKILL.
    pub async fn kill(&mut self, node: usize) -> io::Result<()> {
        match self.nodes[node].process.take() {
            Some(mut process) => process.kill().await,
            None => Ok(()),
        }
    }

    /// Pauses `node` with SIGSTOP or resumes it with SIGCONT.
    pub fn set_paused(&self, node: usize, is_paused: bool) -> io::Result<()> {
        match self.pid(node) {
            Some(pid) => set_process_paused(pid, is_paused),
            None => Ok(()),
        }
    }

    /// Isolates `node` from all other nodes and external clients, or reconnects it.
    pub fn set_isolated(&mut self, node: usize, is_isolated: bool) {
        self.nodes[node].is_isolated = is_isolated;

        let is_isolated = |index: usize| self.nodes.get(index).is_some_and(|node| node.is_isolated);
        self.block_links(|from, to| is_isolated(from) || is_isolated(to));
    }

    /// Blocks the links for which `is_blocked(from, to)` is true, and unblocks the others. For an
    /// external client, `from` is the number of nodes.
    pub fn block_links(&self, is_blocked: impl Fn(usize, usize) -> bool) {
        for (to, handle) in self.nodes.iter().enumerate() {
            for (from, relay) in handle.relays.iter().enumerate() {
                relay.is_blocked.send_replace(is_blocked(from, to));
            }
        }
    }

    /// Writes `line` to the stdin of `node`. Does nothing if the node is not running.
    pub async fn send_line(&mut self, node: usize, line: &str) -> io::Result<()> {
        let Some(process) = &mut self.nodes[node].process else {
            return Ok(());
        };
        let stdin = process.stdin.as_mut().expect("stdin is piped");
        stdin.write_all(format!("{line}\n").as_bytes()).await
    }

    /// Returns the response to `request` of a node that [serves requests](crate::serve_requests).
    pub async fn call(&mut self, node: usize, request: &impl Serialize) -> Result<K> {
        self.send_request(node, request).await?;
        self.response(node).await
    }

    /// The first half of [`call`](Self::call), for requests to several nodes at once.
    pub async fn send_request(&mut self, node: usize, request: &impl Serialize) -> io::Result<()> {
        self.nodes[node].status = None;
        self.send_line(node, &serde_json::to_string(request)?).await
    }

    /// The second half of [`call`](Self::call).
    pub async fn response(&mut self, node: usize) -> Result<K> {
        let has_responded = |cluster: &Self| cluster.status(node).map(drop);
        self.wait_until(RESPONSE_TIMEOUT, has_responded).await?;
        let response = self.nodes[node].status.take();
        Ok(response.expect("the node has responded"))
    }

    /// Stores the next status report and returns the index of the node that sent it, or `None` if
    /// no report arrives within `max_wait`.
    pub async fn recv_status(&mut self, max_wait: Duration) -> Option<usize> {
        let (node, status) = timeout(max_wait, self.status_rx.recv()).await.ok()??;
        self.nodes[node].status = status;
        Some(node)
    }

    /// Receives status reports until `condition` returns `Some`. Fails after `max_wait`, or if a
    /// node exits unexpectedly.
    pub async fn wait_until<R>(
        &mut self,
        max_wait: Duration,
        condition: impl Fn(&Self) -> Option<R>,
    ) -> Result<R> {
        let wait = async {
            loop {
                if let Some(found) = condition(self) {
                    return Ok(found);
                }
                self.check_no_unexpected_exit()?;
                self.recv_status(max_wait).await;
            }
        };

        let found = timeout(max_wait, wait).await;
        found.map_err(|_| format!("cluster condition not met within {max_wait:?}"))?
    }

    fn check_no_unexpected_exit(&mut self) -> Result {
        for handle in &mut self.nodes {
            if let Some(process) = &mut handle.process
                && let Some(exit_status) = process.try_wait()?
            {
                return Err(format!("{} exited unexpectedly: {exit_status}", handle.name).into());
            }
        }

        Ok(())
    }
}

/// A TCP proxy that forwards connections to a node, and closes them while the link is blocked.
struct Relay {
    /// The address on which the relay accepts connections.
    address: SocketAddr,
    /// The node's listen address, once it is known.
    target: watch::Sender<Option<SocketAddr>>,
    is_blocked: watch::Sender<bool>,
}

impl Relay {
    async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let relay = Self {
            address: listener.local_addr()?,
            target: watch::Sender::new(None),
            is_blocked: watch::Sender::new(false),
        };

        let target = relay.target.subscribe();
        let is_blocked = relay.is_blocked.subscribe();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Some(target) = *target.borrow() {
                    // Errors are ignored, because either side may close the connection at any time.
                    tokio::spawn(forward(stream, target, is_blocked.clone()));
                }
            }
        });

        Ok(relay)
    }
}

async fn forward(
    mut inbound: TcpStream,
    target: SocketAddr,
    mut is_blocked: watch::Receiver<bool>,
) -> io::Result<()> {
    let blocked = is_blocked.wait_for(|is_blocked| *is_blocked);
    let copied = async {
        let mut outbound = TcpStream::connect(target).await?;
        // The nodes disable Nagle's algorithm. Here, it would hold small messages for up to 40 ms.
        inbound.set_nodelay(true)?;
        outbound.set_nodelay(true)?;
        copy_bidirectional(&mut inbound, &mut outbound).await
    };

    tokio::select! {
        biased;
        result = blocked => result.map(drop).map_err(io::Error::other),
        copied = copied => copied.map(drop),
    }
}
