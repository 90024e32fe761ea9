//! [`ReplicaId`] and [`LogId`]: who keeps a copy of which log.

use std::fmt;

use greenroom_machine::NodeName;
use serde::{Deserialize, Serialize};

/// Which log is meant: a number that is drawn when the log is founded, and no other log has.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct GroupId(pub u64);

/// One copy of a log: a node, and the journal that it keeps the copy in.
///
/// Whoever loses its journal has forgotten whom it has voted for, and what it has said to be
/// durable. So a node that comes back with an empty disk is not the one that was there before, but
/// somebody new under the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId {
    /// The node.
    pub node: NodeName,
    /// The number of its journal, drawn when the journal was made.
    pub journal_id: u64,
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log {:x}", self.0)
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:x}", self.node, self.journal_id)
    }
}
