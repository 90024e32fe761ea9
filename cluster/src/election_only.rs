//! Nodes that have a Kubernetes Lease, but nowhere to keep shared state.
//!
//! Without voters, each Pod of a Deployment would be a cluster of its own, in which every lock is
//! free. Such a node therefore refuses all components but elections and singletons.

use crate::config::Config;
use crate::error::ClusterError;

impl Config {
    pub(crate) fn is_election_only(&self) -> bool {
        let has_voters = !self.voters.is_empty() || self.expected_voters.is_some();
        self.kubernetes.lease.is_some() && !has_voters && !self.etcd.is_enabled()
    }
}

/// Returns the error of a component that needs shared state.
pub(crate) fn refusal() -> ClusterError {
    let reason = "a Lease supports only elections and singletons; for other components, also set \
                  `cluster.voters`, `cluster.expected_voters` or `etcd.endpoints`";
    ClusterError::config("kubernetes.lease", reason)
}
