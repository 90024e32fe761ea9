//! [`Cluster`]: processes, the ways between them, and what each of them says.

use std::env::current_exe;
use std::error::Error;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::net::Net;
use super::node_spec::{NODE_SPEC_ENV, node_name};
use super::signal::{Signal, send_signal};

/// Longer than the end of a process takes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Processes of this program, each of which is a node. The first line that one prints is where it
/// listens, and each further one a `K`, as JSON.
pub struct ProcessCluster<K> {
    nodes: Vec<NodeHandle<K>>,
    net: Net,
    /// That of the nodes, as it is at each start.
    program: PathBuf,
    status_rx: mpsc::Receiver<(usize, Option<K>)>,
    status_tx: mpsc::Sender<(usize, Option<K>)>,
    /// Where their files are.
    pub data_dir: PathBuf,
    _temp_dir: Option<TempDir>,
}

/// A node, whether it runs or not.
pub struct NodeHandle<K> {
    pub name: String,
    process: Option<(Child, ChildStdin)>,
    is_paused: bool,
    is_isolated: bool,
    /// Whether it and the next one can't reach each other.
    is_partitioned_from_next: bool,
    /// What stops it again and again.
    throttle_task: Option<JoinHandle<()>>,
    /// What it has said last, as long as it runs.
    pub status: Option<K>,
}

impl<K> NodeHandle<K> {
    /// What was done to it.
    pub fn fault_label(&self) -> &'static str {
        match (&self.process, self.is_paused) {
            (None, _) => "down",
            (_, true) => "paused",
            _ if self.is_isolated => "cut off",
            _ => "",
        }
    }
}

