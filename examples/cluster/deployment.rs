//! Starts the node processes and the external bank, and applies faults to them.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use greenroom::remote::{Node, ReconnectingRef, TestCa};
use greenroom::saga::IdempotencyTable;
use greenroom::{ActorRef, System};
use greenroom_launcher::NodeSpec;
use greenroom_launcher::ProcessCluster;
use greenroom_support::namespaces::Namespaces;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::backend::{CONFIG_FILE, SharedConfig};
use crate::bank::{Bank, BankMode, BankMsg};
use crate::fault::{Fault, FaultAction, FaultKind};
use crate::gateway::{GATEWAY, GatewayCalls as _, GatewayMsg};
use crate::node::{BANK, UPGRADED};
use crate::status::NodeStatus;
use crate::throttle::Throttle;

/// Upper bound on startup, recovery and shutdown time, with headroom for a busy machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Deployment {
    pub nodes: ProcessCluster<NodeStatus>,
    /// The network of the nodes. Without it, they use the relays of `nodes`.
    namespaces: Option<Namespaces>,
    /// The throttle of each slow node.
    throttles: BTreeMap<usize, Throttle>,
    /// References from the external node to each node's gateway.
    pub gateways: Vec<ReconnectingRef<GatewayMsg>>,
    /// A random number that identifies this run.
    pub run_id: u64,
    pub bank: ActorRef<BankMsg>,
    bank_mode: watch::Sender<BankMode>,
    /// The faults that have been injected and not yet cleared.
    pub active_faults: Vec<Fault>,
}

impl Deployment {
    /// Starts the bank and `count` nodes, and waits until the cluster has converged.
    pub async fn start(
        count: usize,
        namespaces: Option<Namespaces>,
        data_dir: Option<PathBuf>,
        config: SharedConfig,
    ) -> Result<Self, Box<dyn Error>> {
        let mut nodes = ProcessCluster::new(count).await?;
        if let Some(data_dir) = data_dir {
            fs::create_dir_all(&data_dir)?;
            nodes.data_dir = data_dir;
        }
        record_node_count(&nodes.data_dir, count)?;
        write_secret(&nodes.data_dir.join(CONFIG_FILE), &config.toml)?;

        let ca = TestCa::new()?;
        let external_address = match &namespaces {
            Some(namespaces) => namespaces.address(count),
            None => "127.0.0.1:0".to_owned(),
        };
        let (bank_mode, bank_mode_rx) = watch::channel(BankMode::Healthy);
        let (external_node, bank) =
            start_external_node(&ca, &config.cluster_name, external_address, bank_mode_rx).await?;
        let bank_address = external_node.address().to_string();
        fs::write(nodes.data_dir.join(BANK), bank_address)?;

        for node in 0..count {
            write_credentials(&ca, &nodes.data_dir, &nodes.nodes()[node].name)?;
            start_node(&mut nodes, namespaces.as_ref(), node).await?;
        }

        nodes
            .wait_until(WAIT_TIMEOUT, |cluster| all_converged(cluster).then_some(()))
            .await?;

        let gateway = |node: usize| {
            let address = match &namespaces {
                Some(namespaces) => namespaces.address(node),
                None => nodes.address(node),
            };
            ReconnectingRef::new(&external_node, &nodes.nodes()[node].name, GATEWAY)
                .address(&address)
        };

        Ok(Self {
            gateways: (0..count).map(gateway).collect(),
            run_id: external_node.generation().nonce(),
            nodes,
            namespaces,
            throttles: BTreeMap::new(),
            bank,
            bank_mode,
            active_faults: Vec::new(),
        })
    }

    /// Returns the latest status of each running node.
    pub fn statuses(&self) -> impl Iterator<Item = &NodeStatus> {
        self.nodes
            .nodes()
            .iter()
            .filter_map(|process| process.status.as_ref())
    }

    /// Returns whether every node sees all members, all log leaders and all shard owners.
    pub fn is_converged(&self) -> bool {
        all_converged(&self.nodes)
    }

