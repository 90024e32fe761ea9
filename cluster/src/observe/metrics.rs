//! Reports the metrics of a node through the `metrics` facade (feature `metrics`).

use std::time::Duration;

use futures::future::join3;
use greenroom_protocols::inspect::Inspector;
use metrics::{describe_gauge, gauge};
use tokio::time::sleep;

use crate::cluster::Cluster;

impl Cluster {
    /// Reports the metrics of this node to the installed `metrics` recorder every `period`, until
    /// the system stops. They cover the actors, the [registered](Self::register_pipeline) pipelines
    /// and all components, including those that start later. Run it in one task per node.
    ///
    /// `docs/operations.md` in the repository lists the metrics, and `deploy/alerts.yml` has alert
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
        let (cluster, period) = (self.clone(), period.max(Duration::from_millis(1)));
        async move {
            let system = cluster.system();
            let protocols = Inspector::report_metrics_with(|| cluster.inspector(), system, period);
            let others = cluster.registry().until_shutdown(async {
                loop {
                    cluster.report_pipelines_and_timers().await;
                    sleep(period).await;
                }
            });
            _ = join3(system.report_metrics(period), protocols, others).await;
        }
    }

    async fn report_pipelines_and_timers(&self) {
        let pipelines = self.registry().pipelines.lock().clone();
        for pipeline in pipelines {
            pipeline.report_metrics();
        }
        let Some(timers) = self.timer_totals().await else {
            return;
        };
        for (name, help, value) in [
            (
                "greenroom_timers",
                "Durable timers in the cluster.",
                timers.count as f64,
            ),
            (
                "greenroom_timers_utilization_ratio",
                "The size of all durable timers, relative to its limit.",
                timers.utilization,
            ),
            (
                "greenroom_timers_max_overdue_seconds",
                "How long the oldest unacknowledged tick has been due, or 0.",
                timers.max_overdue_seconds,
            ),
        ] {
            describe_gauge!(name, help);
            gauge!(name, "system" => self.system().name().to_owned()).set(value);
        }
    }
}
