//! [`ProcessCluster`]: starts node processes, injects faults and collects status reports.

use std::env::current_exe;
use std::error::Error;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::net::Net;
use super::node_spec::{NODE_SPEC_ENV, node_name};
use super::signal;

/// The time limit for a node process to shut down gracefully.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// The time limit for a node process to answer a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster whose nodes are child processes of the current executable. Each node prints its listen
/// address as its first line, and then one status report of type `K` per line, as JSON.
pub struct ProcessCluster<K> {
    nodes: Vec<NodeHandle<K>>,
    net: Net,
    /// The path of the node executable. Each start runs the file that is at this path at that time.
    program: PathBuf,
    status_rx: mpsc::Receiver<(usize, Option<K>)>,
    status_tx: mpsc::Sender<(usize, Option<K>)>,
    /// The working directory of the nodes, which contains their data files.
    pub data_dir: PathBuf,
    _temp_dir: Option<TempDir>,
}

/// The state of one node, which may or may not be running.
pub struct NodeHandle<K> {
    pub name: String,
    process: Option<Process>,
    /// Dropped when the process is told to exit.
    is_running: Option<oneshot::Receiver<()>>,
    is_paused: bool,
    is_isolated: bool,
    /// Whether the link between this node and the next one is partitioned.
    is_partitioned_from_next: bool,
    /// The task that slows the process down by repeatedly pausing and resuming it.
    throttle_task: Option<JoinHandle<()>>,
    /// The node's latest status report, or `None` if it is not running or has not reported yet.
    pub status: Option<K>,
}

struct Process {
    child: Child,
    /// Kept apart from `child`. Closing it tells the node to shut down.
    stdin: ChildStdin,
}

impl<K> NodeHandle<K> {
    fn pid(&self) -> Option<u32> {
        self.process.as_ref()?.child.id()
    }

    /// Returns a label for the node's injected fault, or an empty string if there is none to show.
    pub fn fault_label(&self) -> &'static str {
        match (&self.process, self.is_paused) {
            (None, _) => "down",
            (_, true) => "paused",
            _ if self.is_isolated => "isolated",
            _ => "",
        }
    }
}

