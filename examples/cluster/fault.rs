//! The faults that can be injected into the deployment.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A kind of fault. Scripts and the dashboard use the variant names in kebab case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Kills a node. It restarts when the fault is cleared.
    Kill,
    /// Shuts a node down gracefully. It restarts with the new release when the fault is cleared.
    Upgrade,
    /// Suspends a node's process.
    Pause,
    /// Blocks all traffic between a node and its peers.
    Isolate,
    /// Blocks traffic between a node and the next node only (a partial partition).
    Partition,
    /// Suspends a node's process half of the time.
    Slow,
    /// Makes a node flood the most popular article with requests, filling its mailbox.
    Flood,
    /// Kills all nodes. They restart when the fault is cleared.
    PowerLoss,
    /// Delays the bank's replies beyond the caller's attempt timeout.
    SlowBank,
    /// Drops all of the bank's replies.
    BankDown,
}

impl FaultKind {
    /// Returns whether this operating system can inject this fault.
    pub const fn is_supported(self) -> bool {
        cfg!(unix) || !matches!(self, Self::Pause | Self::Slow)
    }

    /// Returns whether this fault targets a single node rather than all nodes or the bank.
    pub const fn targets_node(self) -> bool {
        !matches!(self, Self::PowerLoss | Self::SlowBank | Self::BankDown)
    }

    /// Returns whether the other members are expected to detect the target node as down.
    pub const fn is_node_loss(self) -> bool {
        matches!(
            self,
            Self::Kill | Self::Upgrade | Self::Pause | Self::Isolate
        )
    }
}

/// What to do with a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FaultAction {
    Inject,
    Clear,
}

/// A fault kind and the zero-based index of its target node, if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Fault {
    pub kind: FaultKind,
    pub node: Option<usize>,
}

impl Fault {
    /// Creates a fault from a one-based node `number`. Fails if `number` is outside
    /// `1..=node_count`, is missing for a node fault, or is given for any other fault.
    pub fn new(kind: FaultKind, number: Option<usize>, node_count: usize) -> Result<Self, String> {
        if !kind.is_supported() {
            return Err("this fault needs the signals of Linux or macOS".to_owned());
        }

        if !kind.targets_node() {
            if number.is_some() {
                return Err("this fault does not take a node number".to_owned());
            }
            return Ok(Self { kind, node: None });
        }

        match number {
            Some(number) if (1..=node_count).contains(&number) => Ok(Self {
                kind,
                node: Some(number - 1),
            }),
            _ => Err(format!(
                "this fault requires a node number from 1 to {node_count}"
            )),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.kind {
            FaultKind::Kill => "kill",
            FaultKind::Upgrade => "upgrade",
            FaultKind::Pause => "pause",
            FaultKind::Isolate => "isolate",
            FaultKind::Partition => "partition",
            FaultKind::Slow => "slow",
            FaultKind::Flood => "flood",
            FaultKind::PowerLoss => "power-loss",
            FaultKind::SlowBank => "slow-bank",
            FaultKind::BankDown => "bank-down",
        })?;

        if let Some(node) = self.node {
            write!(f, " node-{}", node + 1)?;
        }

        Ok(())
    }
}
