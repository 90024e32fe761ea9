//! Reports the metrics of a node through the `metrics` facade (feature `metrics`).

use std::time::Duration;

use futures::future::join3;
use greenroom_protocols::inspect::{Inspector, Sample, Statistics};
use greenroom_resilience::Pipeline;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;

/// How long a report waits for the timers. It is below the inspector's own timeout.
const READ_TIMEOUT: Duration = Duration::from_millis(900);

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
            // Only the metrics include the timers, because reading them takes a quorum.
            let timers = Timers(cluster.clone());
            let inspector = || cluster.inspector().statistics("durable", &timers);
            let protocols = Inspector::report_metrics_with(inspector, system, period);
            let pipelines = cluster.registry().until_shutdown(async {
                loop {
                    let pipelines = cluster.registry().pipelines.lock().clone();
                    pipelines.iter().for_each(Pipeline::report_metrics);
                    sleep(period).await;
                }
            });
            _ = join3(system.report_metrics(period), protocols, pipelines).await;
        }
    }
}

/// The durable timers of the whole cluster.
#[derive(Clone)]
struct Timers(Cluster);

impl Statistics for Timers {
    const KIND: &'static str = "timers";

    async fn samples(&self) -> Option<Vec<Sample>> {
        // The log of the timers reports its own failures, and a node with only a Lease has none.
        let totals = timeout(READ_TIMEOUT, self.0.timer_totals()).await;
        let Ok(Some(totals)) = totals else {
            return Some(Vec::new());
        };
        Some(vec![
            Sample::new(
                "greenroom_timers",
                "Durable timers in the cluster.",
                totals.count as u64,
            ),
            Sample::new(
                "greenroom_timers_size_bytes",
                "The size of all durable timers.",
                totals.size as u64,
            ),
            Sample::new(
                "greenroom_timers_size_limit_bytes",
                "The size above which new timers are refused.",
                totals.size_limit as u64,
            ),
            Sample::new(
                "greenroom_timers_max_overdue_seconds",
                "How long the oldest unacknowledged tick has been due, or 0.",
                totals.max_overdue_seconds as u64,
            ),
        ])
    }
}
