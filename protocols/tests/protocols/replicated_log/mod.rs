//! Replicated logs, with real nodes on one thread and injected faults.

mod catch_up;
mod conformance;
mod corruption;
mod durable_storage;
mod edge_cases;
mod failover;
mod linearizability;
mod panics;
mod power_loss;
mod restarts;
mod sessions_and_locks;
mod singleton_start;
mod snapshots;
#[allow(dead_code, reason = "shared with other test targets")]
pub(crate) mod support;
