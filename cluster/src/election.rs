//! [`Election`]: a handle to the leader election of a cluster.

use greenroom_protocols::replicated_log::{LeaderElection, LeaderInfo, Leadership};

use crate::cluster::Cluster;
use crate::error::ClusterError;

/// A handle to the election of the cluster's leader, created by [`Cluster::election`]. Cheap to
/// clone.
///
/// A cluster has at most one leader at a time, which also runs the
/// [singletons](Cluster::singleton). Each new leader has a higher fencing token. The same code runs
/// on embedded Raft, on etcd and on a Kubernetes Lease.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom::cluster::Election;
///
/// # async fn delete_expired_carts(_token: u64) {}
/// async fn clean_up_while_leading(election: &Election) {
///     election
///         .while_leading(async |leadership| {
///             while let Some(epoch) = leadership.epoch() {
///                 // The database refuses a token that is lower than one that it has seen.
///                 delete_expired_carts(epoch.number()).await;
///                 tokio::time::sleep(Duration::from_secs(60)).await;
///             }
///         })
///         .await;
/// }
/// ```
///
/// The guide is `docs/cluster/election.md` in the repository.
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
