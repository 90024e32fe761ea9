//! [`SagasInfo`]: the counters of the sagas on a node.

use serde::{Deserialize, Serialize};

use super::admission_config::AdmissionInfo;

/// The sagas of one name that a node runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SagasInfo {
    /// The number of unfinished sagas, except those that only wait.
    pub in_flight: usize,
    /// The number of sagas that only sleep or wait for signals.
    pub waiting: u64,
    /// The IDs of the sagas that need an operator: a compensation failed, they are suspended, or
    /// they would have timed out or given up if they were not in doubt after a restore.
    pub stuck: Vec<String>,
    /// The number of sagas that have completed since the node started.
    pub completed: u64,
    /// The number of sagas that have been compensated since the node started.
    pub compensated: u64,
    /// The number of requests and timers that were refused because of
    /// [`max_running`](crate::saga::SagaConfig::max_running), the memory budget, or steps that keep
    /// failing.
    pub throttled: u64,
    /// The number of attempts of steps and compensations that have failed or were refused.
    pub failed_attempts: u64,
    /// The admission control on this node.
    pub admission: AdmissionInfo,
}
