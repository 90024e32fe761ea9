//! Exports the metrics of a node to Prometheus.

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use greenroom::cluster::Cluster;
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder};
use tokio::time::sleep;

const PERIOD: Duration = Duration::from_secs(1);

/// Installs the process's metrics recorder, and returns a router that serves `GET /metrics`.
pub fn install(cluster: &Cluster) -> Result<Router, BuildError> {
    let recorder = PrometheusBuilder::new().install_recorder()?;
    tokio::spawn(cluster.report_metrics(PERIOD));

    let upkeep = recorder.clone();
    tokio::spawn(async move {
        loop {
            // Without this, histogram samples accumulate until the next scrape.
            upkeep.run_upkeep();
            sleep(PERIOD).await;
        }
    });

    Ok(Router::new().route("/metrics", get(async move || recorder.render())))
}