impl<K: DeserializeOwned + Send + 'static> ProcessCluster<K> {
    /// Starts so many.
    pub async fn start(count: usize) -> Result<Self, Box<dyn Error>> {
        let mut cluster = Self::new(count, Net::with_relays(count).await?, None)?;
        for node in 0..count {
            cluster.start_node(node).await?;
        }
        Ok(cluster)
    }

    /// Makes the places for so many, whose files are in this folder, or in one that goes with them.
    pub fn new(count: usize, net: Net, data_dir: Option<PathBuf>) -> io::Result<Self> {
        let (status_tx, status_rx) = mpsc::channel(64);
        let nodes = (0..count).map(|node| NodeHandle {
            name: node_name(node),
            process: None,
            is_paused: false,
            is_isolated: false,
            is_partitioned_from_next: false,
            throttle_task: None,
            status: None,
        });
        let temp_dir = data_dir.is_none().then(TempDir::new).transpose()?;
        data_dir.iter().try_for_each(fs::create_dir_all)?;
        let data_dir = data_dir.or_else(|| Some(temp_dir.as_ref()?.path().to_owned()));
        Ok(Self {
            nodes: nodes.collect(),
            net,
            program: current_exe()?,
            status_rx,
            status_tx,
            data_dir: data_dir.unwrap_or_default(),
            _temp_dir: temp_dir,
        })
    }

    pub fn nodes(&self) -> &[NodeHandle<K>] {
        &self.nodes
    }

    /// What a node has said last.
    pub fn status(&self, node: usize) -> Option<&K> {
        self.nodes[node].status.as_ref()
    }

    /// Where a node is reached from outside.
    pub fn address(&self, node: usize) -> String {
        self.net.address(self.nodes.len(), node)
    }

    /// Where somebody outside listens whom the nodes are to reach.
    pub fn external_address(&self) -> String {
        self.net.listen_address(self.nodes.len())
    }

    /// Starts the process of a node, unless it runs.
    pub async fn start_node(&mut self, node: usize) -> Result<(), Box<dyn Error>> {
        if self.nodes[node].process.is_some() {
            return Ok(());
        }
        let peer_addresses = (0..self.nodes.len()).map(|to| self.net.address(node, to));
        let spec = [node.to_string(), self.net.listen_address(node)];
        let spec: Vec<_> = spec.into_iter().chain(peer_addresses).collect();
        let mut child = self.net.command(node, &self.program);
        let mut child = child
            .env(NODE_SPEC_ENV, spec.join(" "))
            .current_dir(&self.data_dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            // Who ends this program by ctrl-c does not mean them: it ends them itself.
            .process_group(0)
            .spawn()?;
        let piped = || io::Error::other("its ends are piped");
        let stdin = child.stdin.take().ok_or_else(piped)?;
        let mut lines = BufReader::new(child.stdout.take().ok_or_else(piped)?).lines();
        let address = lines.next_line().await?.unwrap_or_default();
        self.net.set_target(node, address.parse()?);
        self.nodes[node].process = Some((child, stdin));
        let status_tx = self.status_tx.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let status = serde_json::from_str(&line).ok();
                if status_tx.send((node, status)).await.is_err() {
                    return;
                }
            }
            // Nobody may listen any more.
            let _ = status_tx.send((node, None)).await;
        });
        Ok(())
    }

    /// Ends a process as the operating system does when it has no memory left.
    pub async fn kill(&mut self, node: usize) -> io::Result<()> {
        self.set_slow(node, false).await;
        self.nodes[node].is_paused = false;
        match self.nodes[node].process.take() {
            Some((mut child, _)) => child.kill().await,
            None => Ok(()),
        }
    }

    /// Lets these end in order, as a node does when nobody writes to it any more.
    pub async fn shutdown_nodes(
        &mut self,
        nodes: impl IntoIterator<Item = usize>,
    ) -> Result<(), Box<dyn Error>> {
        let mut children = Vec::new();
        for node in nodes {
            self.set_slow(node, false).await;
            self.set_paused(node, false)?;
            if let Some((child, stdin)) = self.nodes[node].process.take() {
                drop(stdin);
                children.push(child);
            }
        }
        for mut child in children {
            let result = timeout(SHUTDOWN_TIMEOUT, child.wait()).await;
            let exit_status = result.map_err(|_| "a node does not end")??;
            if !exit_status.success() {
                return Err(format!("a node did not end well: {exit_status}").into());
            }
        }
        Ok(())
    }

    /// Stops a process where it is, or lets it go on.
    pub fn set_paused(&mut self, node: usize, is_paused: bool) -> io::Result<()> {
        let handle = &mut self.nodes[node];
        let pid = handle.process.as_ref().and_then(|(child, _)| child.id());
        // One that has stopped itself is not known as paused.
        if let Some(pid) = pid.filter(|_| !is_paused || !handle.is_paused) {
            send_signal(
                pid,
                if is_paused {
                    Signal::STOP
                } else {
                    Signal::CONT
                },
            )?;
            handle.is_paused = is_paused;
        }
        Ok(())
    }

    /// Lets a process run half of the time, or all of it again.
    pub async fn set_slow(&mut self, node: usize, is_slow: bool) {
        let handle = &mut self.nodes[node];
        if handle.throttle_task.is_some() == is_slow {
            return;
        }
        let pid = handle.process.as_ref().and_then(|(child, _)| child.id());
        if let Some(throttle_task) = handle.throttle_task.take() {
            throttle_task.abort();
            // It may be about to stop the process once more, after which that has to go on.
            let _ = throttle_task.await;
            let _ = pid.map(|pid| send_signal(pid, Signal::CONT));
        } else if let Some(pid) = pid {
            handle.throttle_task = Some(tokio::spawn(async move {
                for next in [Signal::STOP, Signal::CONT].into_iter().cycle() {
                    // It may have ended meanwhile.
                    let _ = send_signal(pid, next);
                    sleep(Duration::from_millis(50)).await;
                }
            }));
        }
    }

    /// Cuts a node off from all others, or lets it back.
    pub fn set_isolated(&mut self, node: usize, is_isolated: bool) -> io::Result<()> {
        self.nodes[node].is_isolated = is_isolated;
        self.apply_partitions()
    }

    /// Cuts the ways between a node and the next one, or lets them be.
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
        for from in 0..=count {
            for to in 0..count {
                let is_blocked = is_isolated(from) || is_isolated(to);
                let is_blocked = is_blocked || is_partitioned(from, to) || is_partitioned(to, from);
                self.net.set_blocked(from, to, is_blocked)?;
            }
        }
        Ok(())
    }

    /// Kills, pauses or cuts off a node, or takes that back.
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

    /// Writes a line to a node.
    pub async fn send_line(&mut self, node: usize, line: &str) -> io::Result<()> {
        match &mut self.nodes[node].process {
            Some((_, stdin)) => stdin.write_all(format!("{line}\n").as_bytes()).await,
            None => Ok(()),
        }
    }

    /// Takes in what the next node says, and tells which; none if all are silent for that time.
    pub async fn recv_status(&mut self, max_wait: Duration) -> Option<usize> {
        let (node, status) = timeout(max_wait, self.status_rx.recv()).await.ok()??;
        self.nodes[node].status = status;
        Some(node)
    }

    /// Fails if a process has ended that nobody has ended.
    fn check_no_unexpected_exit(&mut self) -> Result<(), Box<dyn Error>> {
        for handle in &mut self.nodes {
            let process = handle.process.as_mut();
            if let Some(exit_status) = process
                .map(|(child, _)| child.try_wait())
                .transpose()?
                .flatten()
            {
                return Err(format!("{} has ended by itself: {exit_status}", handle.name).into());
            }
        }
        Ok(())
    }

    /// Listens until something is so.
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
        found.map_err(|_| format!("that did not come true within {max_wait:?}"))?
    }
}
