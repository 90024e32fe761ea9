//! [`Cluster::log_in_background`]: adds a log in a rolling upgrade.

use futures::FutureExt;
use greenroom_protocols::replicated_log::{ReplicatedLog, StateMachine};

use crate::cluster::Cluster;
use crate::error::ClusterError;

impl Cluster {
    /// Like [`log`](Self::log), but starts the log in a task, and the node can become ready in the
    /// meantime. Returns a future of the result, which can be cloned.
    ///
    /// Use it in the release that adds a log to a running cluster. The log starts once the last
    /// voter is upgraded, so with `log`, a rollout that waits for each node would never get there.
    ///
    /// ```no_run
    /// use futures::FutureExt;
    /// use greenroom_protocols::replicated_log::KeyValue;
    ///
    /// # fn demo(cluster: greenroom_cluster::Cluster) {
    /// let prices = cluster.log_in_background::<KeyValue>("prices");
    /// // In a request handler:
    /// if prices.clone().now_or_never().is_none() {
    ///     println!("503: not all nodes are upgraded yet");
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Same as [`log`](Self::log). The error is also logged.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel the start.
    pub fn log_in_background<A: StateMachine>(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<ReplicatedLog<A>, ClusterError>> + Clone + Send + Sync + use<A>
    {
        self.registry().start_in_background("log", name);
        let (cluster, name) = (self.clone(), name.to_owned());
        let start = async move {
            let log = cluster.log(&name).await;
            if let Err(error) = &log
                && !cluster.is_shutting_down()
            {
                tracing::error!(log = name, %error, "failed to start a log in the background");
            }
            log
        };
        let start = start.boxed().shared();
        tokio::spawn(start.clone());
        start
    }
}
