//! [`Election`]: a handle to the leader election of a cluster.

use greenroom_protocols::replicated_log::{LeaderElection, LeaderInfo, Leadership};

use crate::cluster::Cluster;
use crate::error::ClusterError;

/// A handle to the election of the cluster's leader, created by [`Cluster::election`]. Cheap to
/// clone.
///
#[doc = include_str!("../../docs/cluster/election.md")]
#[derive(Debug, Clone)]
#[doc(alias = "Lease", alias = "leader election")]
pub struct Election(LeaderElection);

impl Cluster {
    /// Returns a handle to the leader election. A node is a candidate whether or not it calls this
    /// method, so run the leader's work on all nodes.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the node failed to start.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn election(&self) -> Result<Election, ClusterError> {
        self.backend().election().await.map(Election)
    }
}

impl Election {
    /// Returns this node's [`Leadership`], if it is the leader and its lease is valid.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        self.0.leadership()
    }

    /// Waits until this node is the leader. Returns `None` once the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn wait_for_leadership(&self) -> Option<Leadership> {
        self.0.wait_for_leadership().await.ok()
    }

    /// Runs `task` each time this node becomes the leader, and cancels it when the node loses
    /// leadership. Returns once the node has stopped.
    ///
    /// A paused leader may not yet know that it was replaced, so protect the external effects of
    /// `task` with [`Leadership::fence`].
    ///
    /// # Cancel safety
    ///
    /// Cancelling this future cancels the running task. The node stays the leader.
    pub async fn while_leading(&self, task: impl AsyncFn(Leadership)) {
        self.0.while_leading(task).await;
    }

    /// Returns the leader as last known to this node, which may be out of date, or `None` if it
    /// knows of none. For work that only the leader may do, use [`leadership`](Self::leadership).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn leader(&self) -> Option<LeaderInfo> {
        self.0.leader().await.ok().flatten()
    }
}
