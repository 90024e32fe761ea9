//! The state sent to the browser. `overview.js` reads these fields by name.

use serde::Serialize;

use super::history::History;
use crate::fault::Fault;
use crate::status::NodeStatus;

/// A snapshot of the deployment and its load.
#[derive(Clone, Default, Serialize)]
pub struct DashboardState {
    pub nodes: Vec<NodeView>,
    pub is_read_only: bool,
    /// The active faults.
    pub faults: Vec<Fault>,
    /// Numbers of completed and compensated orders since the program started.
    pub completed: u64,
    pub compensated: u64,
    /// Order latency percentiles since the previous snapshot, in milliseconds.
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub history: History,
    /// Recent events, newest first.
    pub events: Vec<String>,
    /// Result of the latest invariant check. `None` before the first check and during a fault.
    pub invariants_hold: Option<bool>,
}

#[derive(Clone, Serialize)]
pub struct NodeView {
    pub name: String,
    /// A label for the fault that affects this node, or an empty string.
    pub fault: String,
    /// Number of other nodes that consider this node alive.
    pub seen_by: usize,
    /// Number of other nodes that suspect this node.
    pub suspected_by: usize,
    pub is_leader: bool,
    /// The node's latest status report, if it is running.
    pub status: Option<NodeStatus>,
}
