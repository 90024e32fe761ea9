//! Starts the node processes and the external bank, and applies faults to them.

use std::error::Error;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use greenroom::remote::{Node, ReconnectingRef, TestCa};
use greenroom::saga::IdempotencyTable;
use greenroom::{ActorRef, System};
use greenroom_launcher::{Net, ProcessCluster};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::backend::{CONFIG_FILE, SharedConfig};
use crate::bank::{Bank, BankMode, BankMsg};
use crate::fault::{Fault, FaultAction, FaultKind};
use crate::gateway::{GATEWAY, GatewayCalls as _, GatewayMsg};
use crate::node::{BANK, UPGRADED};
use crate::status::NodeStatus;

/// Upper bound on startup and recovery time, with headroom for a busy machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Deployment {
    pub nodes: ProcessCluster<NodeStatus>,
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
        net: Net,
        data_dir: Option<PathBuf>,
        config: SharedConfig,
    ) -> Result<Self, Box<dyn Error>> {
        let mut nodes: ProcessCluster<NodeStatus> = ProcessCluster::new(count, net, data_dir)?;
        let count_file = nodes.data_dir.join("nodes");
        if let Ok(stored_count) = fs::read_to_string(&count_file)
            && stored_count != count.to_string()
        {
            return Err(format!(
                "the data directory belongs to a cluster of {stored_count} nodes: \
                 pass --nodes {stored_count} or use a different --data directory"
            )
            .into());
        }

        fs::write(count_file, count.to_string())?;
        write_secret(&nodes.data_dir.join(CONFIG_FILE), &config.toml)?;

        let ca = TestCa::new()?;
        let (bank_mode, bank_mode_rx) = watch::channel(BankMode::Healthy);
        let (external_node, bank) = start_external_node(
            &ca,
            &config.cluster_name,
            nodes.external_address(),
            bank_mode_rx,
        )
        .await?;
        let bank_address = external_node.address().to_string();
        fs::write(nodes.data_dir.join(BANK), bank_address)?;

        for node in 0..count {
            let name = &nodes.nodes()[node].name;
            let issued = ca.issue(name)?;
            let file = |extension| nodes.data_dir.join(format!("{name}.{extension}"));
            fs::write(file("certificate"), issued.certificate)?;
            write_secret(&file("key"), &issued.key)?;
            fs::write(file("authority"), issued.ca_certificate)?;

            nodes.start_node(node).await?;
        }

        nodes
            .wait_until(WAIT_TIMEOUT, |cluster| all_converged(cluster).then_some(()))
            .await?;

        let gateway = |node: usize| {
            ReconnectingRef::new(&external_node, &nodes.nodes()[node].name, GATEWAY)
                .address(&nodes.address(node))
        };

        Ok(Self {
            gateways: (0..count).map(gateway).collect(),
            run_id: external_node.generation().nonce(),
            nodes,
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

    /// Puts each node and the bank into the state that the active faults require.
    async fn apply_faults(&mut self) -> Result<(), Box<dyn Error>> {
        let is_active = |kind, node| self.active_faults.contains(&Fault { kind, node });
        let nodes = &mut self.nodes;
        for node in 0..self.gateways.len() {
            let has_fault = |kind| is_active(kind, Some(node));
            if has_fault(FaultKind::Kill) || is_active(FaultKind::PowerLoss, None) {
                nodes.kill(node).await?;
            } else if has_fault(FaultKind::Upgrade) {
                nodes.shutdown_nodes([node]).await?;
                let file = format!("{}.{UPGRADED}", nodes.nodes()[node].name);
                fs::write(nodes.data_dir.join(file), "")?;
            } else {
                nodes.start_node(node).await?;
            }

            // Throttling resumes the process repeatedly, which would end a pause.
            let is_slow = has_fault(FaultKind::Slow) && !has_fault(FaultKind::Pause);
            nodes.set_slow(node, is_slow).await;
            nodes.set_paused(node, has_fault(FaultKind::Pause))?;
            nodes.set_isolated(node, has_fault(FaultKind::Isolate))?;
            nodes.set_partitioned_from_next(node, has_fault(FaultKind::Partition))?;
        }

        let bank_mode = if is_active(FaultKind::BankDown, None) {
            BankMode::Failing
        } else if is_active(FaultKind::SlowBank, None) {
            BankMode::Slow
        } else {
            BankMode::Healthy
        };
        self.bank_mode.send_replace(bank_mode);

        Ok(())
    }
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
