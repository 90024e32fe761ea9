//! [`Live`]: what the page is told.

use serde::Serialize;

use crate::fault::Fault;
use crate::status::NodeStatus;

/// The shop at one moment.
#[derive(Clone, Default, Serialize)]
pub struct DashboardState {
    pub uptime_secs: f64,
    pub nodes: Vec<NodeView>,
    /// What goes wrong now.
    pub faults: Vec<Fault>,
    /// Orders that were sent, and those that were refused, since the beginning.
    pub completed: u64,
    pub compensated: u64,
    /// Half of the orders of the last second took so many milliseconds at most, and 99 of 100.
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// What has happened, the last first.
    pub events: Vec<String>,
    /// Whether everything was accounted for after the last trouble. Not known during one.
    pub invariants_hold: Option<bool>,
}

#[derive(Clone, Serialize)]
pub struct NodeView {
    pub name: String,
    /// What was done to it, or nothing.
    pub fault: String,
    /// How many of the others take it for a member.
    pub seen_by: usize,
    /// How many think that it may be gone.
    pub suspected_by: usize,
    pub is_leader: bool,
    pub shards: usize,
    /// What it says of itself, as long as it runs.
    pub status: Option<NodeStatus>,
}