impl<K: DeserializeOwned + Send + 'static> ProcessCluster<K> {
    /// Creates a cluster of `count` nodes connected by relays, and starts all of them.
    pub async fn start(count: usize) -> Result<Self, Box<dyn Error>> {
        let mut cluster = Self::new(count, Net::with_relays(count).await?, None)?;
        for node in 0..count {
            cluster.start_node(node).await?;
        }
        Ok(cluster)
    }

    /// Creates a cluster of `count` nodes without starting them. Their files are stored in
    /// `data_dir`, or by default in a temporary directory that is removed on drop.
    pub fn new(count: usize, net: Net, data_dir: Option<PathBuf>) -> io::Result<Self> {
        let (status_tx, status_rx) = mpsc::channel(64);
        let nodes = (0..count).map(|node| NodeHandle {
            name: node_name(node),
            process: None,
            is_running: None,
            is_paused: false,
            is_isolated: false,
            is_partitioned_from_next: false,
            throttle_task: None,
            status: None,
        });

        let (data_dir, temp_dir) = match data_dir {
            Some(data_dir) => {
                fs::create_dir_all(&data_dir)?;
                (data_dir, None)
            }
            None => {
                let temp_dir = TempDir::new()?;
                (temp_dir.path().to_owned(), Some(temp_dir))
            }
        };

        Ok(Self {
            nodes: nodes.collect(),
            net,
            program: current_exe()?,
            status_rx,
            status_tx,
            data_dir,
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

    /// Returns the address at which an external client reaches `node`.
    pub fn address(&self, node: usize) -> String {
        self.net.address(self.nodes.len(), node)
    }

    /// Returns the listen address for an external process that the nodes need to reach.
    pub fn external_address(&self) -> String {
        self.net.listen_address(self.nodes.len())
    }

    /// Starts the process of `node`, unless it is already running.
    pub async fn start_node(&mut self, node: usize) -> Result<(), Box<dyn Error>> {
        if self.nodes[node].process.is_some() {
            return Ok(());
        }

        let mut spec = vec![node.to_string(), self.net.listen_address(node)];
        spec.extend((0..self.nodes.len()).map(|to| self.net.address(node, to)));

        let mut command = self.net.command(node, &self.program);

        // A separate process group keeps Ctrl-C from reaching the nodes. The parent stops them.
        #[cfg(unix)]
        command.process_group(0);
        #[cfg(windows)]
        command.creation_flags(0x200); // CREATE_NEW_PROCESS_GROUP

        let mut child = command
            .env(NODE_SPEC_ENV, spec.join(" "))
            .current_dir(&self.data_dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;

        let piped = || io::Error::other("stdin and stdout of the node are not piped");
        let stdin = child.stdin.take().ok_or_else(piped)?;
        let mut lines = BufReader::new(child.stdout.take().ok_or_else(piped)?).lines();

        let address = lines.next_line().await?.unwrap_or_default();
        self.net.set_target(node, address.parse()?);
        self.nodes[node].process = Some(Process { child, stdin });

        let status_tx = self.status_tx.clone();
        let (mut exiting, is_running) = oneshot::channel();
        self.nodes[node].is_running = Some(is_running);

        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let status = serde_json::from_str(&line).ok();
                tokio::select! {
                    biased;
                    sent = status_tx.send((node, status)) => if sent.is_err() { return },
                    // Nobody receives reports during a shutdown, and a node cannot exit while its
                    // write to a full pipe is blocked.
                    () = exiting.closed() => {}
                }
            }

            // The cluster may have been dropped.
            let _ = status_tx.send((node, None)).await;
        });

        Ok(())
    }

    /// Kills the process of `node` with SIGKILL.
    pub async fn kill(&mut self, node: usize) -> io::Result<()> {
        self.set_slow(node, false).await;
        self.nodes[node].is_paused = false;

        match self.nodes[node].process.take() {
            Some(mut process) => process.child.kill().await,
            None => Ok(()),
        }
    }

    /// Shuts `nodes` down gracefully by closing their stdin, and waits for them to exit
    /// successfully.
    pub async fn shutdown_nodes(
        &mut self,
        nodes: impl IntoIterator<Item = usize>,
    ) -> Result<(), Box<dyn Error>> {
        let mut children = Vec::new();
        for node in nodes {
            self.set_slow(node, false).await;
            self.set_paused(node, false)?;

            if let Some(Process { child, stdin }) = self.nodes[node].process.take() {
                drop(stdin);
                self.nodes[node].is_running = None;
                children.push(child);
            }
        }

        for mut child in children {
            let result = timeout(SHUTDOWN_TIMEOUT, child.wait()).await;
            let exit_status = result.map_err(|_| "timed out waiting for a node to exit")??;
            if !exit_status.success() {
                return Err(format!("a node failed during shutdown: {exit_status}").into());
            }
        }

        Ok(())
    }

    /// Pauses `node` with SIGSTOP or resumes it with SIGCONT.
    pub fn set_paused(&mut self, node: usize, is_paused: bool) -> io::Result<()> {
        let handle = &mut self.nodes[node];
        let pid = handle.pid();

        // Always send SIGCONT, because `is_paused` is not set for a node that paused itself.
        let is_redundant = is_paused && handle.is_paused;
        if let Some(pid) = pid
            && !is_redundant
        {
            signal::set_paused(pid, is_paused)?;
            handle.is_paused = is_paused;
        }

        Ok(())
    }

    /// Starts or stops throttling `node`. A throttled node is paused for 50 ms of every 100 ms.
    pub async fn set_slow(&mut self, node: usize, is_slow: bool) {
        let handle = &mut self.nodes[node];
        if handle.throttle_task.is_some() == is_slow {
            return;
        }

        let pid = handle.pid();
        if let Some(throttle_task) = handle.throttle_task.take() {
            throttle_task.abort();
            // Wait for the task, so that it cannot send another SIGSTOP after the SIGCONT below.
            let _ = throttle_task.await;
            if let Some(pid) = pid {
                let _ = signal::set_paused(pid, false);
            }
        } else if let Some(pid) = pid {
            handle.throttle_task = Some(tokio::spawn(async move {
                for is_paused in [true, false].into_iter().cycle() {
                    // The process may have exited.
                    let _ = signal::set_paused(pid, is_paused);
                    sleep(Duration::from_millis(50)).await;
                }
            }));
        }
    }

    /// Isolates `node` from all other nodes and external clients, or reconnects it.
    pub fn set_isolated(&mut self, node: usize, is_isolated: bool) -> io::Result<()> {
        self.nodes[node].is_isolated = is_isolated;
        self.apply_partitions()
    }

    /// Partitions or heals the link between `node` and the next node, in both directions.
    pub fn set_partitioned_from_next(
        &mut self,
        node: usize,
        is_partitioned: bool,
    ) -> io::Result<()> {
        self.nodes[node].is_partitioned_from_next = is_partitioned;
        self.apply_partitions()
    }

    fn apply_partitions(&mut self) -> io::Result<()> {
        let count = self.nodes.len();
        let is_isolated = |index: usize| {
            self.nodes
                .get(index)
                .is_some_and(|handle| handle.is_isolated)
        };

        let is_partitioned = |from: usize, to| {
            self.nodes
                .get(from)
                .is_some_and(|handle| handle.is_partitioned_from_next)
                && (from + 1) % count == to
        };

        // The index `count` stands for external clients, which have no handle.
        for from in 0..=count {
            for to in 0..count {
                let is_blocked = is_isolated(from)
                    || is_isolated(to)
                    || is_partitioned(from, to)
                    || is_partitioned(to, from);
                self.net.set_blocked(from, to, is_blocked)?;
            }
        }

        Ok(())
    }

    /// Injects or clears the fault selected by `key`: `k` to kill, `p` to pause or `c` to isolate.
    pub async fn toggle_fault(&mut self, node: usize, key: char) -> Result<(), Box<dyn Error>> {
        let handle = &self.nodes[node];
        match key {
            'k' if handle.process.is_some() => self.kill(node).await?,
            'k' => self.start_node(node).await?,
            'p' => self.set_paused(node, !handle.is_paused)?,
            'c' => self.set_isolated(node, !handle.is_isolated)?,
            _ => {}
        }

        Ok(())
    }

    /// Writes `line` to the stdin of `node`. Does nothing if the node is not running.
    pub async fn send_line(&mut self, node: usize, line: &str) -> io::Result<()> {
        match &mut self.nodes[node].process {
            Some(Process { stdin, .. }) => stdin.write_all(format!("{line}\n").as_bytes()).await,
            None => Ok(()),
        }
    }

    /// Sends `request` to a node that [serves requests](super::serve_requests), and returns its
    /// response.
    pub async fn call(
        &mut self,
        node: usize,
        request: &impl Serialize,
    ) -> Result<K, Box<dyn Error>> {
        self.send_request(node, request).await?;
        self.response(node).await
    }

    /// The first half of [`call`](Self::call), for requests to several nodes at once.
    pub async fn send_request(&mut self, node: usize, request: &impl Serialize) -> io::Result<()> {
        self.nodes[node].status = None;
        self.send_line(node, &serde_json::to_string(request)?).await
    }

    /// The second half of [`call`](Self::call).
    pub async fn response(&mut self, node: usize) -> Result<K, Box<dyn Error>> {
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

    /// Returns an error if a node process has exited without being killed or shut down.
    fn check_no_unexpected_exit(&mut self) -> Result<(), Box<dyn Error>> {
        for handle in &mut self.nodes {
            if let Some(process) = &mut handle.process
                && let Some(exit_status) = process.child.try_wait()?
            {
                return Err(format!("{} exited unexpectedly: {exit_status}", handle.name).into());
            }
        }

        Ok(())
    }

    /// Receives status reports until `condition` returns `Some`. Fails after `max_wait`, or if a
    /// node exits unexpectedly.
    pub async fn wait_until<R>(
        &mut self,
        max_wait: Duration,
        condition: impl Fn(&Self) -> Option<R>,
    ) -> Result<R, Box<dyn Error>> {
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
}