    /// Returns a label for the fault of `node`, or an empty string if there is none to show.
    pub fn fault_label(&self, node: usize) -> &'static str {
        if self.nodes.pid(node).is_none() {
            "down"
        } else if self.is_active(FaultKind::Pause, Some(node)) {
            "paused"
        } else if self.is_active(FaultKind::Isolate, Some(node)) {
            "isolated"
        } else {
            ""
        }
    }

    fn is_active(&self, kind: FaultKind, node: Option<usize>) -> bool {
        self.active_faults.contains(&Fault { kind, node })
    }

    /// Injects or clears `fault`.
    pub async fn set_fault(
        &mut self,
        fault: Fault,
        action: FaultAction,
    ) -> Result<(), Box<dyn Error>> {
        let is_active = action == FaultAction::Inject;
        self.active_faults.retain(|other| *other != fault);
        if is_active {
            self.active_faults.push(fault);
        }

        if fault.kind == FaultKind::Flood
            && let Some(node) = fault.node
        {
            let flood = async {
                let gateway = self.gateways[node]
                    .resolve()
                    .await
                    .map_err(io::Error::other)?;
                gateway.flood(is_active).await.map_err(io::Error::other)
            };
            // Ignore failures: an unresponsive node is not flooding the article either.
            let _ = timeout(Duration::from_secs(1), flood).await;
        }

        self.apply_faults().await
    }

    /// Clears all active faults.
    pub async fn clear_faults(&mut self) -> Result<(), Box<dyn Error>> {
        while let Some(fault) = self.active_faults.last().copied() {
            self.set_fault(fault, FaultAction::Clear).await?;
        }
        Ok(())
    }

    /// Puts the nodes, the network and the bank into the state that the active faults require.
    async fn apply_faults(&mut self) -> Result<(), Box<dyn Error>> {
        for node in 0..self.gateways.len() {
            self.apply_process_faults(node).await?;
        }
        self.apply_network_faults()?;

        let bank_mode = if self.is_active(FaultKind::BankDown, None) {
            BankMode::Failing
        } else if self.is_active(FaultKind::SlowBank, None) {
            BankMode::Slow
        } else {
            BankMode::Healthy
        };
        self.bank_mode.send_replace(bank_mode);

        Ok(())
    }

    async fn apply_process_faults(&mut self, node: usize) -> Result<(), Box<dyn Error>> {
        let has_fault = |kind| self.is_active(kind, Some(node));
        let is_killed = has_fault(FaultKind::Kill) || self.is_active(FaultKind::PowerLoss, None);
        let is_upgrading = has_fault(FaultKind::Upgrade);
        let is_paused = has_fault(FaultKind::Pause);
        // Throttling resumes the process repeatedly, which would end a pause.
        let is_slow = has_fault(FaultKind::Slow) && !is_paused;

        if is_killed {
            self.stop_throttle(node).await;
            self.nodes.kill(node).await?;
        } else if is_upgrading {
            self.shutdown_nodes([node]).await?;
            let file = format!("{}.{UPGRADED}", self.nodes.nodes()[node].name);
            fs::write(self.nodes.data_dir.join(file), "")?;
        } else {
            start_node(&mut self.nodes, self.namespaces.as_ref(), node).await?;
        }

        if is_slow && let Some(pid) = self.nodes.pid(node) {
            self.throttles
                .entry(node)
                .or_insert_with(|| Throttle::start(pid));
        } else {
            self.stop_throttle(node).await;
        }

        Ok(self.nodes.set_paused(node, is_paused)?)
    }

    fn apply_network_faults(&mut self) -> io::Result<()> {
        let count = self.gateways.len();
        let has_fault = |kind, node| {
            self.active_faults.contains(&Fault {
                kind,
                node: Some(node),
            })
        };

        let is_isolated = |node| has_fault(FaultKind::Isolate, node);
        let is_partitioned_from_next = |node: usize, peer: usize| {
            has_fault(FaultKind::Partition, node) && (node + 1) % count == peer
        };
        let is_blocked = |from, to| {
            is_isolated(from)
                || is_isolated(to)
                || is_partitioned_from_next(from, to)
                || is_partitioned_from_next(to, from)
        };

        match &mut self.namespaces {
            Some(namespaces) => namespaces.block_links(is_blocked)?,
            None => self.nodes.block_links(is_blocked),
        }
        Ok(())
    }

    async fn stop_throttle(&mut self, node: usize) {
        if let Some(throttle) = self.throttles.remove(&node) {
            throttle.stop().await;
        }
    }

    /// Shuts `nodes` down gracefully by closing their stdin, and waits for them to exit
    /// successfully.
    pub async fn shutdown_nodes(
        &mut self,
        nodes: impl IntoIterator<Item = usize>,
    ) -> Result<(), Box<dyn Error>> {
        let mut processes = Vec::new();
        for node in nodes {
            self.stop_throttle(node).await;
            self.nodes.set_paused(node, false)?;

            if let Some(mut process) = self.nodes.take_process(node) {
                process.stdin = None;
                processes.push(process);
            }
        }

        for mut process in processes {
            let result = timeout(WAIT_TIMEOUT, process.wait()).await;
            let exit_status = result.map_err(|_| "timed out waiting for a node to exit")??;
            if !exit_status.success() {
                return Err(format!("a node failed during shutdown: {exit_status}").into());
            }
        }

        Ok(())
    }
}

