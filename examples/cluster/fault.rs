//! [`Trouble`]: what can be done to the shop.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultKind {
    /// A node ends without a word, and starts again.
    Kill,
    /// A node ends in order, and starts again as the next release, the first time.
    Upgrade,
    /// A node stands still.
    Pause,
    /// A node reaches nobody, and nobody reaches it.
    Isolate,
    /// A node and the next one do not reach each other.
    Partition,
    /// A node stands still half of the time.
    Slow,
    /// A node asks the most popular article for more than it can answer: its mailbox is full.
    Flood,
    /// All nodes end without a word, and start again.
    PowerLoss,
    /// The bank answers when nobody waits any more.
    SlowBank,
    /// All calls of the bank fail.
    BankDown,
}

impl FaultKind {
    /// Whether it happens to a node, and not to all or to the bank.
    pub const fn targets_node(self) -> bool {
        !matches!(self, Self::PowerLoss | Self::SlowBank | Self::BankDown)
    }

    /// Whether the others are to find out that its node is gone.
    pub const fn is_node_loss(self) -> bool {
        matches!(
            self,
            Self::Kill | Self::Upgrade | Self::Pause | Self::Isolate
        )
    }
}

/// It, and the node that it happens to, by its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Fault {
    pub kind: FaultKind,
    pub node: Option<usize>,
}

impl Fault {
    /// That of a node by its number from 1, among so many.
    pub fn new(kind: FaultKind, number: Option<usize>, node_count: usize) -> Result<Self, String> {
        let node = number.filter(|n| (1..=node_count).contains(n));
        if kind.targets_node() != number.is_some() || node != number {
            return Err(match kind.targets_node() {
                true => format!("it takes a node, of 1 to {node_count}"),
                false => "it does not happen to one node".to_owned(),
            });
        }
        Ok(Self {
            kind,
            node: node.map(|n| n - 1),
        })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(node) = self.node {
            write!(f, "node-{} ", node + 1)?;
        }
        f.write_str(match self.kind {
            FaultKind::Kill => "is killed",
            FaultKind::Upgrade => "is upgraded",
            FaultKind::Pause => "stands still",
            FaultKind::Isolate => "is cut off",
            FaultKind::Partition => "and the next one are parted",
            FaultKind::Slow => "has half of its time",
            FaultKind::Flood => "fills the mailbox of an article",
            FaultKind::PowerLoss => "all nodes are killed",
            FaultKind::SlowBank => "the bank is slow",
            FaultKind::BankDown => "the bank fails",
        })
    }
}
