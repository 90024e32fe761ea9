//! [`Election`]: a handle to the leader election of a cluster.

use greenroom_protocols::replicated_log::{LeaderElection, LeaderInfo, Leadership};

use crate::cluster::Cluster;
use crate::error::ClusterError;

/// A handle to the election of the cluster's leader, created by [`Cluster::election`]. Cheap to
/// clone.
///
/// A cluster has at most one leader at a time, which also runs the
/// [singletons](Cluster::singleton) if it can. Each new leader has a higher fencing token. The same
/// code runs on embedded Raft, on etcd and on a Kubernetes Lease.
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
///
///                 let pause = Duration::from_secs(60);
///                 if tokio::time::timeout(pause, leadership.stopping()).await.is_ok() {
///                     return;
///                 }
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
    /// leadership. A task that returns does not run again within that leadership, unless its
    /// [`Leadership`] has told it that the lease had expired.
    ///
    /// While the lease is expired, the task is not polled. It continues if the lease is renewed
    /// within 10 s, and is otherwise cancelled.
    ///
    /// This returns only when the node stops or [resigns](Self::resign), so it is usually spawned.
    ///
    /// A task that panics is logged, and runs again after a backoff from 20 ms to 5 s. In a
    /// shutdown, it [learns](Leadership::stopping) of that and has the system's
    /// [`stop_grace`](greenroom::System::stop_grace) to finish, before the leadership moves on.
    ///
    /// A paused leader may not yet know that it was replaced, so protect the external effects of
    /// `task` with [`Leadership::fence`].
    ///
    /// # Cancel safety
    ///
    /// Cancelling this future cancels the running task. The node stays the leader.
    pub async fn while_leading(&self, task: impl AsyncFnOnce(Leadership) + Clone) {
        self.0.while_leading(task).await;
    }

    /// Stops this node's leader tasks and singletons gracefully, as a shutdown does, and hands the
    /// leadership over. The node keeps running, but does no such work until it is restarted, and
    /// leads only while no other node can.
    ///
    /// A task or a singleton that waits for this is cancelled after its grace period.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the resignation goes on.
    pub async fn resign(&self) {
        self.0.resign().await;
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