/// Starts `node` unless it is already running, in its namespace if there are `namespaces`.
async fn start_node(
    nodes: &mut ProcessCluster<NodeStatus>,
    namespaces: Option<&Namespaces>,
    node: usize,
) -> Result<(), Box<dyn Error>> {
    let Some(namespaces) = namespaces else {
        return nodes.start_node(node).await;
    };

    let command = namespaces.command(node, &nodes.program);
    let spec = NodeSpec {
        index: node,
        listen_address: namespaces.address(node),
        peer_addresses: namespaces.addresses(),
    };
    nodes.spawn(command.into(), &spec).await
}

/// Stores `count` in `data_dir`. Fails if an earlier run has stored a different count.
fn record_node_count(data_dir: &Path, count: usize) -> Result<(), Box<dyn Error>> {
    let count_file = data_dir.join("nodes");
    if let Ok(stored_count) = fs::read_to_string(&count_file)
        && stored_count != count.to_string()
    {
        return Err(format!(
            "the data directory belongs to a cluster of {stored_count} nodes: \
             pass --nodes {stored_count} or use a different --data directory"
        )
        .into());
    }

    Ok(fs::write(count_file, count.to_string())?)
}

/// Issues a certificate for the node `name`, and writes its TLS files to `data_dir`.
fn write_credentials(ca: &TestCa, data_dir: &Path, name: &str) -> Result<(), Box<dyn Error>> {
    let issued = ca.issue(name)?;
    let file = |extension| data_dir.join(format!("{name}.{extension}"));

    fs::write(file("certificate"), issued.certificate)?;
    write_secret(&file("key"), &issued.key)?;
    fs::write(file("authority"), issued.ca_certificate)?;
    Ok(())
}

/// Writes `text` to a file that, on Unix, only its owner can read.
fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);

    options.open(path)?.write_all(text.as_bytes())
}

fn all_converged(nodes: &ProcessCluster<NodeStatus>) -> bool {
    let count = nodes.nodes().len();
    (0..count).all(|node| {
        nodes
            .status(node)
            .is_some_and(|status| status.is_converged(count))
    })
}

/// Starts a node that is not a cluster member. It hosts the bank and submits the orders.
async fn start_external_node(
    ca: &TestCa,
    cluster_name: &str,
    address: String,
    mode: watch::Receiver<BankMode>,
) -> Result<(Node, ActorRef<BankMsg>), Box<dyn Error>> {
    let system = System::new("external");
    let node = Node::builder("external", address)
        .down_after(Duration::from_secs(1))
        .cluster_name(cluster_name)
        .tls(ca.issue("external")?.identity())
        .start(&system)
        .await?;

    let bank = system
        .spawn("bank", move || Bank {
            mode: mode.clone(),
            idempotency: IdempotencyTable::default(),
            paid_cents: 0,
        })
        .await?;
    node.publish(BANK, &bank);

    Ok((node, bank))
}
