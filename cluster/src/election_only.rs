//! Nodes that have a Kubernetes Lease, but nowhere to keep shared state.
//!
//! Without voters, each Pod of a Deployment would be a cluster of its own, in which every lock is
//! free. Such a node therefore refuses all components but elections and singletons.

use crate::error::ClusterError;

/// Returns the error of a component that needs shared state.
pub(crate) fn refusal() -> ClusterError {
    let reason = "a Lease supports only elections and singletons; for other components, also set \
                  `cluster.voters`, `cluster.expected_voters` or `etcd.endpoints`";
    ClusterError::config("kubernetes.lease", reason)
}
