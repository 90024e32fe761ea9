//! Reports the metrics of a node through the `metrics` facade (feature `metrics`).

use std::time::Duration;

use futures::future::{BoxFuture, join3};
use greenroom_durable::inspect::Inspector;
use greenroom_resilience::Pipeline;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::components::ClusterExt;

#[cfg(feature = "metrics")]
impl Cluster {
    /// Reports the metrics of this node to the installed `metrics` recorder every `period`, until
    /// the system stops. They cover the actors, the [registered](Self::register_pipeline) pipelines
    /// and all components, including those that start later. Run it in one task per node.
    ///
    /// `docs/metrics.md` in the repository lists the metrics, and `deploy/alerts.yml` has alert
    /// rules for them. A `period` below 1 ms is rounded up to 1 ms.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # fn demo(cluster: &greenroom::cluster::Cluster) {
    /// tokio::spawn(cluster.report_metrics(Duration::from_secs(5)));
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops the reporting.
    pub fn report_metrics(&self, period: Duration) -> impl Future<Output = ()> + Send + use<> {
        let cluster = self.clone();
        let period = period.max(Duration::from_millis(1));
        Box::pin(async move {
            let system = cluster.system();
            let inspector = || cluster.inspector();
            let protocols = Inspector::report_metrics_with(inspector, system, period);

            let pipelines = cluster.registry().until_shutdown(async {
                loop {
                    let pipelines = cluster.registry().pipelines.lock().clone();
                    pipelines.iter().for_each(Pipeline::report_metrics);
                    sleep(period).await;
                }
            });
            _ = join3(system.report_metrics(period), protocols, pipelines).await;
        }) as BoxFuture<'static, ()>
    }
}
